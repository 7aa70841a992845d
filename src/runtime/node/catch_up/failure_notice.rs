//! Tells the members why this node has failed, so that `quorate restart` can say so on another host.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use super::connection::Connection;
use crate::node::process::FAILURE_PREFIX;
use crate::node::recovery::stored_members::stored_members;
use quorate_admin::peers::{self, Peer};
use quorate_base::types::{Generation, Nanos};
use quorate_control::catch_up::wire::{CatchUpMessage, CatchUpNodes};
use quorate_io::clock::SystemClock;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::catch_up::{CatchUpNet, TcpCatchUp};
use quorate_sdk::environment::tls::TlsCatchUp;
use quorate_sdk::security::certificates::Credentials;

const TIMEOUT_NS: u64 = Nanos::SECOND;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const REASON_CHARS_MAX: usize = 1500;

/// Sends `why` to each member that answers within a second. The node must not be running.
pub fn send(settings: &Settings, why: &str) {
    let Ok(Some(credentials)) = Credentials::configured(settings) else { return };
    let stored = stored_members(settings).unwrap_or_default();
    let mut members: Vec<_> = stored.iter().filter_map(Peer::parse).collect();
    if members.is_empty() {
        members = peers::configured(settings);
    }
    members.retain(|member| member.node != settings.node.id);
    peers::resolve(settings, &mut members);
    // The node's own port may be the reason for its failure.
    let any_port = SocketAddr::new(settings.bound(settings.own().catch_up).ip(), 0);
    let Ok(tcp) = TcpCatchUp::open(any_port) else { return };
    let mut net = TlsCatchUp::new(tcp, credentials);
    net.set_hosts(&Peer::hosts(&members));

    // The data may be unreadable, so this speaks as a node without any.
    let nodes = CatchUpNodes {
        group: settings.group.id,
        own: settings.node.id,
        generation: Generation::default(),
    };
    let text = FAILURE_PREFIX.chars().chain(why.chars().take(REASON_CHARS_MAX)).collect();
    let message = CatchUpMessage::Order { number: 0, text };
    let begin = SystemClock.now();
    let dial = |member: &Peer| {
        let stream = net.connect(member.node, member.catch_up).ok()?;
        let mut connection = Connection::dialled(begin, stream, member.node);
        connection.ask(begin, &message, member.node, &nodes);
        Some(connection)
    };
    let mut waiting: Vec<_> = members.iter().filter_map(dial).collect();
    while !waiting.is_empty() && SystemClock.now().since(begin) < TIMEOUT_NS {
        waiting.retain_mut(|connection| {
            let answers = connection.flush(begin).and_then(|()| connection.take(begin, &nodes));
            answers.is_ok_and(|answers| answers.is_empty())
        });
        sleep(POLL_INTERVAL);
    }
}
