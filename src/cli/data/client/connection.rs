//! How a client subcommand reaches its cluster: through a node's configuration, or through a client file.

use std::path::PathBuf;
use std::sync::OnceLock;

use quorate_admin::terminal::complain;
use quorate_base::limits::COMMAND_BYTES_MAX;
use quorate_base::text::escape;
use quorate_base::types::{Nanos, NodeId};
use quorate_client::{ClientState, CloseCause};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::reader::UdpReader;
use quorate_sdk::client::session::ConnectError;
use quorate_sdk::client::session::{ConnectOptions, UdpClient};
use quorate_sdk::config::{ConfigBuilder, GroupSettings, Settings};
use quorate_sdk::security::credential::Credential;

use crate::client::credential::CredentialFlag;
use crate::codec::Codec;
use crate::failure::Failure;
use crate::flags::ConfigFlags;

/// The keys without a default. Nothing uses these values.
const REQUIRED_KEYS: [(&str, &str); 6] = [
    ("group.id", "0000000000000001"),
    ("node.id", "0"),
    ("node.data_dir", "/unused"),
    ("members.0.data", "127.0.0.1:7000"),
    ("members.0.control", "127.0.0.1:7001"),
    ("transport.kind", "unicast"),
];

// Not a doc comment: clap would use it as the help of the enclosing subcommand.
#[derive(clap::Args)]
pub(crate) struct ClientFlags {
    #[command(flatten)]
    config: ConfigFlags,
    /// Use this file from `quorate config client`
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    client: Option<PathBuf>,
    #[command(flatten)]
    credential: CredentialFlag,
}

pub(crate) struct Connection {
    /// With a client file: the defaults, and a guess at the service.
    pub(crate) group: GroupSettings,
    /// Nothing has named the service, so the cluster must be asked.
    guesses_service: bool,
    credential: CredentialFlag,
    /// The credential of the first session. Its file may have been replaced since.
    used: OnceLock<Credential>,
    source: Source,
}

enum Source {
    Node(Box<Settings>),
    Client(Box<ClientConfig>),
}

impl Source {
    fn client(
        &self,
        name: &str,
        adjust: impl FnOnce(&mut ConnectOptions),
    ) -> Result<UdpClient, ConnectError> {
        match self {
            Self::Client(file) => file.polled_client_with(adjust),
            Self::Node(settings) => {
                let mut options = options(settings, name);
                adjust(&mut options);
                let mut client = UdpClient::new(options)?;
                client.configure(settings);
                Ok(client)
            }
        }
    }
}

impl ClientFlags {
    pub(crate) fn load(&self) -> Result<Connection, Failure> {
        let mut credential = self.credential.credential.clone();
        let (group, source) = if let Some(path) = &self.client {
            let mut client = ClientConfig::load(path).map_err(Failure::usage)?;
            credential = credential.or(client.credential_file.take());
            if !client.has_shared_key() {
                // The thread that follows the member list needs its key too.
                client.credential_file.clone_from(&credential);
            }
            (self.assumed_group(&client)?, Source::Client(Box::new(client)))
        } else {
            let settings = self.config.settings()?;
            let mut group = settings.group.clone();
            // The limit may have been raised. The session learns it from the leader.
            if let Some(room) = settings.room("command_bytes_max") {
                group.command_bytes_max = room as usize;
            }
            (group, Source::Node(Box::new(settings)))
        };
        let guesses_service = self.client.is_some() && self.config.set.pairs().is_empty();
        let credential = CredentialFlag { credential };
        Ok(Connection { group, guesses_service, credential, used: OnceLock::new(), source })
    }

    fn assumed_group(&self, client: &ClientConfig) -> Result<GroupSettings, Failure> {
        let set = &self.config.set;
        if let Some((key, _)) = set.pairs().iter().find(|(key, _)| key != "group.service") {
            let key = escape::quoted(key);
            return Err(Failure::usage(format!(
                "with --client, --set takes only group.service, not {key}"
            )));
        }
        let layers = ConfigBuilder::new().set("group.service", client.service.name());
        let layers = REQUIRED_KEYS.iter().fold(layers, |layers, (key, text)| layers.set(key, text));
        // The session learns the cluster's limit from the leader.
        let mut group = set.apply(layers).check()?.group.clone();
        group.command_bytes_max = COMMAND_BYTES_MAX;
        Ok(group)
    }
}

impl Connection {
    /// Whether `codec` is only a guess at the cluster's built-in service.
    pub(crate) fn guesses(&self, codec: Codec) -> bool {
        self.guesses_service && matches!(codec, Codec::BuiltIn(_))
    }

    pub(crate) fn has_credential(&self) -> bool {
        self.credential.credential.is_some()
    }

    /// Whether commands may be gathered. Only a client file can forbid it.
    pub(crate) fn gathers(&self) -> bool {
        match &self.source {
            Source::Client(file) => file.gathers(),
            Source::Node(_) => true,
        }
    }

    /// Opens a session, or returns the most specific reason why that failed. A client file has its own `name`.
    pub(crate) fn session(
        &self,
        name: &str,
        timeout_ns: u64,
        adjust: impl FnOnce(&mut ConnectOptions),
    ) -> Result<UdpClient, Failure> {
        let credential = self.credential.load()?;
        let mut client = self.source.client(name, adjust).map_err(Failure::failed)?;
        if let Some(credential) = credential {
            client.authenticate(&credential).map_err(Failure::usage)?;
            self.used.get_or_init(|| credential);
        }
        let Err(error) = client.connect(timeout_ns) else { return Ok(client) };
        if let ConnectError::Credential(refusal) = error {
            return Err(Failure::failed(refusal));
        }
        let closed = matches!(client.client.state(), ClientState::Closed(_));
        Err(Failure::failed(match client.diagnosis().filter(|_| !closed) {
            Some(cause) => {
                format!("no session after {} ms: {cause}", timeout_ns / Nanos::MILLISECOND)
            }
            None => error.to_string(),
        }))
    }

    /// Says so if `ended` has lost its session, and its credential is no longer valid. The leader
    /// gives that reason only to a client that asks for another session.
    pub(crate) fn report_revocation(&self, ended: &UdpClient) {
        let is_lost = ended.client.state() == ClientState::Closed(CloseCause::SessionLost)
            && !ended.client.is_replaced();
        let Some(credential) = self.used.get().filter(|_| is_lost) else { return };
        let opened = self.source.client("quorate send", |_| {}).and_then(|mut client| {
            client.authenticate(credential)?;
            client.connect(2 * Nanos::SECOND).map(|()| client.close(Nanos::SECOND))
        });
        if let Err(ConnectError::Credential(refusal)) = opened {
            complain(&format_args!("the session of {} has ended: {refusal}", credential.name()));
        }
    }

    /// A reader, and the nodes to try in turn unless the user names one.
    pub(crate) fn reader(&self) -> Result<(UdpReader, Vec<NodeId>), Failure> {
        match &self.source {
            Source::Client(file) => {
                let (reader, members) = file.reader().map_err(Failure::failed)?;
                Ok((reader, members.into_iter().map(|(node, _)| node).collect()))
            }
            Source::Node(settings) => {
                let mut reader =
                    UdpReader::new(&options(settings, "quorate query")).map_err(Failure::failed)?;
                reader.configure(settings);
                Ok((reader, vec![settings.node.id]))
            }
        }
    }
}

fn options(settings: &Settings, name: &str) -> ConnectOptions {
    ConnectOptions { faults: None, ..ConnectOptions::of(settings, name) }
}
