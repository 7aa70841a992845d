//! Validates a configuration: first the required keys, then the constraints between keys.

use core::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use super::addresses::{ADDRESS_FIELDS, endpoint};
use super::cpu_list;
use super::durability::FOLLOWER_LEVEL;
use super::enums::{Idle, RungName, Scheduling, TransportKind};
use super::error::{ConfigError, ConfigErrors, Rule};
use super::keys::{Default, KEYS, Key, find};
use super::layers::{ConfigBuilder, is_auto};
use super::settings::{
    AccessSettings, CatchUpSettings, EdgeSettings, GroupSettings, KeySettings, MemberSettings,
    NodeSettings, RetentionSettings, ScrubbingSettings, Settings, SnapshotSettings, SyncSettings,
    ThreadSettings, TimingSettings, TransportSettings, Values,
};
use super::value::Value;
use crate::names::Endpoint;
use quorate_base::disk::DiskSettings;
use quorate_base::limits::{COMMAND_PREFIX_BYTES, FRAME_ALIGNMENT, FRAME_HEADER_BYTES, NODES_MAX};
use quorate_base::link::Durability;
use quorate_base::types::{GroupId, Nanos, NodeId};
use quorate_io::net::faults::FaultSettings;
use quorate_journal::output::OutputRetention;
use quorate_journal::segment::retention::RetentionLimits;
use quorate_machine::service::built_in::book::BookLimits;

/// The longest path that fits in `sockaddr_un`.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Returns the settings, or every error.
pub(super) fn check(mut layers: ConfigBuilder) -> Result<Settings, ConfigErrors> {
    let (mut errors, readable) = layers.take_errors();
    if !readable {
        return Err(ConfigErrors(errors));
    }
    let members = layers.member_count();
    let names = names(members);
    for name in &names {
        missing(&layers, name, &mut errors);
    }
    if members == 0 {
        let origin = layers.origin("members");
        let rule = Rule::MemberCount { max: NODES_MAX };
        errors.push(ConfigError { origin, key: "members".into(), found: None, rule });
    }
    if !errors.is_empty() {
        errors.sort_by(|a, b| a.origin.cmp(&b.origin));
        return Err(ConfigErrors(errors));
    }
    let node = Reader(&layers).number("node.id");
    let own = (0..members).find(|&place| u64::from(Reader(&layers).member(place).id.0) == node);
    let Some(own) = own else {
        refuse(&layers, "node.id", Rule::Member { members }, &mut errors);
        return Err(ConfigErrors(errors));
    };
    let values = Reader(&layers).values(members, own);
    fit(&layers, &values, &mut errors);
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }
    let effective = |name: String| (name.clone(), layers.effective(&name));
    let effective = names.into_iter().map(effective).collect();
    Ok(Settings { values, effective, small_event_queue: None })
}

/// The names of all keys. Each `members.*` key appears once for every member.
fn names(members: usize) -> Vec<String> {
    let is_member = |key: &&Key| key.section() == "members";
    let mut names = Vec::new();
    names.extend(KEYS.iter().filter(|key| key.section() == "group").map(|key| key.name.into()));
    for place in 0..members {
        let own = |key: &Key| key.name.replacen('*', &place.to_string(), 1);
        names.extend(KEYS.iter().filter(is_member).map(own));
    }
    let rest = KEYS.iter().filter(|key| !["group", "members"].contains(&key.section()));
    names.extend(rest.map(|key| key.name.into()));
    names
}

fn missing(layers: &ConfigBuilder, name: &str, errors: &mut Vec<ConfigError>) {
    let key = find(name).expect("of the table");
    let wrong_already = errors.iter().any(|error| error.key == name);
    if key.default == Default::Required && layers.get(name).is_none() && !wrong_already {
        refuse(layers, name, Rule::Required { takes: key.takes }, errors);
    }
}

fn refuse(layers: &ConfigBuilder, name: &str, rule: Rule, errors: &mut Vec<ConfigError>) {
    let found = layers.get(name).map(|assigned| assigned.value.to_string());
    errors.push(ConfigError { origin: layers.origin(name), key: name.into(), found, rule });
}

/// Bytes of the frame of a command of `command_bytes`.
const fn frame_bytes(command_bytes: u64) -> u64 {
    ((FRAME_HEADER_BYTES + COMMAND_PREFIX_BYTES) as u64 + command_bytes)
        .next_multiple_of(FRAME_ALIGNMENT as u64)
}

/// Checks the constraints between keys.
fn fit(layers: &ConfigBuilder, values: &Values, errors: &mut Vec<ConfigError>) {
    let mut wrong = |name: &str, rule: Rule| refuse(layers, name, rule, errors);
    let group = &values.group;
    let command_bytes_max = group.command_bytes_max as u64;
    let window = 2 * frame_bytes(command_bytes_max);
    if group.window_bytes < window {
        wrong("group.window_bytes", Rule::Window { bytes: window, command_bytes_max });
    }
    let number = |key: &str| match Reader(layers).value(key) {
        Some(Value::Number(number)) => Some(number),
        _ => None,
    };
    let because = "capacity.command_bytes_max";
    if let Some(min) = number(because).map(|bytes| 2 * frame_bytes(bytes))
        && group.window_bytes < min
    {
        wrong("group.window_bytes", Rule::AtLeast { min, because });
    }
    for (key, rule) in super::capacity::rules(&number) {
        wrong(&key, rule);
    }
    if group.segment_bytes < 2 * group.window_bytes {
        let window_bytes = group.window_bytes;
        let rule = Rule::Segment { bytes: 2 * window_bytes, window_bytes };
        wrong("group.segment_bytes", rule);
    }
    let transport = &values.transport;
    if transport.kind == TransportKind::Multicast && transport.group.is_none() {
        wrong("transport.group", Rule::MulticastGroup);
    }
    if values.edge.listen.is_some() && values.keys.certificate.is_none() {
        wrong("keys.certificate", Rule::EdgeCertificate);
    }
    let (background, key) = (&values.threads.background_cpus, "threads.background.cpus");
    if background.is_empty() && layers.get(key).is_some() {
        wrong(key, Rule::CpuList);
    }
    if let Some(cpu) = values.threads.core_cpu.filter(|cpu| background.contains(cpu)) {
        wrong(key, Rule::CoreCpu { cpu });
    }
    let disk = &values.disk;
    if disk.low_bytes < disk.full_bytes {
        let rule = Rule::AtLeast { min: disk.full_bytes, because: "disk.full_bytes" };
        wrong("disk.low_bytes", rule);
    }
    let timing = &values.timing;
    let three = 3 * timing.heartbeat_ns;
    if timing.leader_timeout_ns < three {
        let min = three / Nanos::MILLISECOND;
        let rule = Rule::AtLeast { min, because: "timing.heartbeat_ms" };
        wrong("timing.leader_timeout_ms", rule);
    }
    let (shortest, longest) = timing.session_timeout_ns;
    if shortest < 2 * timing.leader_timeout_ns {
        let min = 2 * timing.leader_timeout_ns / Nanos::MILLISECOND;
        let rule = Rule::AtLeast { min, because: "timing.leader_timeout_ms" };
        wrong("timing.session_timeout_min_ms", rule);
    }
    if longest < shortest {
        let min = shortest / Nanos::MILLISECOND;
        let rule = Rule::AtLeast { min, because: "timing.session_timeout_min_ms" };
        wrong("timing.session_timeout_max_ms", rule);
    }
    if group.reply_bytes_total < group.session_reply_bytes {
        let min = group.session_reply_bytes as u64;
        let rule = Rule::AtLeast { min, because: "group.session_reply_bytes" };
        wrong("group.reply_bytes_total", rule);
    }
    if values.node.admin_socket.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
        wrong("node.admin_socket", Rule::SocketPath { bytes_max: SOCKET_PATH_BYTES_MAX });
    }
    if values.edge.listen.is_none() && layers.get("edge.listen").is_some() {
        let message = "expected an IP address and a port, such as \"0.0.0.0:7500\"".to_owned();
        wrong("edge.listen", Rule::Syntax { message });
    }
    if Reader(layers).ip("transport.interface").is_some_and(|ip| ip.is_unspecified()) {
        wrong("transport.interface", Rule::SpecificIp);
    }
    if let Err((name, rule)) = super::subscription::read(values, &|name| Reader(layers).value(name))
    {
        wrong(name, rule);
    }
    if let Err((name, rule)) = super::http::read(&|name| Reader(layers).value(name)) {
        wrong(name, rule);
    }
    if let Err((name, rule)) = super::identities::read(&|name| Reader(layers).value(name)) {
        wrong(name, rule);
    }
    if let Err((name, rule)) = super::systemd::read(&|name| Reader(layers).value(name)) {
        wrong(name, rule);
    }
    let rules = member_rules(values).into_iter().chain(address_rules(layers, values));
    for (name, rule) in rules.chain(super::drill::rules(layers, values)) {
        wrong(&name, rule);
    }
}

/// Checks the ids, names and roles of the members.
fn member_rules(values: &Values) -> Vec<(String, Rule)> {
    let mut wrong = Vec::new();
    let members = &values.members;
    for (place, member) in members.iter().enumerate() {
        let key = |field: &str| format!("members.{place}.{field}");
        if let Some(other) = members[..place].iter().position(|other| other.id >= member.id) {
            wrong.push((key("id"), Rule::MemberNumber { other }));
        }
        if let Some(other) = members[..place].iter().position(|other| other.name == member.name) {
            wrong.push((key("name"), Rule::MemberName { other }));
        }
    }
    wrong.extend(super::sites::read(members).err());
    if members.iter().all(|member| member.observer) {
        wrong.push(("members.0.observer".to_owned(), Rule::NobodyVotes));
    } else if members.iter().all(|member| member.observer || member.priority == 0) {
        wrong.push(("members.0.priority".to_owned(), Rule::NobodyLeads));
    }
    wrong
}

/// Addresses must be unique per protocol and of one family, with one DNS name per member.
fn address_rules(layers: &ConfigBuilder, values: &Values) -> Vec<(String, Rule)> {
    let reader = Reader(layers);
    let mut wrong = Vec::new();
    let (mut udp, mut tcp) = (Vec::new(), Vec::new());
    let mut ips: Vec<(String, SocketAddr)> = Vec::new();
    for (place, member) in values.members.iter().enumerate() {
        for field in ADDRESS_FIELDS {
            let key = format!("members.{place}.{field}");
            let taken: &mut Vec<(String, Endpoint)> =
                if field == "catch_up" { &mut tcp } else { &mut udp };
            let Some(at) = reader.endpoint(&key) else {
                taken.push((key, Endpoint::new(member.host.as_deref(), member.catch_up)));
                continue;
            };
            if let Some((other, _)) = taken.iter().find(|(_, other)| *other == at) {
                wrong.push((key.clone(), Rule::MemberAddress { other: other.clone() }));
            }
            match (at.host(), &member.host) {
                (None, _) => ips.push((key.clone(), at.address())),
                (Some(name), Some(host)) if name != host => {
                    wrong.push((key.clone(), Rule::OneHost { host: host.clone() }));
                }
                _ => {}
            }
            taken.push((key, at));
        }
    }
    ips.extend(values.transport.group.map(|group| ("transport.group".to_owned(), group)));
    for key in ["transport.interface", "node.bind"] {
        ips.extend(reader.ip(key).map(|ip| (key.to_owned(), SocketAddr::new(ip, 0))));
    }
    if let Some(((other, first), rest)) = ips.split_first() {
        for (key, _) in rest.iter().filter(|(_, address)| address.is_ipv4() != first.is_ipv4()) {
            wrong.push((key.clone(), Rule::Family { other: other.clone(), address: *first }));
        }
    }
    wrong
}

/// Reads values that have already been checked for presence and type.
struct Reader<'a>(&'a ConfigBuilder);

impl Reader<'_> {
    fn values(&self, members: usize, node: usize) -> Values {
        let members: Vec<_> = (0..members).map(|place| self.member(place)).collect();
        let transport = self.transport(members[node].data);
        Values {
            group: self.group(),
            node: self.node(),
            keys: KeySettings {
                file: self.path("keys.file"),
                certificate: self.path("keys.certificate"),
            },
            transport,
            threads: self.threads(),
            timing: TimingSettings {
                heartbeat_ns: self.number("timing.heartbeat_ms") * Nanos::MILLISECOND,
                leader_timeout_ns: self.number("timing.leader_timeout_ms") * Nanos::MILLISECOND,
                session_timeout_ns: (
                    self.number("timing.session_timeout_min_ms") * Nanos::MILLISECOND,
                    self.number("timing.session_timeout_max_ms") * Nanos::MILLISECOND,
                ),
            },
            sync: SyncSettings {
                group_delay_ns: self.number("sync.group_delay_us") * Nanos::MICROSECOND,
                batch_bytes_max: self.number("sync.batch_bytes_max"),
            },
            catch_up: CatchUpSettings {
                bytes_per_second: self.number("catch_up.bytes_per_second"),
            },
            edge: EdgeSettings {
                listen: match self.value("edge.listen") {
                    Some(Value::Text(text)) => super::value::listen_address(&text),
                    _ => None,
                },
                drivers: self.path("edge.drivers"),
                guard_key: self.path("edge.guard_key"),
            },
            snapshot: SnapshotSettings {
                interval_bytes: self.number("snapshot.interval_bytes"),
                kept: self.number("snapshot.kept") as usize,
                history_bytes: self.number("snapshot.history_bytes"),
                bytes_per_second: self.number("snapshot.bytes_per_second"),
                backlog_bytes: self.number("snapshot.backlog_bytes"),
            },
            retention: RetentionSettings {
                limits: RetentionLimits {
                    size_bytes: self.number("retention.size_bytes"),
                    age_ns: self.number("retention.age_s") * Nanos::SECOND,
                    member_bytes: self.number("retention.member_bytes"),
                },
                archive: self.path("retention.archive_dir"),
            },
            output_retention: OutputRetention::new(
                self.number("output.retention_bytes"),
                self.number("output.retention_age_s") * Nanos::SECOND,
            ),
            disk: DiskSettings {
                low_bytes: self.number("disk.low_bytes"),
                full_bytes: self.number("disk.full_bytes"),
                stall_ns: self.number("disk.stall_ms") * Nanos::MILLISECOND,
            },
            scrub: ScrubbingSettings {
                interval_ns: self.number("scrub.interval_s") * Nanos::SECOND,
                bytes_per_second: self.number("scrub.bytes_per_second"),
            },
            access: AccessSettings {
                view: self.list("access.view"),
                operate: self.list("access.operate"),
                all: self.list("access.unsafe"),
            },
            faults: self.faults(),
            members,
        }
    }

    fn group(&self) -> GroupSettings {
        let level = |name: &str| self.word(name, RungName::from_name).into();
        GroupSettings {
            id: GroupId(self.identity("group.id")),
            name: self.text("group.name"),
            drill: self.path("group.drill"),
            service: super::service::built_in(&self.text("group.service")),
            book: BookLimits {
                orders_max: self.number("group.book.orders_max") as usize,
                levels_max: self.number("group.book.levels_max") as usize,
                changes_max: self.number("group.book.changes_max") as usize,
                ..BookLimits::default()
            },
            segment_bytes: self.number("group.segment_bytes"),
            window_bytes: self.number("group.window_bytes"),
            command_bytes_max: self.number("group.command_bytes_max") as usize,
            durability: Durability {
                leader: level("group.durability.leader"),
                follower: level(if self.value(FOLLOWER_LEVEL).is_some() {
                    FOLLOWER_LEVEL
                } else {
                    "group.durability.leader"
                }),
            },
            state_hash_interval: self.number("group.state_hash_interval"),
            sessions_max: self.number("group.sessions_max") as usize,
            session_in_flight_max: self.number("group.session_in_flight_max") as usize,
            reply_bytes_total: self.number("group.reply_bytes_total") as usize,
            session_reply_bytes: self.number("group.session_reply_bytes") as usize,
        }
    }

    fn member(&self, place: usize) -> MemberSettings {
        let key = |field: &str| format!("members.{place}.{field}");
        let id = match self.value(&key("id")) {
            Some(Value::Number(id)) => id,
            _ => place as u64,
        };
        let name = match self.value(&key("name")) {
            Some(Value::Text(name)) => name,
            _ => format!("node-{id}"),
        };
        let endpoints = ADDRESS_FIELDS.map(|field| self.endpoint(&key(field)));
        let host = endpoints.iter().flatten().find_map(Endpoint::host).map(str::to_owned);
        let [data, control, catch_up] = endpoints.map(|at| Some(at?.address()));
        let control = control.expect("required");
        MemberSettings {
            id: NodeId(id as u16),
            name,
            host,
            data: data.expect("required"),
            control,
            catch_up: catch_up.unwrap_or(control),
            priority: self.number(&key("priority")) as u8,
            observer: self.flag(&key("observer")),
            site: match self.value(&key("site")) {
                Some(Value::Text(site)) => Some(site),
                _ => None,
            },
        }
    }

    fn node(&self) -> NodeSettings {
        let data_dir = self.path("node.data_dir").expect("required");
        NodeSettings {
            id: NodeId(self.number("node.id") as u16),
            hot_dir: self.path("node.hot_dir").filter(|path| !is_auto(path)),
            bind: self.ip("node.bind"),
            admin_socket: self
                .path("node.admin_socket")
                .unwrap_or_else(|| data_dir.join("admin.sock")),
            pack_runs: self.flag("node.pack_runs"),
            key_lifetime_ns: self.number("timing.idempotency_key_s") * Nanos::SECOND,
            skip_panics: self.flag("node.skip_panics"),
            bootstrap: self.flag("node.bootstrap"),
            auto_finalize: self.flag("node.auto_finalize"),
            stages_every: self.number("node.stages_every"),
            data_dir,
        }
    }

    fn transport(&self, own: SocketAddr) -> TransportSettings {
        let bound = self.ip("node.bind").filter(|ip| !ip.is_unspecified());
        let interface = self.ip("transport.interface").or(bound).unwrap_or(own.ip());
        TransportSettings {
            kind: self.word("transport.kind", TransportKind::from_name),
            group: self.address("transport.group"),
            source_specific: self.flag("transport.source_specific"),
            interface,
            ttl: self.number("transport.ttl") as u8,
            datagram_bytes: self.number("transport.datagram_bytes") as usize,
            socket_buffer_bytes: self.number("transport.socket_buffer_bytes") as usize,
            client_pool_bytes: self.number("transport.client_pool_bytes") as usize,
            gso: self.flag("transport.gso"),
            shared_memory: self.flag("transport.shared_memory"),
        }
    }

    fn faults(&self) -> Option<FaultSettings> {
        let faults = FaultSettings {
            loss: self.probability("faults.loss"),
            duplicate: self.probability("faults.duplicate"),
            corrupt: self.probability("faults.corrupt"),
            delay_ms: self.number("faults.delay_ms"),
            reorder_ms: self.number("faults.reorder_ms"),
            seed: self.number("faults.seed"),
        };
        let none = FaultSettings { seed: faults.seed, ..FaultSettings::default() };
        (faults != none).then_some(faults)
    }

    fn threads(&self) -> ThreadSettings {
        let cpu = |name: &str| match self.value(name) {
            Some(Value::Cpu(cpu)) => cpu,
            _ => None,
        };
        ThreadSettings {
            core_cpu: cpu("threads.core.cpu"),
            control_cpu: cpu("threads.control.cpu"),
            sync_cpu: cpu("threads.sync.cpu"),
            idle: self.word("threads.idle", Idle::from_name),
            lock_memory: self.flag("threads.lock_memory"),
            busy_poll_us: self.number("threads.busy_poll_us") as u32,
            own_cycles: self.flag("threads.own_cycles"),
            scheduling: self.word("threads.scheduling", Scheduling::from_name),
            dedicated: self.text("threads.placement") == "dedicated",
            background_cpus: match self.value("threads.background.cpus") {
                Some(Value::Text(list)) => cpu_list::parse(&list).unwrap_or_default(),
                _ => Vec::new(),
            },
        }
    }

    fn value(&self, name: &str) -> Option<Value> {
        self.0.effective(name).map(|assigned| assigned.value)
    }

    fn number(&self, name: &str) -> u64 {
        match self.value(name) {
            Some(Value::Number(number)) => number,
            other => unreachable!("{name} is a number with a value, not {other:?}"),
        }
    }

    fn identity(&self, name: &str) -> u64 {
        match self.value(name) {
            Some(Value::Identity(number)) => number,
            other => unreachable!("{name} is an identity with a value, not {other:?}"),
        }
    }

    fn flag(&self, name: &str) -> bool {
        match self.value(name) {
            Some(Value::Flag(flag)) => flag,
            other => unreachable!("{name} is a flag with a value, not {other:?}"),
        }
    }

    fn probability(&self, name: &str) -> f64 {
        match self.value(name) {
            Some(Value::Probability(share)) => share,
            other => unreachable!("{name} is a share with a value, not {other:?}"),
        }
    }

    fn text(&self, name: &str) -> String {
        match self.value(name) {
            Some(Value::Text(text)) => text,
            other => unreachable!("{name} is a text with a value, not {other:?}"),
        }
    }

    fn word<T>(&self, name: &str, from_name: impl Fn(&str) -> Option<T>) -> T {
        from_name(&self.text(name)).expect("the words of a key are those of its type")
    }

    /// Splits a comma-separated value; empty if the key is not set.
    fn list(&self, name: &str) -> Vec<String> {
        let Some(Value::Text(text)) = self.value(name) else { return Vec::new() };
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(ToOwned::to_owned).collect()
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        match self.value(name) {
            Some(Value::Path(path)) => Some(path),
            _ => None,
        }
    }

    fn ip(&self, name: &str) -> Option<IpAddr> {
        match self.value(name) {
            Some(Value::Interface(ip)) => ip,
            _ => None,
        }
    }

    fn endpoint(&self, name: &str) -> Option<Endpoint> {
        endpoint(&self.value(name)?)
    }

    fn address(&self, name: &str) -> Option<SocketAddr> {
        match self.value(name) {
            Some(Value::Address(address)) => Some(address),
            _ => None,
        }
    }
}
