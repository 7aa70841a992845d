//! The client file: all that a client needs to know about a group.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::session::{ConnectError, ConnectOptions, HostClient};
use crate::client::{FORWARD_AFTER_NS_DEFAULT, SESSION_TIMEOUT_NS_DEFAULT};
use crate::limits::{NODES_MAX, SESSION_IN_FLIGHT_MAX};
use crate::runtime::config::{Settings, paths};
use crate::runtime::idle::IdleKind;
use crate::runtime::names::{Endpoint, Family, MemberAddresses};
use crate::runtime::security::certificates::Trust;
use crate::runtime::security::credential::Credential;
use crate::text::escape;
use crate::types::{GroupId, NodeId};

const FILE_BYTES_MAX: usize = 64 * 1024;
/// How long a new session waits for the members' DNS names.
const RESOLVE_MAX: Duration = Duration::from_secs(5);

/// A group's id, addresses and client key, as read from a client file.
///
/// `quorate config client` writes the file:
///
/// ```toml
/// group = "5f1c0a7be2d94c63"
/// members = ["0=10.0.0.1:7000", "1=10.0.0.2:7000", "2=node2.example.com:7000"]
/// key_file = "client.key"   # relative to this file
/// outputs = ["0=10.0.0.1:7100", "1=10.0.0.2:7100"]   # only for subscribers
/// trust_file = "trust.pem"  # only for subscribers, if the nodes have `output.tls`
/// credential_file = "alice.credential"   # optional
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The name of the session in the log, up to 64 bytes. The file's optional key is `name`.
    pub name: String,
    /// How long connecting, and then each request, may take. The default is 10 seconds.
    pub timeout: Duration,
    /// Whether to use shared memory while the leader is on the same host. The file's optional key is
    /// `shared_memory`, and the default is `true`.
    pub shared_memory: bool,
    /// The file with the client's [`Credential`], which is read for each new session. Without one
    /// the client is anonymous. The file's optional key is `credential_file`.
    pub credential_file: Option<PathBuf>,
    group: GroupId,
    members: Vec<(NodeId, Endpoint)>,
    pub(crate) key_file: Option<PathBuf>,
    /// Where subscribers connect, in the order in which they try.
    pub(crate) outputs: Vec<(NodeId, Endpoint)>,
    trust: Option<TrustSource>,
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
        let text =
            File::open(path).and_then(|file| crate::text::read_to_string(file, FILE_BYTES_MAX));
        let config =
            text.map_err(|error| error.to_string()).and_then(|text| Self::parse(&text, &absolute));
        config.map_err(|reason| ClientFileError { path: path.to_owned(), reason })
    }

    /// Takes the same values from a node's configuration, such as [`Engine::settings`].
    ///
    /// [`Engine::settings`]: crate::Engine::settings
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
            credential_file: None,
            shared_memory: settings.transport.shared_memory,
            group: settings.group.id,
            members: settings.members.iter().map(data).collect(),
            key_file: settings.keys.file.clone(),
            outputs: subscription.addresses,
            trust: certificate.map(TrustSource::NodeCertificate),
            datagram_bytes: Some(settings.transport.datagram_bytes),
        }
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
            // Clients of 0.1.0 reject keys that they do not know.
            shared_memory: (!self.shared_memory).then_some(false),
            datagram_bytes: self.datagram_bytes,
        };
        toml::to_string(&fields).expect("all fields are text or numbers")
    }

    fn parse(text: &str, path: &Path) -> Result<Self, String> {
        let fields: Fields = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let message: String = error.message().chars().take(200).collect();
            format!(
                "line {}: {}; `quorate config client` writes a client file",
                before.matches('\n').count() + 1,
                escape::text(&message)
            )
        })?;
        let group = u64::from_str_radix(fields.group.trim(), 16).ok().filter(|id| *id != 0);
        let group = group.ok_or_else(|| {
            format!(
                "group: expected 16 hexadecimal digits, found {}",
                escape::quoted(&fields.group)
            )
        })?;
        if !(1..=NODES_MAX).contains(&fields.members.len()) {
            let found = fields.members.len();
            return Err(format!("members: expected 1 to {NODES_MAX} entries, found {found}"));
        }
        if fields.outputs.len() > NODES_MAX {
            let found = fields.outputs.len();
            return Err(format!("outputs: expected at most {NODES_MAX} entries, found {found}"));
        }
        let address = |key: &str, text: &String| {
            let wrong = |why: String| format!("{key}: {}: {why}", escape::quoted(text));
            let parts =
                text.split_once('=').and_then(|(id, at)| Some((id.trim().parse().ok()?, at)));
            let (id, at) = parts.ok_or_else(|| wrong("expected ID=HOST:PORT".to_owned()))?;
            let endpoint = at.trim().parse::<Endpoint>().map_err(|why| wrong(why.to_string()))?;
            Ok::<_, String>((NodeId(id), endpoint))
        };
        let key_file = fields.key_file.map(|text| {
            paths::resolve(path.parent().unwrap_or(path), &text, |name| std::env::var_os(name))
        });
        let trust_file = fields.trust_file.map(|text| {
            paths::resolve(path.parent().unwrap_or(path), &text, |name| std::env::var_os(name))
        });
        let trust_file = trust_file.transpose().map_err(|why| format!("trust_file: {why}"))?;
        let addresses = |key: &str, texts: &[String]| -> Result<Vec<_>, String> {
            texts.iter().map(|text| address(key, text)).collect()
        };
        let credential_file = fields.credential_file.map(|text| {
            paths::resolve(path.parent().unwrap_or(path), &text, |name| std::env::var_os(name))
        });
        Ok(Self {
            credential_file: credential_file
                .transpose()
                .map_err(|why| format!("credential_file: {why}"))?,
            name: fields.name.unwrap_or_else(|| "client".to_owned()),
            timeout: Duration::from_secs(10),
            shared_memory: fields.shared_memory.unwrap_or(true),
            group: GroupId(group),
            members: addresses("members", &fields.members)?,
            outputs: addresses("outputs", &fields.outputs)?,
            trust: trust_file.map(TrustSource::TrustFile),
            key_file: key_file.transpose().map_err(|why| format!("key_file: {why}"))?,
            datagram_bytes: fields.datagram_bytes,
        })
    }

    /// Reads [`ClientConfig::credential_file`], if it is set.
    ///
    /// # Errors
    /// [`ConnectError::Credential`].
    pub fn credential(&self) -> Result<Option<Credential>, ConnectError> {
        let credential = self.credential_file.as_ref().map(Credential::load);
        credential.transpose().map_err(ConnectError::Credential)
    }

    /// Reads the authorities for a subscriber; `None` if the nodes serve it without TLS.
    pub(crate) fn trust(&self) -> Result<Option<Trust>, String> {
        let read = |source: &TrustSource| match source {
            TrustSource::TrustFile(path) => {
                Trust::read(path).map_err(|why| format!("{}: {why}", escape::path(path)))
            }
            TrustSource::NodeCertificate(path) => {
                let named = |(node, at): &(NodeId, Endpoint)| Some((*node, at.host()?.to_owned()));
                let hosts: Vec<_> = self.members.iter().filter_map(named).collect();
                let text = Trust::text_with_hosts(path, self.group, &hosts);
                Trust::parse(&text.map_err(|error| error.to_string())?)
                    .map_err(|why| why.to_string())
            }
        };
        self.trust.as_ref().map(read).transpose()
    }

    /// Creates a polled client. Call [`HostClient::connect`] next.
    ///
    /// # Errors
    /// If no member's name resolves, the key or credential file cannot be read, or the socket cannot be opened.
    pub fn polled_client(&self) -> Result<HostClient, ConnectError> {
        let literal = self.members.iter().find(|(_, at)| at.host().is_none());
        let family = literal.map_or(Family::Any, |(_, at)| Family::of(at.address().ip()));
        let mut addresses = MemberAddresses::new(self.members.clone(), family);
        addresses.wait_at_most(RESOLVE_MAX);
        let members = addresses.located();
        if members.is_empty() {
            let why = addresses.failures().unwrap_or_else(|| "DNS lookup timed out".to_owned());
            return Err(ConnectError::Host(std::io::Error::other(why)));
        }
        let mut client = HostClient::new(ConnectOptions {
            group: self.group,
            members,
            keys: self.key_file.clone(),
            name: self.name.clone(),
            in_flight_max: SESSION_IN_FLIGHT_MAX,
            resume: None,
            session_timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            forward_after_ns: FORWARD_AFTER_NS_DEFAULT,
            faults: None,
            idle: IdleKind::Adaptive,
        })?;
        client.set_shared_memory(self.shared_memory);
        client.set_path(self.datagram_bytes, addresses);
        if let Some(credential) = self.credential()? {
            client.authenticate(&credential)?;
        }
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClientConfig, String> {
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
    fn errors_name_the_key_and_the_cause() {
        for (text, expected) in [
            ("group = 'xyz'\nmembers = ['0=h:1']", "group: expected 16 hexadecimal digits"),
            ("group = '1'\nmembers = []", "members: expected 1 to"),
            ("group = '1'\nmembers = ['h:1']", "expected ID=HOST:PORT"),
            ("group = '1'\nmembers = ['0=h:1']\nkeyfile = 'k'", "line 3: unknown field `keyfile`"),
            ("[node]\nid = 0", "quorate config client"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
