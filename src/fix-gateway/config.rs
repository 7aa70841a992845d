//! A gateway's settings, and their file.
//!
//! The key tables of `docs/reference/fix-file.md` are generated from the comments in `Fields` and
//! `Counterparty`. `Default:` states a default that the type does not imply, and `Manual:` links the key.

use core::fmt::Display;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use super::defaults::Defaults;
use super::timetable::{Timetable, TimetableError};
use super::wall_time;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_machine::fix::file::{GatewayError, read};
use quorate_machine::fix::input::Policy;
use quorate_machine::fix::schedule::Schedule;
use quorate_machine::fix::terms::{Options, Terms};
use quorate_machine::fix::throttle::{Limit, MESSAGES_MAX};
use quorate_machine::fix::window::IN_FLIGHT_MAX;
use quorate_machine::fix::{Dictionary, Version};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::paths;
use quorate_sdk::security::credential::Credential;
use quorate_sdk::security::key_file::check_private;

const COUNTERPARTIES_MAX: usize = 1024;
const COMP_ID_BYTES_MAX: usize = 64;
const CLUSTER_TIMEOUT_S: u64 = 5;

/// The settings of a [`Gateway`](super::Gateway).
#[derive(Clone)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools)] // each is a key of the file
pub struct GatewayConfig {
    /// The cluster. Counterparties are disconnected when it has not served for `client.timeout`.
    pub client: ClientConfig,
    /// The `SenderCompID` of outbound messages.
    pub comp_id: String,
    /// Validates the inbound messages of counterparties that have no dictionary of their own.
    pub dictionary: Dictionary,
    /// The default of [`Counterparty::transport_dictionary`].
    pub transport_dictionary: Option<Dictionary>,
    /// The default of [`Counterparty::version`].
    pub version: Option<Version>,
    /// The default of [`Counterparty::lenient`].
    pub lenient: bool,
    /// Who may log on; at most 1,024.
    pub counterparties: Vec<Counterparty>,
    /// A PEM file with a certificate chain and its key. With it, the gateway requires TLS.
    pub certificate: Option<PathBuf>,
    /// Listens without a certificate also on other addresses than loopback.
    pub plaintext: bool,
    /// Accepts TLS 1.2 as well as TLS 1.3.
    pub allow_tls12: bool,
    /// Where to serve `/metrics` over HTTP.
    pub metrics: Option<SocketAddr>,
    /// Names counterparties in metrics that are served on another address than loopback.
    pub metric_names: bool,
    /// The node from which to read outbound messages while it is up.
    pub node: Option<NodeId>,
}

/// One FIX session.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools)] // each is a key of the file
pub struct Counterparty {
    /// The counterparty's `SenderCompID`.
    pub comp_id: String,
    /// Its file from `quorate identity issue`, which the gateway reads at each Logon.
    pub credential: PathBuf,
    /// The password that its Logon must contain. With `connect`, the gateway sends it instead, and it
    /// has no default.
    /// Default: The credential's `soup_password`.
    // Manual: fix-protocol.md#passwords
    pub password: Option<String>,
    /// Accepts its Logon without a password. Unless it needs a client certificate, anybody who can
    /// reach the port can then log on.
    #[serde(default)]
    pub no_password: bool,
    /// A PEM file with the client certificates that it may present, which may be self-signed. List the
    /// old and the new one during a renewal.
    // Manual: fix-protocol.md#client-certificates
    pub client_certificate: Option<PathBuf>,
    /// A PEM file with the authorities that may issue its certificate for client authentication. Use it
    /// with `client_name`, instead of `client_certificate`.
    // Manual: fix-protocol.md#client-certificates
    pub client_authority: Option<PathBuf>,
    /// The DNS name that a certificate from `client_authority` must have among its subject alternative
    /// names. A wildcard does not match.
    pub client_name: Option<String>,
    /// The only version with which it may log on, such as `"FIX.4.4"`.
    /// Default: The gateway's, or any that it has a dictionary for.
    // Manual: fix-protocol.md#versions
    pub version: Option<Version>,
    /// Its dictionary file, or a list with one for each version that it may use.
    /// Default: The gateway's.
    #[serde(default, deserialize_with = "super::dialects::paths")]
    pub dictionary: Vec<PathBuf>,
    /// Its FIXT 1.1 dictionary file, which FIX 5.0 and later need.
    /// Default: The gateway's.
    pub transport_dictionary: Option<PathBuf>,
    /// With `true`, accepts extra fields, empty fields, unlisted values and any order of fields.
    /// Default: The gateway's.
    // Manual: fix-protocol.md#validation
    pub lenient: Option<bool>,
    /// With `false`, accepts any message that can be split into fields. The dictionary then only
    /// describes groups and data fields.
    /// Default: `true`.
    pub validate: Option<bool>,
    /// Calls `Application::cancel_orders` whenever a connection ends.
    // Manual: #cancel-on-disconnect
    #[serde(default)]
    pub cancel_on_disconnect: bool,
    /// Starts both sequence numbers at 1 for each connection, so that no earlier message can be
    /// requested.
    // Manual: #reset-on-logon
    #[serde(default)]
    pub reset_on_logon: bool,
    /// States that its application ignores a report whose `ExecID` it already has, so that unconfirmed
    /// reports can be repeated after a reset.
    // Manual: fix-protocol.md#what-a-reset-does
    #[serde(default, alias = "recognizes_repeats")]
    pub recognises_repeats: bool,
    /// When both sequence numbers return to 1, as `"HH:MM"` or `"HH:MM:SS"`. A space and an IANA time
    /// zone may follow.
    // Manual: #daily-reset
    pub daily_reset: Option<String>,
    /// Like `daily_reset`, but once a week, as in `"Sat 12:00"`.
    pub weekly_reset: Option<String>,
    /// The IANA time zone of the resets and of `open` and `closed`.
    /// Default: `"UTC"`.
    pub time_zone: Option<String>,
    /// Up to 400 periods in which it may be logged on, such as `["Mon-Fri 08:00-17:00"]`.
    /// Default: Always.
    // Manual: #schedules
    pub open: Option<Vec<String>>,
    /// Up to 400 exceptions to `open`, such as breaks and holidays.
    // Manual: #schedules
    #[serde(default)]
    pub closed: Vec<String>,
    /// The orders that it may send per second, from 1 to 1,000,000. With `connect`, it limits the
    /// messages to the counterparty instead.
    // Manual: #throttles
    pub throttle_rate: Option<u32>,
    /// How many may be sent at once, from 1 to 1,000,000. With `connect`, the limit is the rate.
    /// Default: `throttle_rate`, or a tenth of it with `connect`.
    pub throttle_burst: Option<u32>,
    /// How many of its messages may be on their way through the cluster, from 1 to 256.
    /// Default: 16, or 128 while no other counterparty is active.
    // Manual: #floods
    pub in_flight_max: Option<u32>,
    /// Takes nothing from `[defaults]`.
    #[serde(default)]
    ignore_defaults: bool,
    /// Its address as `"HOST:PORT"`, or a list of up to 16 in order of preference. A gateway then dials
    /// the counterparty, and refuses its connections. The settings below need this one.
    // Manual: fix-protocol.md#dialled-sessions
    #[serde(default, deserialize_with = "super::destination::addresses")]
    pub connect: Vec<String>,
    /// The `SenderCompID` of outbound messages.
    /// Default: The gateway's `comp_id`.
    pub sender_comp_id: Option<String>,
    /// The `TargetCompID` of outbound messages. With it, `comp_id` is only a name, so you can have
    /// several sessions with one venue.
    /// Default: `comp_id`.
    pub target_comp_id: Option<String>,
    /// The age after which an order is not transmitted, from 10 to 86,400,000.
    /// Default: `5000`.
    // Manual: fix-protocol.md#stale-orders
    pub order_age_max_ms: Option<u32>,
    /// Up to 16 of the venue's own message types that only cancel, such as `["U4"]`. They never expire,
    /// and are sent during a suspension, so list none that can enter an order.
    // Manual: fix-protocol.md#the-kill-switch
    #[serde(default)]
    pub cancel_types: Vec<String>,
    /// The `HeartBtInt`, from 1 to 3,600.
    /// Default: `30`.
    pub heartbeat_s: Option<u32>,
    /// The longest pause before an attempt to connect, up to 3,600. Failed Logons keep a pause of 20 to
    /// 30 seconds in any case.
    /// Default: By the cause.
    // Manual: fix-protocol.md#the-retry-clock
    pub reconnect_max_s: Option<u32>,
    /// The shortest pause before an attempt, from 1 to 3,600.
    // Manual: fix-protocol.md#the-retry-clock
    pub reconnect_min_s: Option<u32>,
    /// The most messages that one ResendRequest asks for, from 1 to 1,000,000.
    /// Default: `1000`.
    pub resend_request_max: Option<u32>,
    /// A key with which `Application::complete_logon` signs the Logon. It is never sent.
    // Manual: ../how-to/connect-to-a-venue.md#sign-the-logon
    pub logon_secret: Option<String>,
    /// The `Username` (553) of the Logon.
    pub username: Option<String>,
    /// Puts `NextExpectedMsgSeqNum` (789) into the Logon.
    #[serde(default)]
    pub send_next_expected: bool,
    /// A table of up to 32 further fields of the Logon, by tag. The gateway adds the length of
    /// `RawData` (96).
    #[serde(default)]
    pub logon_fields: BTreeMap<String, String>,
    /// A table of routing fields for each outbound message that lacks them. It takes the tags 50, 57,
    /// 115, 116, 128, 129 and 142 to 145.
    #[serde(default)]
    pub header_fields: BTreeMap<String, String>,
    /// Connects over TLS, and checks the server's certificate.
    #[serde(default)]
    pub tls: bool,
    /// Connects without TLS although an address is not on loopback, as over a cross-connect. The
    /// password and the orders then travel in clear text.
    // Manual: fix-protocol.md#tls
    #[serde(default)]
    pub plaintext: bool,
    /// A PEM file with the authorities of the server's certificate. It may instead hold that
    /// certificate itself, whose names are then not checked.
    /// Default: The host's authorities.
    pub server_authority: Option<PathBuf>,
    /// The DNS name or IP address that the server's certificate must have.
    /// Default: The host in `connect`.
    pub server_name: Option<String>,
    /// A PEM file with the gateway's client certificate chain and private key.
    pub own_certificate: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools)] // each is a key of the file
struct Fields {
    /// The cluster's client file, which must have `outputs`. Without `key_file`, its credential is the
    /// gateway's own.
    // Manual: client-file.md
    client: PathBuf,
    /// The gateway's `SenderCompID`. A `comp_id` has 1 to 64 printable ASCII characters, without a
    /// space at either end.
    comp_id: String,
    /// The dictionary file for counterparties that have none of their own.
    // Manual: fix-protocol.md#dictionaries
    dictionary: PathBuf,
    /// The default for counterparties.
    transport_dictionary: Option<PathBuf>,
    /// The default for counterparties, unless their own dictionary is for another version.
    version: Option<Version>,
    /// The default for counterparties.
    #[serde(default)]
    lenient: bool,
    /// A PEM file with the gateway's certificate chain and private key. With it, every counterparty
    /// must use TLS.
    // Manual: fix-protocol.md#tls
    certificate: Option<PathBuf>,
    /// Listens without `certificate` although the address is not on loopback. Passwords and orders
    /// then travel in clear text.
    // Manual: fix-protocol.md#tls
    #[serde(default)]
    plaintext: bool,
    /// Names the counterparties in `/metrics` although its address is not on loopback.
    // Manual: metrics.md#names-of-customers
    #[serde(default)]
    metric_names: bool,
    /// Allows TLS 1.2 as well as TLS 1.3, also when dialling.
    #[serde(default)]
    allow_tls12: bool,
    /// How long the gateway waits for a leader with a quorum before it disconnects counterparties, from
    /// 1 to 600.
    /// Default: `5`.
    // Manual: fix-protocol.md#when-something-fails
    cluster_timeout_s: Option<u64>,
    /// A table of settings for all counterparties.
    // Manual: #shared-defaults
    #[serde(default)]
    defaults: Defaults,
    /// One table for each FIX session, up to 1,024.
    #[serde(default)]
    counterparty: Vec<Counterparty>,
}

impl GatewayConfig {
    /// Creates settings without counterparties, TLS or metrics.
    #[must_use]
    pub fn new(client: ClientConfig, comp_id: &str, dictionary: Dictionary) -> Self {
        Self {
            client,
            comp_id: comp_id.to_owned(),
            dictionary,
            transport_dictionary: None,
            version: None,
            lenient: false,
            counterparties: Vec::new(),
            certificate: None,
            plaintext: false,
            metric_names: false,
            allow_tls12: false,
            metrics: None,
            node: None,
        }
    }

    /// Reads a gateway's TOML file, and the client file and dictionary that it names. Paths are
    /// relative to the file.
    ///
    /// # Errors
    /// A file is unreadable, larger than 16 MiB or invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, GatewayError> {
        let path = path.as_ref();
        Self::parse(&read(path, quorate_base::text::read_to_string)?, path)
    }

    pub(super) fn parse(text: &str, path: &Path) -> Result<Self, GatewayError> {
        let wrong = |reason: String| GatewayError::new(escape::path(path), reason);
        let mut fields: Fields = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let message: String =
                escape::text(&without_secret(error.message())).chars().take(300).collect();
            wrong(format!("line {}: {message}", before.matches('\n').count() + 1))
        })?;
        if fields.counterparty.iter().any(Counterparty::has_secret) {
            check_private(path)
                .map_err(|error| wrong(format!("it has a password or a secret, but {error}")))?;
        }
        fields.defaults.check().map_err(|error| wrong(format!("defaults: {error}")))?;
        for party in fields.counterparty.iter_mut().filter(|party| !party.ignore_defaults) {
            fields.defaults.apply(party);
        }
        let absolute = std::path::absolute(path).map_err(|error| wrong(error.to_string()))?;
        let files = [&mut fields.client, &mut fields.dictionary].into_iter();
        let files = files.chain(&mut fields.transport_dictionary).chain(&mut fields.certificate);
        for file in files.chain(fields.counterparty.iter_mut().flat_map(Counterparty::files)) {
            let (folder, name) = (absolute.parent().unwrap_or(path), file.to_string_lossy());
            let resolved = paths::resolve(folder, &name, |name| std::env::var_os(name));
            *file = resolved.map_err(|why| wrong(format!("{}: {why}", escape::path(file))))?;
        }
        let client = ClientConfig::load(fields.client);
        let mut client = client.map_err(|error| wrong(format!("client: {error}")))?;
        client.timeout = match fields.cluster_timeout_s.unwrap_or(CLUSTER_TIMEOUT_S) {
            seconds @ 1..=600 => Duration::from_secs(seconds),
            other => return Err(wrong(format!("cluster_timeout_s is {other}; expected 1 to 600"))),
        };
        let config = Self::new(client, &fields.comp_id, Dictionary::load(fields.dictionary)?);
        Ok(Self {
            transport_dictionary: fields.transport_dictionary.map(Dictionary::load).transpose()?,
            version: fields.version,
            lenient: fields.lenient,
            counterparties: fields.counterparty,
            certificate: fields.certificate,
            plaintext: fields.plaintext,
            metric_names: fields.metric_names,
            allow_tls12: fields.allow_tls12,
            ..config
        })
    }

    /// Finds at the start what would otherwise fail at a Logon.
    pub(super) fn check(&self) -> Result<(), GatewayError> {
        check_comp_id(&self.comp_id)?;
        let count = self.counterparties.len();
        if count > COUNTERPARTIES_MAX {
            let reason = format!("expected at most {COUNTERPARTIES_MAX} entries, found {count}");
            return Err(GatewayError::new("counterparty", reason));
        }
        if self.client.outputs.is_empty() {
            let reason = "no node has an output address; set members.*.output";
            return Err(GatewayError::new("client", reason));
        }
        self.client.polled_client().map_err(|error| GatewayError::new("client", error))?;
        let (mut ids, mut identities) = (BTreeSet::new(), BTreeSet::new());
        let mut routes = BTreeSet::new();
        for party in &self.counterparties {
            check_comp_id(&party.comp_id)?;
            let place = format!("counterparty {}", party.comp_id);
            let wrong = |reason: &dyn Display| GatewayError::new(&place, reason);
            let credential = Credential::load(&party.credential).map_err(|error| wrong(&error))?;
            if !ids.insert(&party.comp_id) || !identities.insert(credential.name()) {
                return Err(wrong(&"an earlier counterparty has the same comp_id or identity"));
            }
            if party.password.as_ref().is_some_and(|text| text.is_empty() || party.no_password) {
                return Err(wrong(&"password must not be empty, or be set with no_password"));
            }
            Timetable::of(party).map_err(|error| wrong(&error))?;
            party.check_limits().map_err(|error| wrong(&error))?;
            for id in party.sender_comp_id.iter().chain(&party.target_comp_id) {
                check_comp_id(id).map_err(|error| wrong(&error))?;
            }
            super::destination::check(self, party).map_err(|error| wrong(&error))?;
            if party.is_dialled() && !routes.insert(party.comp_ids(self)) {
                return Err(wrong(&"an earlier counterparty is dialled with the same CompIDs"));
            }
        }
        Ok(())
    }

    /// Checks the address on which the gateway listens, if it has one.
    ///
    /// # Errors
    /// A counterparty needs a port, or the port would take passwords in clear text.
    #[doc(hidden)]
    pub fn check_port(&self, port: Option<SocketAddr>) -> Result<(), GatewayError> {
        let exposed = port.filter(|address| !address.ip().to_canonical().is_loopback());
        let accepts = self.counterparties.iter().any(|party| !party.is_dialled());
        if let Some(address) = exposed
            && accepts
            && self.certificate.is_none()
            && !self.plaintext
        {
            let reason = "passwords and orders would cross the network in clear text. In the gateway file, set \
                          `certificate` for TLS, or `plaintext = true`";
            return Err(GatewayError::new(format!("cannot listen on {address}"), reason));
        }
        match self.counterparties.iter().find(|party| port.is_none() && !party.is_dialled()) {
            Some(party) => {
                let reason = "it has no connect address, so start the gateway with --listen";
                Err(GatewayError::new(
                    format!("counterparty {}", escape::text(&party.comp_id)),
                    reason,
                ))
            }
            None => Ok(()),
        }
    }

    /// Returns the settings that are valid, but probably not what was meant. Each is named once.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut found = BTreeMap::<String, Vec<&str>>::new();
        for party in &self.counterparties {
            for doubt in super::timetable::doubts(party) {
                found.entry(doubt).or_default().push(&party.comp_id);
            }
        }
        let describe = |(doubt, ids): (String, Vec<&str>)| match ids.len() {
            1 => format!("counterparty {}: {doubt}", ids[0]),
            count => format!("counterparty {} and {} more: {doubt}", ids[0], count - 1),
        };
        found.into_iter().map(describe).collect()
    }
}

impl Counterparty {
    /// Creates a counterparty with the default options.
    #[must_use]
    pub fn new(comp_id: &str, credential: impl Into<PathBuf>) -> Self {
        Self { comp_id: comp_id.to_owned(), credential: credential.into(), ..Self::default() }
    }

    fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let optional = [
            &mut self.client_certificate,
            &mut self.client_authority,
            &mut self.transport_dictionary,
            &mut self.server_authority,
            &mut self.own_certificate,
        ];
        let listed = core::iter::once(&mut self.credential).chain(&mut self.dictionary);
        listed.chain(optional.into_iter().flatten())
    }

    fn has_secret(&self) -> bool {
        /// `RawData`, `NewPassword`, `EncryptedPassword` and `EncryptedNewPassword`.
        const SECRET_TAGS: [&str; 4] = ["96", "925", "1402", "1404"];
        let has_field = SECRET_TAGS.iter().any(|tag| self.logon_fields.contains_key(*tag));
        self.password.is_some() || self.logon_secret.is_some() || has_field
    }

    pub(super) fn is_dialled(&self) -> bool {
        !self.connect.is_empty()
    }

    /// Returns the `SenderCompID` and the `TargetCompID` of outbound messages.
    pub(super) fn comp_ids<'a>(&'a self, config: &'a GatewayConfig) -> (&'a str, &'a str) {
        let sender = self.sender_comp_id.as_ref().unwrap_or(&config.comp_id);
        (sender, self.target_comp_id.as_ref().unwrap_or(&self.comp_id))
    }

    pub(super) fn terms(&self) -> Result<Terms, TimetableError> {
        let (policy, schedule) = self.rules()?;
        Ok(Terms { policy, schedule, ..Terms::default() })
    }

    pub(super) fn options(&self, cluster_timeout: Duration) -> Options {
        let cluster_timeout_ms = u64::try_from(cluster_timeout.as_millis()).ok();
        Options { recognises_repeats: self.recognises_repeats, cluster_timeout_ms }
    }

    /// Returns the terms that can change during a connection, with times around the present.
    pub(super) fn rules(&self) -> Result<(Policy, Schedule), TimetableError> {
        let (timetable, now) = (Timetable::of(self)?, wall_time());
        let policy = Policy {
            cancel_on_disconnect: self.cancel_on_disconnect,
            reset_on_logon: self.reset_on_logon,
            resets: timetable.resets_around(now),
        };
        Ok((policy, timetable.schedule(now)))
    }

    /// Compares the keys that [`Counterparty::rules`] reads.
    pub(super) fn has_same_rules(&self, other: &Self) -> bool {
        self.cancel_on_disconnect == other.cancel_on_disconnect
            && self.reset_on_logon == other.reset_on_logon
            && self.daily_reset == other.daily_reset
            && self.weekly_reset == other.weekly_reset
            && self.time_zone == other.time_zone
            && self.open == other.open
            && self.closed == other.closed
    }

    pub(super) fn has_hours(&self) -> bool {
        self.open.is_some() || !self.closed.is_empty()
    }

    pub(super) fn limit(&self) -> Option<Limit> {
        // The rate of a dialled counterparty is for the other direction.
        let rate = self.throttle_rate.filter(|_| !self.is_dialled());
        rate.map(|rate| Limit { rate, burst: self.throttle_burst.unwrap_or(rate) })
    }

    pub(super) fn check_limits(&self) -> Result<(), LimitError> {
        for (key, value, max) in [
            ("throttle_rate", self.throttle_rate, MESSAGES_MAX),
            ("throttle_burst", self.throttle_burst, MESSAGES_MAX),
            ("in_flight_max", self.in_flight_max, IN_FLIGHT_MAX),
        ] {
            if let Some(value) = value.filter(|value| !(1..=max).contains(value)) {
                return Err(LimitError::Range { key, value, max });
            }
        }
        if self.throttle_burst.is_some() && self.throttle_rate.is_none() {
            return Err(LimitError::BurstWithoutRate);
        }
        Ok(())
    }
}

/// What is wrong with a counterparty's limits.
#[derive(Debug, thiserror::Error)]
pub(super) enum LimitError {
    #[error("{key} is {value}; expected 1 to {max}")]
    Range { key: &'static str, value: u32, max: u32 },
    #[error("throttle_burst needs a throttle_rate")]
    BurstWithoutRate,
}

/// The parser quotes a value of the wrong type, which may be a password without its quotation marks.
fn without_secret(message: &str) -> String {
    match message.rsplit_once(", expected ").filter(|_| message.starts_with("invalid type")) {
        Some((_, expected @ ("a string" | "a map"))) => {
            format!("invalid type, expected {expected}")
        }
        _ => message.to_owned(),
    }
}

fn check_comp_id(id: &str) -> Result<(), GatewayError> {
    let is_printable = id.bytes().all(|byte| matches!(byte, b' '..=b'~')) && id == id.trim();
    if is_printable && (1..=COMP_ID_BYTES_MAX).contains(&id.len()) {
        return Ok(());
    }
    let reason =
        format!("expected 1 to {COMP_ID_BYTES_MAX} ASCII characters, without outer spaces");
    Err(GatewayError::new(format!("comp_id {}", escape::quoted(id)), reason))
}
