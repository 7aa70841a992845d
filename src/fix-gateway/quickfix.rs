//! Converts a QuickFIX settings file into a gateway file.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use quorate_base::text::escape::quoted;

/// Keys that start like these configure stores, logs and sockets, which need no counterpart.
const IRRELEVANT: [&str; 14] = [
    "FileStore",
    "FileLog",
    "FileInclude",
    "ScreenLog",
    "SLF4J",
    "Jdbc",
    "MySQL",
    "PostgreSQL",
    "Odbc",
    "SQLStore",
    "SocketNodelay",
    "SocketTcpNoDelay",
    "SocketReuse",
    "Description",
];

/// A key that contains one of these protects the connection, so it must not be left out.
const SECURITY_WORDS: [&str; 20] = [
    "ssl",
    "servername",
    "tls",
    "cert",
    "socketca",
    "keystore",
    "keymanager",
    "privatekey",
    "trust",
    "cipher",
    "crypt",
    "secur",
    "crl",
    "auth",
    "proxy",
    "usesni",
    "snihost",
    "enabledprotocols",
    "endpointidentification",
    "allowedremote",
];

/// Why a settings file cannot be converted. None of these quotes a line, which may hold a password.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConversionError {
    #[error("line {0}: expected [DEFAULT], [SESSION], or KEY=VALUE after one of them")]
    Syntax(usize),
    #[error("the file has no [SESSION]")]
    NoSession,
    #[error(
        "the session at line {line} has the security setting {key}, which cannot be converted; \
         remove it, add SocketUseSSL=Y for TLS, and set its counterpart in the gateway file"
    )]
    Security { line: usize, key: String },
    #[error("the session at line {line} lacks {key}")]
    Missing { line: usize, key: String },
    #[error("the session at line {line} has {key}={}; expected {expected}", quoted(.value))]
    Value { line: usize, key: &'static str, value: String, expected: &'static str },
}

pub(super) struct Conversion {
    pub(super) file: String,
    /// What the user must still do, and the settings that were left out.
    pub(super) notes: BTreeSet<String>,
}

/// The keys of one `[SESSION]` with its defaults. Each is removed when it is converted.
struct Session {
    line: usize,
    keys: BTreeMap<String, String>,
}

pub(super) fn convert(text: &str) -> Result<Conversion, ConversionError> {
    let mut sessions = parse(text)?;
    // Only a dialled counterparty can have a `SenderCompID` of its own.
    let first = sessions.iter().find(|it| !it.is_initiator()).or(sessions.first());
    let comp_id = first.ok_or(ConversionError::NoSession)?.keys.get("SenderCompID").cloned();
    let (comp_id, mut notes) = (comp_id.unwrap_or_default(), BTreeSet::new());
    let (mut names, mut shared_dictionary, mut tables) = (BTreeSet::new(), None, Vec::new());
    let mut certificate = None;
    for session in &mut sessions {
        let mut party = session.convert(&comp_id, &mut names, &mut notes)?;
        // All acceptors share the gateway's port.
        if let Some(at) = party.iter().position(|(key, _)| *key == "certificate") {
            certificate.get_or_insert(party.remove(at).1);
        }
        if let Some((_, own)) = party.iter().find(|(key, _)| *key == "dictionary")
            && *shared_dictionary.get_or_insert_with(|| own.clone()) == *own
        {
            party.retain(|(key, _)| *key != "dictionary");
        }
        let lines = party.iter().map(|(key, value)| format!("{key} = {value}\n"));
        tables.push(format!("\n[[counterparty]]\n{}", lines.collect::<String>()));
        session.keys.retain(|key, _| !IRRELEVANT.iter().any(|it| key.starts_with(it)));
        for (key, value) in &session.keys {
            let is_off =
                matches!(value.as_str(), "" | "N" | "n") || key == "EncryptMethod" && value == "0";
            if !is_off && SECURITY_WORDS.iter().any(|word| key.to_lowercase().contains(word)) {
                return Err(ConversionError::Security { line: session.line, key: key.clone() });
            }
            notes.insert(format!("{key} has no counterpart, and is left out"));
        }
    }
    notes.insert(
        "write client.toml with `config client`, and each credential with `identity issue`".into(),
    );
    let (comp_id, dictionary) = (Value::from(comp_id), shared_dictionary.unwrap_or("".into()));
    let head =
        format!("client = \"client.toml\"\ncomp_id = {comp_id}\ndictionary = {dictionary}\n");
    let certificate = certificate.map(|it| format!("certificate = {it}\n")).unwrap_or_default();
    Ok(Conversion { file: head + &certificate + &tables.concat(), notes })
}

fn parse(text: &str) -> Result<Vec<Session>, ConversionError> {
    let (mut defaults, mut sessions) = (BTreeMap::new(), Vec::<Session>::new());
    let mut is_default = None;
    for (line, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        // Only a heading can have a comment, because a password may contain these characters.
        let heading = text.split(['#', ';']).next().unwrap_or(text).trim_end();
        if heading.eq_ignore_ascii_case("[DEFAULT]") {
            is_default = Some(true);
        } else if heading.eq_ignore_ascii_case("[SESSION]") {
            is_default = Some(false);
            sessions.push(Session { line, keys: BTreeMap::new() });
        } else if !text.is_empty() && !text.starts_with(['#', ';']) {
            let keys = match is_default {
                Some(true) => Some(&mut defaults),
                _ => sessions.last_mut().map(|session| &mut session.keys),
            };
            let is_key =
                |key: &str| key.trim().bytes().all(|it| it.is_ascii_alphanumeric() || it == b'.');
            let pair = text.split_once('=').filter(|(key, _)| is_key(key));
            let (keys, (key, value)) = keys.zip(pair).ok_or(ConversionError::Syntax(line))?;
            keys.insert(key.trim().to_owned(), value.trim().to_owned());
        }
    }
    for session in &mut sessions {
        let own = core::mem::replace(&mut session.keys, defaults.clone());
        session.keys.extend(own);
    }
    Ok(sessions)
}

type Keys = Vec<(&'static str, Value)>;

impl Session {
    fn is_initiator(&self) -> bool {
        self.keys.get("ConnectionType").is_some_and(|it| it == "initiator")
    }

    fn take(&mut self, key: &str) -> Option<String> {
        self.keys.remove(key).filter(|value| !value.is_empty())
    }

    fn require(&mut self, key: &str) -> Result<String, ConversionError> {
        self.take(key).ok_or_else(|| ConversionError::Missing { line: self.line, key: key.into() })
    }

    /// Whether any of these Boolean keys has this value. It takes all of them.
    fn any_is(&mut self, keys: &[&'static str], wanted: bool) -> Result<bool, ConversionError> {
        let mut is_found = false;
        for &key in keys {
            is_found |= match self.take(key).as_deref() {
                None => false,
                Some("Y" | "y") => wanted,
                Some("N" | "n") => !wanted,
                Some(other) => return Err(self.wrong(key, other.into(), "Y or N")),
            };
        }
        Ok(is_found)
    }

    /// QuickFIX/Go takes a unit.
    fn seconds(&self, key: &'static str, text: &str) -> Result<u32, ConversionError> {
        text.trim()
            .trim_end_matches('s')
            .parse()
            .map_err(|_| self.wrong(key, text.into(), "seconds"))
    }

    fn wrong(&self, key: &'static str, value: String, expected: &'static str) -> ConversionError {
        ConversionError::Value { line: self.line, key, value, expected }
    }

    fn convert(
        &mut self,
        comp_id: &str,
        names: &mut BTreeSet<String>,
        notes: &mut BTreeSet<String>,
    ) -> Result<Keys, ConversionError> {
        let (is_initiator, role) = (self.is_initiator(), self.require("ConnectionType")?);
        if !is_initiator && role != "acceptor" {
            return Err(self.wrong("ConnectionType", role, "initiator or acceptor"));
        }
        let (sender, target) = (self.require("SenderCompID")?, self.require("TargetCompID")?);
        if !is_initiator && sender != comp_id {
            let expected = "that of the first acceptor, because a gateway accepts under one CompID";
            return Err(self.wrong("SenderCompID", sender, expected));
        }
        if target == "*" {
            return Err(self.wrong("TargetCompID", target, "one counterparty's CompID"));
        }
        let is_repeated = names.contains(&target);
        let name = if is_repeated { format!("{target}-{}", self.line) } else { target.clone() };
        if is_repeated && !is_initiator {
            return Err(self.wrong("TargetCompID", target, "one that no earlier session has"));
        }
        names.insert(name.clone());
        let identity = name.to_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let mut keys: Keys =
            vec![("comp_id", name.into()), ("credential", format!("{identity}.credential").into())];
        keys.extend((sender != comp_id).then(|| ("sender_comp_id", sender.into())));
        keys.extend(is_repeated.then(|| ("target_comp_id", target.into())));
        self.dictionaries(&mut keys, notes)?;
        self.schedule(&mut keys, notes)?;
        if self.any_is(&["ResetOnLogon", "ResetOnLogout", "ResetOnDisconnect"], true)? {
            keys.push(("reset_on_logon", true.into()));
        }
        if is_initiator {
            self.initiator(&mut keys)?;
        } else {
            self.acceptor(&mut keys, notes);
        }
        self.tls(is_initiator.then_some(&identity), &mut keys, notes)?;
        Ok(keys)
    }

    /// `dialled` is the identity of an initiator's counterparty.
    fn tls(
        &mut self,
        dialled: Option<&str>,
        keys: &mut Keys,
        notes: &mut BTreeSet<String>,
    ) -> Result<(), ConversionError> {
        let is_asked = self.any_is(&["SocketUseSSL"], true)?;
        // QuickFIX/Go uses TLS as soon as it has a key and a certificate.
        let files = ["SocketCertificateFile", "SocketPrivateKeyFile"].map(|key| self.take(key));
        let has_own = files.iter().any(Option::is_some);
        if !is_asked && !has_own {
            notes.insert(
                "a session without TLS needs `plaintext = true`, unless its address is on loopback"
                    .to_owned(),
            );
            return Ok(());
        }
        if has_own || dialled.is_none() {
            let file = format!("{}-tls.pem", dialled.unwrap_or("gateway"));
            notes.insert(format!("put your certificate and its private key together into {file}"));
            keys.push((dialled.map_or("certificate", |_| "own_certificate"), file.into()));
        }
        if dialled.is_some() {
            keys.push(("tls", true.into()));
            for (theirs, ours) in
                [("SocketCAFile", "server_authority"), ("SocketServerName", "server_name")]
            {
                keys.extend(self.take(theirs).map(|value| (ours, value.into())));
            }
        }
        Ok(())
    }

    fn dictionaries(
        &mut self,
        keys: &mut Keys,
        notes: &mut BTreeSet<String>,
    ) -> Result<(), ConversionError> {
        let begin = self.require("BeginString")?;
        let version = match begin.as_str() {
            "FIX.4.2" | "FIX.4.4" => begin.as_str(),
            "FIXT.1.1" => match self.require("DefaultApplVerID")?.as_str() {
                "7" | "FIX.5.0" => "FIX.5.0",
                "8" | "FIX.5.0SP1" => "FIX.5.0SP1",
                "9" | "FIX.5.0SP2" => "FIX.5.0SP2",
                other => {
                    return Err(self.wrong("DefaultApplVerID", other.into(), "FIX 5.0 or later"));
                }
            },
            _ => return Err(self.wrong("BeginString", begin, "FIX.4.2, FIX.4.4 or FIXT.1.1")),
        };
        keys.push(("version", version.into()));
        let mut file = |found: Option<String>, version: &str| {
            Value::from(found.unwrap_or_else(|| {
                let name = format!("{}.xml", version.replace('.', ""));
                notes.insert(format!("put QuickFIX's dictionary {name} beside the gateway file"));
                name
            }))
        };
        let found = self.take("AppDataDictionary").or(self.take("DataDictionary"));
        keys.push(("dictionary", file(found, version)));
        if begin == "FIXT.1.1" {
            keys.push(("transport_dictionary", file(self.take("TransportDataDictionary"), &begin)));
        }
        if self.any_is(&["UseDataDictionary", "ValidateIncomingMessage"], false)? {
            keys.push(("validate", false.into()));
        }
        let checks = [
            "ValidateUserDefinedFields",
            "ValidateFieldsOutOfOrder",
            "ValidateFieldsHaveValues",
            "ValidateUnorderedGroupFields",
        ];
        if self.any_is(&checks, false)? | self.any_is(&["AllowUnknownMsgFields"], true)? {
            keys.push(("lenient", true.into()));
        }
        Ok(())
    }

    /// QuickFIX starts each period with the number 1.
    fn schedule(
        &mut self,
        keys: &mut Keys,
        notes: &mut BTreeSet<String>,
    ) -> Result<(), ConversionError> {
        let (mut zone, weekdays) = (self.take("TimeZone"), self.take("Weekdays"));
        let days = [self.take("StartDay"), self.take("EndDay")];
        if self.any_is(&["UseLocalTime"], true)? {
            notes.insert("UseLocalTime is left out; set time_zone, whose default is UTC".into());
        }
        // QuickFIX/Go runs a session without times around the clock.
        let has_times = ["StartTime", "EndTime"].iter().any(|key| self.keys.contains_key(*key));
        if self.any_is(&["NonStopSession"], true)? || !has_times {
            self.keys.retain(|key, _| key != "StartTime" && key != "EndTime");
            return Ok(());
        }
        let mut times = Vec::new();
        for key in ["StartTime", "EndTime"] {
            // QuickFIX/J takes a zone after the time.
            let text = self.require(key)?;
            let (time, own_zone) = text.split_once(' ').unwrap_or((&text, ""));
            if !own_zone.is_empty() && zone.get_or_insert_with(|| own_zone.into()) != own_zone {
                return Err(self.wrong(key, text, "the same time zone as in the other keys"));
            }
            times.push(time.to_owned());
        }
        let (start, end) = (&times[0], &times[1]);
        keys.extend(zone.map(|zone| ("time_zone", zone.into())));
        let (open, reset) = match (days, weekdays) {
            ([Some(first), Some(last)], _) => {
                let (first, last) = (weekday(&first), weekday(&last));
                let open = (first != last || start != end)
                    .then(|| format!("{first} {start}-{last} {end}"));
                (open, ("weekly_reset", format!("{last} {end}").into()))
            }
            ([None, None], Some(list)) => {
                let list = list.split(',').map(weekday).collect::<Vec<_>>().join(",");
                (Some(format!("{list} {start}-{end}")), ("daily_reset", end.as_str().into()))
            }
            ([None, None], None) => (
                (start != end).then(|| format!("{start}-{end}")),
                ("daily_reset", end.as_str().into()),
            ),
            ([first, _], _) => {
                let key = if first.is_some() { "EndDay" } else { "StartDay" };
                return Err(ConversionError::Missing { line: self.line, key: key.into() });
            }
        };
        keys.extend(open.map(|period| ("open", vec![period].into())));
        keys.push(reset);
        Ok(())
    }

    fn acceptor(&mut self, keys: &mut Keys, notes: &mut BTreeSet<String>) {
        // The counterparty chooses these.
        self.keys.retain(|key, _| key != "HeartBtInt" && key != "ReconnectInterval");
        let host = self.take("SocketAcceptAddress").or(self.take("SocketAcceptHost"));
        if let Some(port) = self.take("SocketAcceptPort") {
            let host = host.as_deref().unwrap_or("0.0.0.0");
            notes.insert(format!("start the gateway with --listen {host}:{port}"));
        }
        if let Some(password) = self.take("Password") {
            keys.push(("password", password.into()));
        } else {
            let note = "a Logon needs a password; set password or no_password for each counterparty \
                        that connects, or give it the soup_password of its credential";
            notes.insert(note.into());
        }
    }

    fn initiator(&mut self, keys: &mut Keys) -> Result<(), ConversionError> {
        let suffixes = || core::iter::once(String::new()).chain((1..100).map(|it| it.to_string()));
        let mut addresses = Vec::new();
        for suffix in suffixes() {
            let key = format!("SocketConnectHost{suffix}");
            if suffix.is_empty() || self.keys.contains_key(&key) {
                let host = self.require(&key)?;
                let host = if host.contains(':') { format!("[{host}]") } else { host };
                let port = self.require(&format!("SocketConnectPort{suffix}"))?;
                addresses.push(format!("{host}:{port}"));
            }
        }
        keys.push(("connect", addresses.into()));
        if let Some(text) = self.take("HeartBtInt") {
            keys.push(("heartbeat_s", self.seconds("HeartBtInt", &text)?.into()));
        }
        if let Some(text) = self.take("ReconnectInterval") {
            // QuickFIX/J takes a list of intervals, each of which may follow a count, as in `3x5;60`.
            let all = text
                .split(';')
                .map(|it| self.seconds("ReconnectInterval", it.rsplit('x').next().unwrap_or(it)));
            let mut all = all.collect::<Result<BTreeSet<_>, _>>()?;
            keys.extend(all.pop_first().map(|it| ("reconnect_min_s", it.into())));
            keys.extend(all.pop_last().map(|it| ("reconnect_max_s", it.into())));
        }
        let chunk = self.take("ResendRequestChunkSize").or(self.take("MaxMessagesInResendRequest"));
        if let Some(text) = chunk.filter(|it| it != "0") {
            let count = text
                .parse::<u32>()
                .map_err(|_| self.wrong("ResendRequestChunkSize", text, "a number"))?;
            keys.push(("resend_request_max", count.into()));
        }
        let mut logon = Table::new();
        for suffix in suffixes() {
            if let Some(field) = self.take(&format!("LogonTag{suffix}")) {
                let key = format!("a tag and = in LogonTag{suffix}");
                let missing = ConversionError::Missing { line: self.line, key };
                let (tag, value) = field.split_once('=').ok_or(missing)?;
                logon.insert(tag.into(), value.into());
            }
        }
        for (theirs, tag, ours) in
            [("Username", "553", "username"), ("Password", "554", "password")]
        {
            keys.extend(
                logon.remove(tag).or(self.take(theirs).map(Value::from)).map(|it| (ours, it)),
            );
        }
        // The gateway adds the length of `RawData`.
        logon.remove("95");
        let routing = [
            ("SenderSubID", "50"),
            ("TargetSubID", "57"),
            ("SenderLocationID", "142"),
            ("TargetLocationID", "143"),
        ];
        let header =
            routing.iter().filter_map(|&(key, tag)| Some((tag.into(), self.take(key)?.into())));
        for (key, table) in [("logon_fields", logon), ("header_fields", header.collect::<Table>())]
        {
            keys.extend((!table.is_empty()).then(|| (key, table.into())));
        }
        if self.any_is(&["EnableNextExpectedMsgSeqNum"], true)? {
            keys.push(("send_next_expected", true.into()));
        }
        Ok(())
    }
}

/// QuickFIX takes any abbreviation of two letters or more.
fn weekday(text: &str) -> String {
    let names = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
    let start = text.trim().get(..2).unwrap_or_default();
    names.into_iter().find(|name| name[..2].eq_ignore_ascii_case(start)).unwrap_or(text).to_owned()
}
