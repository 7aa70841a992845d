//! The credentials file of a location client. It is signed with the location's secret, so the
//! cluster keeps no list of clients.

use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::net::secret::{LocationSecret, SignaturePurpose, bytes};
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_base::types::NodeId;
use quorate_handoff::{ClientHello, Side};
use quorate_sdk::names::Endpoint;
use quorate_sdk::security::certificates::Trust;
use quorate_sdk::security::key_file::{read_secret, replace};

/// Settings for [`make_client`].
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// ID of the location whose modules the client may call.
    pub location: RecordId,
    /// The client's name, which is also used to revoke it.
    pub name: RecordId,
    /// How long the credentials are valid.
    pub lasts: Duration,
    /// Whether the client may also change module configuration.
    pub changes: bool,
    /// File with the location's secret, which signs the credentials.
    pub secret: PathBuf,
    /// File with the cluster's CA certificates.
    pub trust: PathBuf,
    /// The address on which the edge serves clients.
    pub edge: SocketAddr,
    /// Each node's ID and `edge.listen` address.
    pub nodes: Vec<(NodeId, Endpoint)>,
}

/// The keys of a client's TOML file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientFileFields {
    location: String,
    name: String,
    until_s: u64,
    changes: bool,
    edge: SocketAddr,
    nodes: String,
    /// The client's own secret. `key` is the location's public key, and `voucher` is the location's
    /// signature of the client's details.
    secret: String,
    key: String,
    voucher: String,
    /// The cluster's CA certificates.
    trust: String,
}

/// A loaded credentials file.
pub(crate) struct ClientFile {
    pub(crate) hello: ClientHello,
    pub(crate) secret: LocationSecret,
    /// The location's public key, which authenticates the edge.
    pub(crate) key: [u8; 32],
    pub(crate) trust: Trust,
    pub(crate) places: Addresses,
    /// The side at which the last connection attempt timed out, and when.
    pub(crate) silent: Option<(Side, SystemTime)>,
    last: PathBuf,
}

/// The addresses of both sides, and the side that last owned the location.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Addresses {
    pub(crate) edge: SocketAddr,
    pub(crate) nodes: Vec<(NodeId, Endpoint)>,
    pub(crate) first: Side,
}

/// Formats a node list as `0=10.0.0.1:7500,1=10.0.0.2:7500`.
pub(crate) fn nodes_text(nodes: &[(NodeId, impl Display)]) -> String {
    nodes.iter().map(|(node, at)| format!("{node}={at}")).collect::<Vec<_>>().join(",")
}

fn nodes_of(text: &str) -> Option<Vec<(NodeId, Endpoint)>> {
    let node = |text: &str| {
        let (node, at) = text.split_once('=')?;
        Some((NodeId(node.parse().ok()?), at.parse().ok()?))
    };
    text.split(',').map(node).collect()
}

/// Writes the credentials of a new client to the file `to`, with mode 0600.
///
/// # Errors
/// An input file is unusable, or `to` exists or cannot be written.
pub fn make_client(options: &ClientOptions, to: &Path) -> Result<(), String> {
    let named =
        |path: &Path, error: &dyn ToString| format!("{}: {}", path.display(), error.to_string());
    let location = LocationSecret::read(&options.secret)?;
    let trust =
        fs::read_to_string(&options.trust).map_err(|error| named(&options.trust, &error))?;
    Trust::parse(&trust).map_err(|error| named(&options.trust, &error))?;
    let own = LocationSecret::draw().map_err(|error| error.to_string())?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let hello = ClientHello {
        location: options.location,
        name: options.name,
        until_s: (now + options.lasts).as_secs(),
        changes: options.changes,
        key: own.public(),
        voucher: [0; 64],
        proof: [0; 64],
    };
    let text = ClientFileFields {
        location: hello.location.to_string(),
        name: hello.name.to_string(),
        until_s: hello.until_s,
        changes: hello.changes,
        edge: options.edge,
        nodes: nodes_text(&options.nodes),
        secret: hex::encode(own.seed()),
        key: hex::encode(location.public()),
        voucher: hex::encode(location.sign(SignaturePurpose::Voucher, &hello.vouched())),
        trust,
    };
    let text = toml::to_string(&text).map_err(|error| error.to_string())?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(to);
    let written = file.as_mut().map_err(|error| std::io::Error::from(error.kind()));
    let written = written.and_then(|file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|error| named(to, &error))
}

impl ClientFile {
    /// Reads the credentials, and the last known owner from `FILE.last`. Errors never quote
    /// secrets.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = read_secret(path).map_err(|error| error.to_string())?;
        let wrong = |what: &str| format!("{}: {what}", path.display());
        let text: ClientFileFields = toml::from_str(&text)
            .map_err(|_| wrong("not a client file; create one with `quorate client new`"))?;
        let id = |text: &str| RecordId::new(text).filter(is_id);
        let voucher = hex::decode(&text.voucher).ok().and_then(|voucher| voucher.try_into().ok());
        let (Some(location), Some(name), Some(secret), Some(key), Some(voucher), Some(nodes)) = (
            id(&text.location),
            id(&text.name),
            bytes(&text.secret).and_then(LocationSecret::new),
            bytes(&text.key),
            voucher,
            nodes_of(&text.nodes),
        ) else {
            return Err(wrong(
                "the client file is damaged; create a new one with `quorate client new`",
            ));
        };
        let trust = Trust::parse(&text.trust).map_err(|error| wrong(&error.to_string()))?;
        let (until_s, changes, proof) = (text.until_s, text.changes, [0; 64]);
        let hello =
            ClientHello { location, name, until_s, changes, key: secret.public(), voucher, proof };
        let last = beside(path, ".last");
        let mut places = Addresses { edge: text.edge, nodes, first: Side::Edge };
        // This file only saves a redirect, so any problem with it is ignored.
        if let Ok(text) = fs::read(&last) {
            places.take(&String::from_utf8_lossy(&text));
        }
        let silent = read_silent(&last.with_extension("silent"));
        Ok(Self { hello, secret, key, trust, places, silent, last })
    }

    /// Saves in `FILE.silent` whether a connection attempt has timed out. A failure only costs the next start that time.
    pub(crate) fn set_silent(&mut self, side: Side, is_silent: bool) {
        let path = self.last.with_extension("silent");
        if is_silent {
            self.silent = Some((side, SystemTime::now()));
            let _ = replace(&beside(&path, ".new"), &path, name_of(side));
        } else if self.silent.take_if(|(silent, _)| *silent == side).is_some() {
            let _ = fs::remove_file(path);
        }
    }

    /// Saves that `side` owns the location, for the next start. An empty `place` keeps its address.
    pub(crate) fn pointed(&mut self, side: Side, place: &str) {
        let before = self.places.clone();
        self.places.take(&format!("{} {place}", name_of(side)));
        if self.places != before {
            let text = format!("{}\n", self.places.text());
            // If this fails, the next start only asks the wrong side first.
            let _ = replace(&beside(&self.last, ".new"), &self.last, &text);
        }
    }
}

fn read_silent(path: &Path) -> Option<(Side, SystemTime)> {
    let name = fs::read_to_string(path).ok()?;
    let side = [Side::Edge, Side::Master].into_iter().find(|side| name_of(*side) == name)?;
    Some((side, path.metadata().ok()?.modified().ok()?))
}

/// Appends `ending` to the file name.
fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

const fn name_of(side: Side) -> &'static str {
    match side {
        Side::Edge => "edge",
        Side::Master => "group",
    }
}

impl Addresses {
    /// Applies a line of the form `SIDE ADDRESS`. An invalid address is ignored.
    fn take(&mut self, text: &str) {
        let (side, place) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        if side == name_of(Side::Edge) {
            self.edge = place.parse().unwrap_or(self.edge);
            self.first = Side::Edge;
        } else if side == name_of(Side::Master) {
            // An edge reports IP addresses; a name outlasts them.
            let named =
                |node| self.nodes.iter().find(|(id, at)| *id == node && at.host().is_some());
            let keep_name =
                |reported: (NodeId, Endpoint)| named(reported.0).cloned().unwrap_or(reported);
            if let Some(reported) = nodes_of(place) {
                self.nodes = reported.into_iter().map(keep_name).collect();
            }
            self.first = Side::Master;
        }
    }

    fn text(&self) -> String {
        format!("{} {}", name_of(self.first), self.of(self.first))
    }

    /// The addresses of a side, as text.
    pub(crate) fn of(&self, side: Side) -> String {
        match side {
            Side::Edge => self.edge.to_string(),
            Side::Master => nodes_text(&self.nodes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::secret::draw_location_secret;
    use quorate_base::types::GroupId;
    use quorate_io::disk::test_directory::TestDirectory;
    use quorate_sdk::security::certificates::Authority;

    #[test]
    fn a_client_is_vouched_for_and_keeps_where_it_was_pointed_last() {
        let folder = TestDirectory::new("client-file");
        let at = |name: &str| folder.path().join(name);
        let key = draw_location_secret(&at("secret")).expect("a new file");
        let authority = Authority::new(GroupId(7)).expect("an authority").text();
        let group = format!("group {:016x}\n", 7);
        fs::write(at("trust"), group + &authority).expect("it may write");
        let options = ClientOptions {
            location: RecordId::new("london").expect("short"),
            name: RecordId::new("panel-1").expect("short"),
            lasts: Duration::from_secs(60),
            changes: false,
            secret: at("secret"),
            trust: at("trust"),
            edge: "10.0.0.5:7600".parse().expect("an address"),
            nodes: nodes_of("0=10.0.0.1:7500,1=b.example:7500").expect("two nodes"),
        };
        make_client(&options, &at("panel")).expect("all is there");
        assert!(make_client(&options, &at("panel")).is_err(), "there is one");
        let mut client = ClientFile::read(&at("panel")).expect("it was just written");
        let key = bytes(&key).expect("a key");
        assert_eq!(client.key, key);
        assert!(SignaturePurpose::Voucher.is_by(
            &key,
            &client.hello.vouched(),
            &client.hello.voucher
        ));
        let later = ClientHello { until_s: client.hello.until_s + 1, ..client.hello };
        for other in [later, ClientHello { changes: true, ..client.hello }] {
            assert!(!SignaturePurpose::Voucher.is_by(&key, &other.vouched(), &other.voucher));
        }

        assert_eq!(client.places.first, Side::Edge, "it is in charge most of the time");
        client.pointed(Side::Master, "0=10.0.0.8:7500,1=10.0.0.9:7500");
        assert_eq!(client.places.of(Side::Master), "0=10.0.0.8:7500,1=b.example:7500");
        client.pointed(Side::Master, "0=10.0.0.9:7500");
        client.pointed(Side::Master, "");
        let again = ClientFile::read(&at("panel")).expect("it is there").places;
        assert_eq!((again.first, again.of(Side::Master)), (Side::Master, "0=10.0.0.9:7500".into()));
        assert_eq!(again.edge, options.edge);
        for torn in [&b"torn"[..], b"group \xff\xfe"] {
            fs::write(at("panel.last"), torn).expect("it is ours");
            let again = ClientFile::read(&at("panel")).expect("it is there").places;
            assert_eq!(
                (again.edge, again.nodes),
                (options.edge, options.nodes.clone()),
                "as it was made"
            );
        }
    }
}
