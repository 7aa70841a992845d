//! The node's Prometheus metrics. `docs/reference/metrics.md` is generated from their help texts.

use std::time::SystemTime;

use jiff::Timestamp;
use serde_json::Value;

use super::bridge::Sample;
use super::exposition::{Page, seconds};
use super::names::Names;
use quorate_admin::protocol::edges::Edge;
use quorate_admin::sites::Site;
use quorate_admin::status::{Capacity, Clock, Identity, Role, Status, VoterStatus};
use quorate_admin::telemetry::subscribers::Measured;
use quorate_admin::upgrade::UpgradeState;
use quorate_base::frame::members::MemberRole;

use quorate_edge::api::views::ownership;
use quorate_journal::output::Margin;
use quorate_machine::service::fix_acceptor::Row;

/// The label of each reason for refusing a client, and its counter.
const REFUSALS: [(&str, &str); 9] = [
    ("back_pressure", "back_pressure"),
    ("no_quorum", "no_quorum_refusals"),
    ("no_space", "no_space_refusals"),
    ("sessions_full", "sessions_full_refusals"),
    ("unknown_session", "unknown_session_refusals"),
    ("too_long", "too_long_refusals"),
    ("gap", "gaps_refused"),
    ("stopping", "stopping_refusals"),
    ("local_read", "local_refusals"),
];

/// `http_until` is the expiry of `http.certificate`.
pub(super) fn render(
    sample: &Sample,
    http_refusals: &[(&str, u64)],
    http_until: Option<SystemTime>,
    has_names: bool,
) -> String {
    let names = if has_names { Names::Shown } else { Names::Aliased(&sample.identities) };
    let (mut page, status) = (Page::default(), &sample.status);
    node(&mut page, status);
    clock(&mut page, &status.clock);
    security(&mut page, status, http_until);
    consensus(&mut page, status);
    members(&mut page, sample);
    sites(&mut page, &status.sites);
    clients(&mut page, status);
    margins(&mut page, &sample.margins, names);
    capacities(&mut page, &status.capacities);
    service(&mut page, status);
    network(&mut page, status);
    storage(&mut page, status);
    page.metric(
        "backup_timestamp_seconds",
        "When the last backup of this node ended; 0 if none has.",
    )
    .value(sample.backup_at_s);
    locations(&mut page, sample);
    page.metric("http_refusals_total", "Refused HTTP requests and connections.")
        .by("reason", http_refusals.iter().copied());
    fix_sessions(&mut page, sample, names);
    page.into_text()
}

/// What is known of a node before its control thread has answered.
pub(super) fn render_unsampled(identity: &Identity, disk_stalled: bool) -> String {
    let mut page = Page::default();
    info(&mut page, identity, false);
    role(&mut page, Role::None, false);
    if disk_stalled {
        disk_state(&mut page, "stalled");
    }
    page.into_text()
}

/// The rows of a counter table.
fn rows<'a>(status: &'a Status, table: &str) -> &'a [Value] {
    status.counters.get(table).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn seconds_of_ms(ms: u64) -> f64 {
    ms as f64 / 1e3
}

fn info(page: &mut Page, identity: &Identity, ready: bool) {
    let node = identity.node.to_string();
    let labels = [
        ("group", identity.group.as_str()),
        ("group_name", identity.group_name.as_str()),
        ("node", node.as_str()),
        ("name", identity.name.as_str()),
        ("service", identity.service.as_str()),
        ("version", identity.version.as_str()),
    ];
    page.metric("info", "Always 1. The labels identify the node.").series(&labels, 1);
    page.metric("ready", "1 if /readyz succeeds.").flag(ready);
}

fn node(page: &mut Page, status: &Status) {
    let health = status.health.clone().unwrap_or_default();
    info(page, &status.identity, health.ready);
    page.metric("start_timestamp_seconds", "When the node started.")
        .value(seconds(status.counter("started")));
    page.metric("resident_memory_bytes", "Resident memory of the process.")
        .optional(status.memory_bytes);
    page.metric("core_cycle_age_seconds", "Time since the core thread's last duty cycle.")
        .optional(health.core_cycle_age_ms.map(seconds_of_ms));
    page.metric("apply_lag_seconds", "Time since the applied state was last known to be current.")
        .optional(health.apply_lag_ms.map(seconds_of_ms));
    let upgrade = status.upgrade.clone().unwrap_or_default();
    page.metric("feature_level", "The feature level that the log uses.")
        .value(upgrade.feature_level);
    page.metric("upgrade_pending", "1 while an upgrade is not finalized.")
        .flag(matches!(upgrade.state, UpgradeState::NotFinalized | UpgradeState::Finalizing));
    let events = rows(status, "events").iter();
    page.metric("events_total", "Events by code. A series appears with its first event.")
        .by("code", events.filter_map(|row| Some((row["code"].as_str()?, number(&row["count"])))));
}

fn clock(page: &mut Page, clock: &Clock) {
    let states = ["synchronised", "unsynchronised", "unknown"];
    page.metric("clock_state", "1 for the state of the wall clock, as the kernel reports it.")
        .by("state", states.map(|state| (state, u8::from(clock.sync.as_deref() == Some(state)))));
    let seconds_of_us = |us: u64| us as f64 / 1e6;
    page.metric("clock_max_error_seconds", "The kernel's bound on the error of the wall clock.")
        .optional(clock.max_error_us.map(seconds_of_us));
    page.metric("clock_estimated_error_seconds", "The estimated error of the wall clock.")
        .optional(clock.estimated_error_us.map(seconds_of_us));
}

fn security(page: &mut Page, status: &Status, http_until: Option<SystemTime>) {
    let node = status.keys.certificate_until.as_deref();
    let node = node.and_then(|text| text.parse::<Timestamp>().ok());
    let http = http_until.and_then(|until| Timestamp::try_from(until).ok());
    page.metric(
        "certificate_expiry_timestamp_seconds",
        "When the first certificate of a chain expires, including its root.",
    );
    for (certificate, until) in [("node", node), ("http", http)] {
        page.by("certificate", until.map(|until| (certificate, until.as_second())));
    }
    page.metric("encryption_info", "Always 1. The label is the encryption mode of datagrams.")
        .series(&[("mode", status.keys.encryption.as_str())], 1);
}

fn role(page: &mut Page, current: Role, quorum: bool) {
    let roles = [("leader", Role::Leader), ("follower", Role::Follower), ("none", Role::None)];
    page.metric("role", "1 for the node's current role.")
        .by("role", roles.map(|(name, role)| (name, u8::from(current == role))));
    page.metric("has_quorum", "1 if the node leads a quorum or hears a leader.").flag(quorum);
}

fn consensus(page: &mut Page, status: &Status) {
    role(page, status.role, status.quorum);
    page.metric("diverged", "1 if the node's log contradicts the cluster's.")
        .flag(status.standing == VoterStatus::Diverged);
    page.metric("split_brain", "1 if two generations have a leader.")
        .flag(status.histories.split_brain.is_some());
    page.metric(
        "rival_history",
        "1 if this history serves, and another has commands that no recovery has given up.",
    )
    .flag(status.histories.rival.is_some());
    page.metric("term", "The current term.").value(status.term);
    page.metric("elections_total", "New terms that the node has taken part in, won or not.")
        .value(status.elections.terms);
    page.metric("leader_changes_total", "Terms in which the node has seen a leader.")
        .value(status.elections.leaders);
    let at = &status.positions;
    page.metric("position_bytes", "Positions in the log.").by(
        "position",
        [
            ("first", status.retention.first),
            ("tail", at.tail),
            ("durable", at.durable),
            ("commit", at.commit),
            ("applied", at.applied),
        ],
    );
    page.metric("applied_sequence", "The number of the last applied entry.").value(status.sequence);
    let help = "Time from receiving a sampled entry to committing it, on the leader.";
    page.histogram("commit_duration_seconds", help, &status.latency.commit);
}

fn service(page: &mut Page, status: &Status) {
    page.metric(
        "skipped_entries_total",
        "Entries that the cluster has skipped because the service panicked.",
    )
    .value(status.skipped_entries);
    page.metric(
        "command_panic_info",
        "1 for the last command on which the service panicked, by entry and message.",
    );
    if let Some(last) = &status.last_panic {
        page.series(&[("entry", last.entry.as_str()), ("message", last.message.as_str())], 1_u64);
    }
    page.metric("apply_paused", "1 while applying is paused before an entry.")
        .value(u64::from(status.paused_before.is_some()));
    page.metric("query_panics_total", "Queries on which the service panicked.")
        .value(status.counter("query_panics"));
    page.metric("slow_requests_total", "Commands and queries that took 100 ms or more.")
        .value(status.slow_requests.count);
    page.metric("slow_request_seconds", "The last slow request's duration, by kind and request.");
    if let Some(last) = &status.slow_requests.last {
        let labels = [("kind", last.kind.as_str()), ("request", last.name.as_str())];
        page.series(&labels, seconds_of_ms(last.duration_ms));
    }
    page.metric("timers_pending", "Pending timers.").value(status.counter("timers_pending"));
    page.metric("timers_waiting_seconds", "How long due timers have waited for the event handler.")
        .value(seconds_of_ms(status.counter("timers_waiting_ms")));
    page.metric("timer_failures_total", "Timers that were rolled back.")
        .value(status.counter("timer_failures"));
    page.metric("service_events_waiting", "Unacknowledged service events.")
        .value(status.counter("events_waiting"));
    page.metric(
        "service_events_backlogged",
        "1 while sessions or timers wait for the event handler.",
    )
    .value(status.counter("events_backlogged"));
    page.metric("overloaded", "1 while the leader is offered more commands than it applies.")
        .value(status.counter("overloaded"));
    page.metric("calls_held", "Calls that wait for an operator after a recovery.")
        .value(status.counter("calls_held"));
    page.metric("names_suspended", "Session names that wait for an operator.")
        .value(status.session_names.suspended);
    page.metric("service_event_failures_total", "Failed attempts to handle a service event.")
        .value(status.counter("event_failures"));
    page.metric("calls_given_up_total", "Calls that were reported to the service as failed.")
        .value(status.counter("calls_given_up"));
    page.metric("call_results_rejected_total", "Outcomes of calls whose command was rejected.")
        .value(status.counter("results_rejected"));
}

fn members(page: &mut Page, sample: &Sample) {
    let status = &sample.status;
    let all = sample.members.members.iter().map(|located| &located.member);
    let all: Vec<_> = all.filter(|member| !member.is_removed()).collect();
    let voters =
        all.iter().filter(|member| member.role.as_deref() == Some(MemberRole::Voter.name()));
    page.metric("voters", "Voters in this node's member list.").value(voters.count());
    let mut by_member = |name: &'static str, help: &str, value: &dyn Fn(u16) -> Option<f64>| {
        page.metric(name, help);
        for member in &all {
            let Some(value) = value(member.node) else { continue };
            let id = member.node.to_string();
            page.series(&[("member", id.as_str()), ("name", member.name.as_str())], value);
        }
    };
    let followers = if status.role == Role::Leader { rows(status, "followers") } else { &[] };
    let follower =
        |node: u16, key: &str| followers.iter().find(|row| row["node"] == node)?[key].as_u64();
    by_member("member_reachable", "1 if the member answers this node.", &|node| {
        Some(u8::from(status.present.contains(&node)).into())
    });
    by_member("member_lag_bytes", "Log that the member lacks, on the leader.", &|node| {
        follower(node, "behind").map(|bytes| bytes as f64)
    });
    by_member("member_silence_seconds", "Time since this leader last heard the member.", &|node| {
        follower(node, "silent_ms").map(seconds_of_ms)
    });
    page.metric("member_standby", "1 if the member is in a standby site.");
    for member in &all {
        let (id, name) = (member.node.to_string(), member.site.as_deref().unwrap_or_default());
        let is_standby = |site: &Site| site.name == name && site.state == Site::STANDBY;
        let labels = [("member", id.as_str()), ("name", member.name.as_str()), ("site", name)];
        page.series(&labels, f64::from(u8::from(status.sites.iter().any(is_standby))));
    }
}

fn sites(page: &mut Page, sites: &[Site]) {
    let mut by_site = |name: &'static str, help: &str, value: fn(&Site) -> Option<f64>| {
        let series = sites.iter().filter_map(|site| Some((site.name.as_str(), value(site)?)));
        page.metric(name, help).by("site", series);
    };
    by_site("site_active", "1 if only this site votes; 0 for all during a switch.", |site| {
        Some((site.state == Site::ACTIVE).into())
    });
    by_site("site_ready", "1 if the cluster could switch to the site.", |site| {
        Some(site.ready.into())
    });
    by_site("site_lag_entries", "Entries that the site's most advanced member lacks.", |site| {
        site.lag_entries.map(|entries| entries as f64)
    });
    by_site("site_lag_seconds", "The age of the oldest entry that the site lacks.", |site| {
        site.lag_seconds
    });
}

fn clients(page: &mut Page, status: &Status) {
    page.metric("commands_total", "Commands applied.").value(status.counter("commands_applied"));
    page.metric("local_reads_total", "Local reads answered.")
        .value(status.counter("local_answers"));
    page.metric("refusals_total", "Refused client requests.")
        .by("reason", REFUSALS.map(|(reason, counter)| (reason, status.counter(counter))));
    page.metric("sessions", "Open sessions of the cluster.").value(status.counter("sessions"));
    let output = status.subscribers.clone().unwrap_or_default();
    page.metric("subscribers", "This node's subscribers.").value(output.connected);
    page.metric("subscribers_stalled", "Subscribers that do not read.").value(output.stalled);
    page.metric("subscriber_messages_total", "Messages sent to subscribers.")
        .value(output.messages);
}

fn margins(page: &mut Page, all: &[Measured], names: Names<'_>) {
    let mut by_subscriber = |name: &'static str, help: &str, value: fn(&Measured) -> f64| {
        page.metric(name, help);
        for measured @ Measured { label: (identity, stream), .. } in all {
            let identity = identity.map_or_else(|| "-".to_owned(), |name| names.identity(name));
            page.series(
                &[("identity", &identity), ("stream", &names.stream(*stream))],
                value(measured),
            );
        }
    };
    let help = "1 if the subscriber is connected; 0 if the node only remembers its position.";
    by_subscriber("subscriber_connected", help, |it| u8::from(it.is_connected).into());
    let help = "Stored messages before the subscriber's next one; negative once it has lost some.";
    by_subscriber("subscriber_margin_messages", help, |it| it.margin.messages as f64);
    let help = "The share of the output retention that is left until its next message is deleted.";
    by_subscriber("subscriber_margin_ratio", help, |it| {
        it.margin.left_permille as f64 / Margin::WHOLE as f64
    });
}

fn capacities(page: &mut Page, all: &[Capacity]) {
    let mut by_limit = |name: &'static str, help: &str, value: fn(&Capacity) -> Option<u64>| {
        let series = all.iter().filter_map(|it| Some((it.name.as_str(), value(it)?)));
        page.metric(name, help).by("limit", series);
    };
    by_limit("capacity_limit", "The limit in force.", |it| Some(it.limit));
    by_limit("capacity_room", "How far the limit can rise on this node.", |it| Some(it.room));
    by_limit("capacity_used", "How much of the limit is in use.", |it| it.used);
}

fn network(page: &mut Page, status: &Status) {
    let directions = |received: &str, sent: &str| {
        [("received", status.counter(received)), ("sent", status.counter(sent))]
    };
    page.metric("network_bytes_total", "Traffic at the data port.")
        .by("direction", directions("bytes_received", "bytes_sent"));
    page.metric("naks_total", "Requests for lost datagrams.")
        .by("direction", directions("naks_received", "naks_sent"));
    page.metric("repairs_sent_total", "Retransmissions of lost datagrams.")
        .value(status.counter("repairs_sent"));
    let refused = &status.keys.refused;
    let ports = [("data", &refused.data), ("control", &refused.control)];
    page.metric("unauthenticated_datagrams_total", "Datagrams that failed authentication.")
        .by("port", ports.map(|(port, counts)| (port, counts.values().map(number).sum::<u64>())));
}

fn disk_state(page: &mut Page, current: &str) {
    let levels = ["good", "low", "full", "stalled"];
    page.metric("disk_state", "1 for the disk's current state.")
        .by("state", levels.map(|state| (state, u8::from(current == state))));
}

fn storage(page: &mut Page, status: &Status) {
    let help = "Time to write and sync one batch of the log.";
    page.histogram("sync_duration_seconds", help, &status.latency.sync);
    page.metric("disk_free_bytes", "Free space of the data directory's file system.")
        .optional(status.disk.free_bytes);
    page.metric("disk_free_inodes", "Free inodes of that file system, if it has a fixed number.")
        .optional(status.disk.free_inodes);
    disk_state(page, &status.disk.state);
    page.metric("retention_failing", "1 while the oldest segment cannot be archived or deleted.")
        .value(u8::from(status.retention.failure.is_some()));
    let snapshot = &status.snapshot;
    page.metric("snapshots", "Snapshots on disk.").value(status.retention.snapshots.len());
    page.metric("snapshot_position_bytes", "The log position of the newest snapshot.")
        .optional(snapshot.newest.as_ref().map(|newest| newest.position));
    page.metric("snapshot_size_bytes", "The size of the newest snapshot.")
        .optional(snapshot.newest.as_ref().map(|newest| newest.bytes));
    page.metric("snapshot_backlog_bytes", "Log that the snapshot thread has yet to replay.")
        .value(snapshot.backlog_bytes);
    page.metric("snapshot_failing", "1 if the last snapshot failed.")
        .flag(snapshot.failure.is_some());
    page.metric("corrupt_files", "Corrupt files that are not repaired yet.")
        .value(status.scrub.flawed_files);
    page.metric("corruptions_total", "Corruptions found on disk.").value(status.scrub.found);
    page.metric("segment_repairs_total", "Corrupt segments repaired from other members.")
        .value(status.scrub.repaired);
    let history = status.output_history.clone().unwrap_or_default();
    page.metric("output_missing_messages", "Output messages within retention that the node lacks.")
        .value(history.missing);
    page.metric("output_lost_messages", "Missing output messages that no member has.")
        .value(history.lost);
    page.metric("output_filled_messages_total", "Missing output messages that were restored.")
        .value(history.filled);
}

fn fix_sessions(page: &mut Page, sample: &Sample, names: Names<'_>) {
    let all: Vec<_> =
        sample.fix_sessions.iter().map(|row| (names.identity(row.party), row)).collect();
    let mut by_party = |name: &'static str, help: &str, value: fn(&Row) -> u64| {
        page.metric(name, help)
            .by("identity", all.iter().map(|(party, row)| (party.as_str(), value(row))));
    };
    by_party("fix_session_logged_on", "1 if the counterparty has a connection.", |it| {
        it.is_logged_on.into()
    });
    by_party("fix_session_suspended", "1 while an operator has suspended the session.", |it| {
        it.suspension.is_some().into()
    });
    by_party("fix_session_next_inbound", "The next number from the counterparty.", |it| {
        it.next_inbound
    });
    by_party("fix_session_next_outbound", "The next number to the counterparty.", |it| {
        it.next_outbound
    });
    by_party("fix_session_backlog_messages", "Reports that are not known to have arrived.", |it| {
        it.backlog
    });
    let dialled: Vec<_> =
        sample.fix_unreconciled.iter().map(|it| (names.identity(it.0), it.1)).collect();
    page.metric(
        "fix_session_unreconciled",
        "1 while a dialled venue may have orders that were lost.",
    )
    .by(
        "identity",
        dialled.iter().map(|(party, is_marked)| (party.as_str(), u64::from(*is_marked))),
    );
}

fn locations(page: &mut Page, sample: &Sample) {
    let all: Vec<_> = sample.locations.iter().map(ownership).collect();
    let owned_by = |owner: &str| all.iter().filter(|location| location.who == owner).count();
    page.metric("locations", "Edge locations by owner.")
        .by("owner", ["edge", "group", "nobody"].map(|owner| (owner, owned_by(owner))));
    page.metric(
        "locations_without_code",
        "Locations whose recorded commit this node cannot check out.",
    )
    .value(sample.status.missing_code.len());
    page.metric("location_incidents", "The sum of all locations' incidents.")
        .value(all.iter().map(|location| u64::from(location.incidents)).sum::<u64>());
    let failing = sample.failing_modules.iter();
    page.metric(
        "location_modules_failing",
        "On the leader: the modules that keep failing, on either side.",
    )
    .by("location", failing.map(|(location, count)| (location.as_str(), u64::from(*count))));
    let mut by_location = |name, help, value: fn(&Edge) -> Option<u64>| {
        let series =
            sample.edges.iter().filter_map(|edge| Some((edge.location.as_str(), value(edge)?)));
        page.metric(name, help).by("location", series);
    };
    by_location(
        "edge_connected",
        "On the leader: 1 while the location's edge is connected.",
        |edge| Some(edge.connected.into()),
    );
    by_location(
        "edge_copy_lag_bytes",
        "On the leader: the committed log that a connected edge has not copied.",
        |edge| edge.copy_lag_bytes,
    );
    by_location(
        "edge_code_outdated",
        "On the leader: 1 while an edge reports missing code or a pending reload.",
        |edge| Some(edge.code.as_ref()?.problem.is_some().into()),
    );
}
