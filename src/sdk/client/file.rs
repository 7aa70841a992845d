//! The client file: all that a client needs to know about a cluster.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::background::nanoseconds;
use super::member_watch::MemberWatch;
use super::reader::UdpReader;
use super::session::use_own_key;
use super::session::{Claim, ConnectError, ConnectOptions, UdpClient};
use crate::config::{Rule, Settings, paths};
use crate::environment::Host;
use crate::idle::IdleKind;
use crate::names::{BadEndpoint, Endpoint, LiveMembers, MemberAddresses};
use crate::security::certificates::{CertificateFileError, ContentError, Trust};
use crate::security::credential::Credential;
use quorate_base::limits::{NODES_MAX, SESSION_IN_FLIGHT_MAX};
use quorate_base::text::escape;
use quorate_base::types::{GroupId, NodeId};
use quorate_client::{
    ClientSettings, ClientSettingsError, FORWARD_AFTER_NS_DEFAULT, SESSION_TIMEOUT_NS_DEFAULT,
    SeenHistory, SessionTicket,
};
use quorate_machine::service::ServiceKind;

const FILE_BYTES_MAX: usize = 64 * 1024;
/// Starts the comment that names the built-in service.
const SERVICE_LINE: &str = "# service:";
/// How long a new session waits for the members' DNS names.
const RESOLVE_MAX: Duration = Duration::from_secs(5);

/// A group's id, addresses and client key, as read from a client file.
///
/// `quorate config client` writes the file:
///
/// ```toml
/// group = "5f1c0a7be2d94c63"
/// members = ["0=10.0.0.1:7000", "1=10.0.0.2:7000", "2=node2.example.com:7000"]
/// key_file = "client.key"   # relative to this file; for anonymous sessions
/// outputs = ["0=10.0.0.1:7100", "1=10.0.0.2:7100"]   # only for subscribers
/// trust_file = "trust.pem"  # only for subscribers, if the output port uses TLS
/// credential_file = "alice.credential"   # optional
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools)] // they are independent options
pub struct ClientConfig {
    /// The name of the session in the log, up to 64 bytes. The file's optional key is `name`.
    pub name: String,
    /// How long connecting, and then each request, may take. The default is 10 seconds.
    pub timeout: Duration,
    /// How long after its call a command may still enter the log. A later one is rejected with
    /// [`EXPIRED`](quorate_machine::service::Rejection::EXPIRED), and is never applied. Keep it well below `timeout`.
    /// The default is no limit.
    ///
    /// It applies to the clients that have a thread. With a [`UdpClient`], use
    /// [`Client::send_before`](quorate_client::raw::Client::send_before).
    pub max_age: Option<Duration>,
    /// Whether to use shared memory while the leader is on the same host. The file's optional key is
    /// `shared_memory`, and the default is `true`.
    pub shared_memory: bool,
    /// The file with the client's [`Credential`], which is read for each new session. Without one
    /// the client is anonymous. The file's optional key is `credential_file`.
    pub credential_file: Option<PathBuf>,
    /// The most requests of a session that are in flight. Their replies must fit into
    /// `group.session_reply_bytes`. The file's optional key is `in_flight_max`, and the default is 256.
    pub in_flight_max: usize,
    /// The silence after which the group closes the session: at least 2 seconds, and 10 by default.
    /// If the cluster shortens it, the client warns on standard error.
    pub session_timeout: Duration,
    /// Continues an earlier client's session. First resend, in their order, all commands after the
    /// last one that had a reply or a rejection when the ticket was taken, except those that were
    /// not sent. None is applied twice. A command that differs from the one that was applied under
    /// its number fails. [`Client::take_over`](crate::client::shared::Client::take_over) is simpler, and needs no
    /// record of what was sent.
    pub resume: Option<SessionTicket>,
    /// Whether dropping a [`Client`](crate::client::shared::Client) leaves its session open, as it does
    /// after [`Client::ticket`](crate::client::shared::Client::ticket). Closing the client still ends
    /// the session. The default is `false`.
    pub keep_session: bool,
    /// Whether a [`Client`](crate::client::shared::Client) stops when the cluster has expired its session. By default
    /// its next request opens a new session.
    pub stop_on_expiry: bool,
    /// Whether a [`Client`](crate::client::shared::Client) refuses all later commands once one was not sent, was
    /// lost with its session, or was rejected by the engine. The commands that reach the log are then
    /// always a prefix of the calls. The cluster also rejects the commands that
    /// were in flight behind a rejected one. The service's own rejection does not stop the client,
    /// nor does a missed deadline. The default is `false`.
    pub strict_order: bool,
    gathers: bool,
    /// Set by the calls that take a session over. It overrides `resume`.
    pub(super) take_over: Option<SessionTicket>,
    /// Set by the calls that open a named session.
    pub(super) session_name: Option<String>,
    path: Option<PathBuf>,
    watch: MemberWatch,
    /// Shared by all sessions and readers of this configuration and its clones.
    seen: SeenHistory,
    #[doc(hidden)]
    pub group: GroupId,
    pub(crate) members: Vec<(NodeId, Endpoint)>,
    pub(crate) key_file: Option<PathBuf>,
    /// Where subscribers connect, in the order in which they try.
    #[doc(hidden)]
    pub outputs: Vec<(NodeId, Endpoint)>,
    trust: Option<TrustSource>,
    /// The text form that `send` and `query` use if the cluster does not name its service.
    #[doc(hidden)]
    pub service: ServiceKind,
    datagram_bytes: Option<usize>,
}

/// The file with the authorities that a subscriber trusts.
#[derive(Clone, Debug)]
enum TrustSource {
    TrustFile(PathBuf),
    NodeCertificate(PathBuf),
}

/// A client file that cannot be read or is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", escape::path(.path))]
pub struct ClientFileError {
    path: PathBuf,
    reason: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    group: String,
    members: Vec<String>,
    key_file: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    outputs: Vec<String>,
    trust_file: Option<String>,
    credential_file: Option<String>,
    name: Option<String>,
    shared_memory: Option<bool>,
    gather: Option<bool>,
    in_flight_max: Option<usize>,
    datagram_bytes: Option<usize>,
}

impl ClientConfig {
    /// Reads a client file of at most 64 KiB.
    ///
    /// # Errors
    /// If the file cannot be read, or a key is missing, unknown or invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, ClientFileError> {
        let path = path.as_ref();
        // The key is read for each new session, possibly after the working directory has changed.
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let text = File::open(path)
            .and_then(|file| quorate_base::text::read_to_string(file, FILE_BYTES_MAX));
        let config = text
            .map_err(|error| error.to_string())
            .and_then(|text| Self::parse(&text, &absolute).map_err(|error| error.to_string()));
        config.map_err(|reason| ClientFileError { path: path.to_owned(), reason })
    }

    /// Takes the same values from a node's configuration, such as `Engine::settings`.
    #[must_use]
    pub fn of(settings: &Settings) -> Self {
        let data = |member| {
            let [data, ..] = settings.endpoints(member);
            (member.id, data)
        };
        let subscription = settings.subscription();
        let certificate = settings.keys.certificate.clone().filter(|_| subscription.tls);
        Self {
            name: "client".to_owned(),
            timeout: Duration::from_secs(10),
            max_age: None,
            credential_file: None,
            shared_memory: settings.transport.shared_memory,
            in_flight_max: SESSION_IN_FLIGHT_MAX,
            path: None,
            session_timeout: Duration::from_nanos(SESSION_TIMEOUT_NS_DEFAULT),
            resume: None,
            keep_session: false,
            stop_on_expiry: false,
            strict_order: false,
            gathers: true,
            take_over: None,
            session_name: None,
            watch: MemberWatch::default(),
            seen: SeenHistory::default(),
            group: settings.group.id,
            members: settings.members.iter().map(data).collect(),
            key_file: settings.keys.file.clone(),
            outputs: subscription.addresses,
            service: settings.group.service,
            trust: certificate.map(TrustSource::NodeCertificate),
            datagram_bytes: Some(settings.transport.datagram_bytes),
        }
    }

    /// As [`ClientConfig::of`], with these members instead of the configured ones.
    #[cfg(feature = "main")]
    #[doc(hidden)]
    #[must_use]
    pub fn with_members(settings: &Settings, members: Vec<(NodeId, Endpoint)>) -> Self {
        let outputs = crate::config::inherit::output_addresses(settings, &members);
        Self { members, outputs, ..Self::of(settings) }
    }

    /// The configuration for a client of the named session `name`.
    #[doc(hidden)]
    pub fn for_session(&self, name: &str) -> Result<Self, ConnectError> {
        quorate_client::check_session_name(name).map_err(ConnectError::Settings)?;
        Ok(Self {
            session_name: Some(name.to_owned()),
            resume: None,
            take_over: None,
            strict_order: true,
            stop_on_expiry: true,
            ..self.clone()
        })
    }

    /// Sets whether a busy client gathers commands. While earlier requests are unanswered, a command
    /// then waits up to [`GATHER_NS`](quorate_client::GATHER_NS) for others, which lowers the latency
    /// under load. The file's optional key is `gather`, and the default is `true`.
    ///
    /// It applies to the clients that have a thread. A [`UdpClient`] gathers only after
    /// [`Client::set_gather`](quorate_client::raw::Client::set_gather).
    pub fn set_gather(&mut self, enabled: bool) -> &mut Self {
        self.gathers = enabled;
        self
    }

    /// Returns whether a busy client gathers commands. See [`ClientConfig::set_gather`].
    #[must_use]
    pub fn gathers(&self) -> bool {
        self.gathers
    }

    /// Returns the text of a client file that names `key_file` as its key.
    #[doc(hidden)]
    #[must_use]
    pub fn to_toml(&self, key_file: Option<&str>) -> String {
        let fields = Fields {
            group: format!("{:016x}", self.group.0),
            members: self.members.iter().map(|(id, at)| format!("{id}={at}")).collect(),
            key_file: key_file.map(|name| name.replace('$', "$$")),
            credential_file: None,
            outputs: self.outputs.iter().map(|(id, at)| format!("{id}={at}")).collect(),
            trust_file: self.trust.as_ref().map(|_| "trust.pem".to_owned()),
            name: None,
            in_flight_max: None,
            shared_memory: (!self.shared_memory).then_some(false),
            gather: (!self.gathers).then_some(false),
            datagram_bytes: self.datagram_bytes,
        };
        let text = toml::to_string(&fields).expect("all fields are text or numbers");
        match self.service {
            ServiceKind::Echo => text,
            service => format!("{SERVICE_LINE} {}\n{text}", service.name()),
        }
    }

    fn parse(text: &str, path: &Path) -> Result<Self, FieldError> {
        let fields: Fields = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let message: String = error.message().chars().take(200).collect();
            FieldError::Syntax { line: before.matches('\n').count() + 1, message }
        })?;
        let group = u64::from_str_radix(fields.group.trim(), 16).ok().filter(|id| *id != 0);
        let group = group.ok_or_else(|| FieldError::Group(fields.group.clone()))?;
        if !(1..=NODES_MAX).contains(&fields.members.len()) {
            return Err(FieldError::MemberCount(fields.members.len()));
        }
        if fields.outputs.len() > NODES_MAX {
            return Err(FieldError::OutputCount(fields.outputs.len()));
        }
        let address = |key: &'static str, text: &String| {
            parse_member(text).map_err(|error| FieldError::Address {
                key,
                text: text.clone(),
                error,
            })
        };
        let in_flight_max = fields.in_flight_max.unwrap_or(SESSION_IN_FLIGHT_MAX);
        let limits = ClientSettings { in_flight_max, ..any_settings() };
        limits.check()?;
        let key_file = fields.key_file.map(|text| {
            paths::resolve(path.parent().unwrap_or(path), &text, |name| std::env::var_os(name))
        });
        let trust_file = fields.trust_file.map(|text| {
            paths::resolve(path.parent().unwrap_or(path), &text, |name| std::env::var_os(name))
        });
        let trust_file =
            trust_file.transpose().map_err(|rule| FieldError::Path { key: "trust_file", rule })?;
        let addresses = |key: &'static str, texts: &[String]| -> Result<Vec<_>, FieldError> {
            texts.iter().map(|text| address(key, text)).collect()
        };
        let credential_file = fields.credential_file.map(|text| {
            paths::resolve(path.parent().unwrap_or(path), &text, |name| std::env::var_os(name))
        });
        let service = text
            .lines()
            .find_map(|line| line.trim().strip_prefix(SERVICE_LINE)?.trim().parse().ok());
        Ok(Self {
            service: service.unwrap_or(ServiceKind::Echo),
            credential_file: credential_file
                .transpose()
                .map_err(|rule| FieldError::Path { key: "credential_file", rule })?,
            name: fields.name.unwrap_or_else(|| "client".to_owned()),
            timeout: Duration::from_secs(10),
            max_age: None,
            shared_memory: fields.shared_memory.unwrap_or(true),
            in_flight_max,
            path: Some(path.to_owned()),
            session_timeout: Duration::from_nanos(SESSION_TIMEOUT_NS_DEFAULT),
            resume: None,
            keep_session: false,
            stop_on_expiry: false,
            strict_order: false,
            gathers: fields.gather.unwrap_or(true),
            take_over: None,
            session_name: None,
            watch: MemberWatch::default(),
            seen: SeenHistory::default(),
            group: GroupId(group),
            members: addresses("members", &fields.members)?,
            outputs: addresses("outputs", &fields.outputs)?,
            trust: trust_file.map(TrustSource::TrustFile),
            key_file: key_file
                .transpose()
                .map_err(|rule| FieldError::Path { key: "key_file", rule })?,
            datagram_bytes: fields.datagram_bytes,
        })
    }

    /// The file's current content, if it is usable and describes the same group.
    pub(crate) fn reread(&self) -> Option<Self> {
        // Opening a pipe again could block.
        let path = self.path.as_ref().filter(|path| path.is_file())?;
        Self::load(path).ok().filter(|file| file.group == self.group)
    }

    /// Checks the settings, the key file and the credential, without using the network.
    ///
    /// # Errors
    /// What [`ClientConfig::polled_client`] would report about them.
    pub fn check(&self) -> Result<(), ConnectError> {
        let options = self.options(Vec::new());
        options.guard()?;
        let ConnectOptions { name, in_flight_max, session_timeout_ns, .. } = options;
        let settings = ClientSettings { name, session_timeout_ns, in_flight_max, ..any_settings() };
        settings.check().map_err(ConnectError::Settings)?;
        let prover = self.credential()?.map(|credential| credential.prover(self.group));
        prover.transpose().map(drop).map_err(ConnectError::Credential)
    }

    /// Reads [`ClientConfig::credential_file`], if it is set.
    ///
    /// # Errors
    /// [`ConnectError::Credential`].
    pub fn credential(&self) -> Result<Option<Credential>, ConnectError> {
        let credential = self.credential_file.as_ref().map(Credential::load);
        credential.transpose().map_err(ConnectError::Credential)
    }

    /// Whether the file names the shared client key. Without it, only the credential's key reaches the nodes.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_shared_key(&self) -> bool {
        self.key_file.is_some()
    }

    /// The configuration of a gateway's channel. Each session that it carries proves its own identity, so the channel needs
    /// one only if it has no shared key.
    #[doc(hidden)]
    #[must_use]
    pub fn for_channel(&self) -> Self {
        let credential_file = self.credential_file.clone().filter(|_| !self.has_shared_key());
        Self { credential_file, resume: None, session_name: None, ..self.clone() }
    }

    /// The file with the key of the datagrams, and when it was written.
    pub(super) fn key_edition(&self) -> Option<(&Path, Option<SystemTime>)> {
        let path = self.key_file.as_ref().or(self.credential_file.as_ref())?;
        Some((path, path.metadata().and_then(|file| file.modified()).ok()))
    }

    /// Reads the authorities for a subscriber; `None` if the nodes serve it without TLS.
    pub(crate) fn trust(&self) -> Result<Option<Trust>, TrustError> {
        let read = |source: &TrustSource| match source {
            TrustSource::TrustFile(path) => Trust::read(path)
                .map_err(|reason| TrustError::TrustFile { path: path.clone(), reason }),
            TrustSource::NodeCertificate(path) => {
                let named = |(node, at): &(NodeId, Endpoint)| Some((*node, at.host()?.to_owned()));
                let hosts: Vec<_> = self.members.iter().filter_map(named).collect();
                Ok(Trust::parse(&Trust::text_with_hosts(path, self.group, &hosts)?)?)
            }
        };
        self.trust.as_ref().map(read).transpose()
    }

    /// Creates a polled client. Call [`UdpClient::connect`] next. A thread follows the member list.
    ///
    /// # Errors
    /// If no member's name resolves, the key or credential file cannot be read, or the socket cannot be opened.
    pub fn polled_client(&self) -> Result<UdpClient, ConnectError> {
        self.polled_client_with(|_| {})
    }

    /// A polled client for an owner that polls it by its deadline, and so can let it gather commands.
    pub(super) fn attended_client(&self) -> Result<UdpClient, ConnectError> {
        let mut host = self.polled_client()?;
        host.client.set_gather(self.gathers);
        if self.strict_order {
            host.client.require_strict_order();
        }
        Ok(host)
    }

    #[doc(hidden)]
    pub fn polled_client_with(
        &self,
        adjust: impl FnOnce(&mut ConnectOptions),
    ) -> Result<UdpClient, ConnectError> {
        let (mut options, addresses) = self.resolve(self.live_addresses()?)?;
        adjust(&mut options);
        let name = self.session_name.as_deref().map(Claim::Name);
        let claim = name.or(self.take_over.map(Claim::Ticket));
        let mut client = UdpClient::create(&Host, options, claim)?;
        client.client.set_seen_history(self.seen.clone());
        client.set_shared_memory(self.shared_memory);
        client.set_path(self.datagram_bytes, addresses);
        if let Some(credential) = self.credential()? {
            client.authenticate(&credential)?;
        }
        Ok(client)
    }

    /// A reader, and the members that it can ask: at least one.
    #[doc(hidden)]
    pub fn reader(&self) -> Result<(UdpReader, Vec<(NodeId, SocketAddr)>), ConnectError> {
        self.reader_at(self.live_addresses()?, IdleKind::Adaptive)
    }

    /// A reader of these members that does not spin.
    pub(super) fn sleeping_reader(
        &self,
        members: Vec<(NodeId, Endpoint)>,
    ) -> Result<(UdpReader, Vec<(NodeId, SocketAddr)>), ConnectError> {
        self.reader_at(MemberAddresses::of(members), IdleKind::Park)
    }

    fn reader_at(
        &self,
        addresses: MemberAddresses,
        idle: IdleKind,
    ) -> Result<(UdpReader, Vec<(NodeId, SocketAddr)>), ConnectError> {
        let (options, addresses) = self.resolve(addresses)?;
        let options = ConnectOptions { idle, ..options };
        let mut reader = UdpReader::new(&options)?;
        if !self.has_shared_key()
            && let Some(credential) = self.credential()?
        {
            use_own_key(reader.reader.network_mut(), self.group, &credential)?;
        }
        reader.reader.set_seen_history(self.seen.clone());
        reader.set_path(self.datagram_bytes, addresses);
        Ok((reader, options.members))
    }

    /// The member list, which stays current while it is held.
    pub(super) fn live_members(&self) -> std::io::Result<Arc<LiveMembers>> {
        self.watch.join(self)
    }

    fn live_addresses(&self) -> Result<MemberAddresses, ConnectError> {
        self.live_members().map(MemberAddresses::following).map_err(ConnectError::Host)
    }

    fn resolve(
        &self,
        mut addresses: MemberAddresses,
    ) -> Result<(ConnectOptions, MemberAddresses), ConnectError> {
        addresses.wait_at_most(RESOLVE_MAX);
        let members = addresses.located();
        if members.is_empty() {
            let why = addresses.failures().unwrap_or_else(|| "DNS lookup timed out".to_owned());
            return Err(ConnectError::Host(std::io::Error::other(why)));
        }
        Ok((self.options(members), addresses))
    }

    fn options(&self, members: Vec<(NodeId, SocketAddr)>) -> ConnectOptions {
        ConnectOptions {
            group: self.group,
            members,
            keys: self.key_file.clone(),
            name: self.name.clone(),
            in_flight_max: self.in_flight_max,
            resume: self.resume,
            session_timeout_ns: nanoseconds(self.session_timeout),
            forward_after_ns: FORWARD_AFTER_NS_DEFAULT,
            faults: None,
            idle: IdleKind::Adaptive,
        }
    }
}

/// What is wrong with the text of a client file.
#[derive(Debug, thiserror::Error)]
enum FieldError {
    #[error("line {line}: {}; `quorate config client` writes a client file", escape::text(.message))]
    Syntax { line: usize, message: String },
    #[error("group: expected 16 hexadecimal digits, found {}", escape::quoted(.0))]
    Group(String),
    #[error("members: expected 1 to {NODES_MAX} entries, found {0}")]
    MemberCount(usize),
    #[error("outputs: expected at most {NODES_MAX} entries, found {0}")]
    OutputCount(usize),
    #[error("{key}: {}: {error}", escape::quoted(.text))]
    Address { key: &'static str, text: String, error: MemberError },
    #[error(transparent)]
    Limit(#[from] ClientSettingsError),
    #[error("{key}: {rule}")]
    Path { key: &'static str, rule: Rule },
}

/// Why a text is not `ID=HOST:PORT`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("expected ID=HOST:PORT")]
    Shape,
    #[error(transparent)]
    Endpoint(#[from] BadEndpoint),
}

/// Why the authorities for a subscriber cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("{}: {reason}", escape::path(.path))]
    TrustFile { path: PathBuf, reason: String },
    #[error(transparent)]
    NodeCertificate(#[from] CertificateFileError),
    #[error(transparent)]
    Content(#[from] ContentError),
}

/// Valid settings, in which to check single values.
fn any_settings() -> ClientSettings {
    ClientSettings::new(GroupId(1), vec![([0; 4], 0).into()], 0)
}

/// Parses `ID=HOST:PORT`.
pub(crate) fn parse_member(text: &str) -> Result<(NodeId, Endpoint), MemberError> {
    let parts = text.split_once('=').and_then(|(id, at)| Some((id.trim().parse().ok()?, at)));
    let (id, at) = parts.ok_or(MemberError::Shape)?;
    Ok((NodeId(id), at.trim().parse::<Endpoint>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClientConfig, FieldError> {
        ClientConfig::parse(text, Path::new("/etc/app/client.toml"))
    }

    #[test]
    fn file_round_trips_and_its_key_is_relative_to_it() {
        let text = "group = '00000000000000ff'\nmembers = ['0=10.0.0.1:7000', '4 = b.example:7']";
        let written = parse(text).unwrap().to_toml(Some("client.key"));
        let config = parse(&written).unwrap();
        assert_eq!(config.group, GroupId(255));
        assert_eq!(
            (config.members[1].0, config.members[1].1.host()),
            (NodeId(4), Some("b.example"))
        );
        assert_eq!(config.key_file.as_deref(), Some(Path::new("/etc/app/client.key")));
    }

    #[test]
    fn gather_is_on_by_default_and_written_only_if_it_is_off() {
        let mut config = parse("group = '1'\nmembers = ['0=h:1']").unwrap();
        assert!(config.gathers() && !config.to_toml(None).contains("gather"));
        assert!(!parse(&config.set_gather(false).to_toml(None)).unwrap().gathers());
    }

    #[test]
    fn errors_name_the_key_and_the_cause() {
        for (text, expected) in [
            ("group = 'xyz'\nmembers = ['0=h:1']", "group: expected 16 hexadecimal digits"),
            ("group = '1'\nmembers = []", "members: expected 1 to"),
            ("group = '1'\nmembers = ['h:1']", "expected ID=HOST:PORT"),
            ("group = '1'\nmembers = ['0=h:1']\nkeyfile = 'k'", "line 3: unknown field `keyfile`"),
            ("group = '1'\nmembers = ['0=h:1']\nin_flight_max = 0", "in_flight_max is 0"),
            ("[node]\nid = 0", "quorate config client"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
