//! Asks a running member what its history and a stopped node's hold since they forked.

use std::cmp::Reverse;
use std::thread;
use std::time::{Duration, Instant};

use zerocopy::IntoBytes;

use super::force_new_cluster::StoppedNode;
use crate::erased::AnyEnvironment;
use crate::node::control::Bell;
use crate::node::control::cluster::address_book::reachable;
use crate::node::control::security::keys::KeyHandler;
use crate::node::start::own_address;
use crate::node::{NodeError, NodeOptions};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::history::meetings::Comparison;
use quorate_control::history::statement::Statement;
use quorate_control::message::PreVoteReply;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::{ControlNetwork, Host};

const TIMEOUT: Duration = Duration::from_secs(2);
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// Compares with the newest log of each other generation among the answers.
pub(super) fn compare_all(
    settings: &Settings,
    stopped: &StoppedNode,
    said: &[(NodeId, PreVoteReply)],
) -> Result<Vec<Comparison>, NodeError> {
    let own = stopped.opened.recovered.last.generation;
    let mut logs: Vec<_> = said.iter().map(|(node, it)| (*node, it.recency)).collect();
    logs.retain(|(_, log)| log.last.generation != own && log.last.generation.counter > 0);
    logs.sort_by_key(|(_, log)| Reverse(*log));
    logs.dedup_by_key(|(_, log)| log.last.generation);
    logs.iter().filter_map(|(node, _)| compare(settings, stopped, *node).transpose()).collect()
}

/// `None` if either log lacks the history facts, or `member` is not listed or does not answer.
pub(super) fn compare(
    settings: &Settings,
    stopped: &StoppedNode,
    member: NodeId,
) -> Result<Option<Comparison>, NodeError> {
    let Some(own) = stopped.history.summary() else { return Ok(None) };
    let settings = &own_address::resolve(settings, &NodeOptions::default())?.settings;
    let (list, _) = reachable(settings, &stopped.list);
    let Some(address) = list.find(member).map(|it| it.control.into()) else { return Ok(None) };
    let bell = Bell::new().map_err(NodeError::Control)?;
    let mut network = AnyEnvironment::control(&Host, settings, bell.waker())?;
    let mut keys = KeyHandler::for_probe(settings)?;
    let question = Statement::of_stopped_node(&own).encode(settings.group.id, settings.node.id);
    let entry = stopped.opened.recovered.tail.sequence;
    let mut buffer = [0; 2048];
    let begin = Instant::now();
    while begin.elapsed() < TIMEOUT {
        let mut datagram = question.as_bytes().to_vec();
        keys.protect(settings.node.id, &mut datagram);
        network.send(address, &datagram);
        thread::sleep(ASK_AGAIN);
        while begin.elapsed() < TIMEOUT
            && let Some((length, from)) = network.receive(&mut buffer)
        {
            let now = Nanos(begin.elapsed().as_nanos() as u64);
            if from == address
                && let Some(bytes) =
                    keys.admit(now, &mut buffer[..length], |_| false, |it| it == member)
                && let Some((_, answer)) = Statement::decode(bytes, settings.group.id)
                && let Some(comparison) = Comparison::of_answer(
                    &stopped.history,
                    entry,
                    stopped.founding_level,
                    member,
                    &answer,
                )
            {
                return Ok(Some(comparison));
            }
        }
    }
    Ok(None)
}
