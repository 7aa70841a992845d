//! Chooses one of the nodes in `--remote`.
//!
//! The choice is made with `status`, so a change is sent to one node only. Later commands stay at that node, because they
//! ask for the change's result.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::channel::AdminChannel;
use super::operator_file::OperatorFile;
use super::protocol::views::{QuorumStatus, read_or_default};
use super::protocol::{Refusal, Request, Route, codec};
pub use super::remote::{AddressError, RemoteError};
use super::remote::{RemoteNode, is_change, outcome_unknown};
use crate::terminal::complain;
use quorate_base::limits::NODES_MAX;
use quorate_base::text::escape;
use quorate_sdk::client::dialer::overtaken;

/// The time that a node has to give its status.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct RemoteList {
    nodes: Vec<Arc<RemoteNode>>,
    addresses: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    chosen: Option<usize>,
    /// The chosen node has given out a cursor in its event files.
    has_cursor: bool,
    /// The chosen node has accepted a change, or may have.
    has_change: bool,
}

/// Opens a channel to one address, or to one of several that commas separate.
pub fn open(text: &str, operator: OperatorFile) -> Result<Arc<dyn AdminChannel>, RemoteError> {
    let addresses: Vec<_> = text.split(',').map(str::trim).filter(|at| !at.is_empty()).collect();
    if !(1..=NODES_MAX).contains(&addresses.len()) {
        return Err(RemoteError::Count(addresses.len()));
    }
    let operator = Arc::new(operator);
    let nodes = addresses.iter().map(|address| RemoteNode::new(address, Arc::clone(&operator)));
    let mut nodes = nodes.map(|node| node.map(Arc::new)).collect::<Result<Vec<_>, _>>()?;
    if nodes.len() == 1 {
        return Ok(nodes.remove(0));
    }
    Ok(Arc::new(RemoteList {
        nodes,
        addresses: addresses.join(",").into(),
        state: Mutex::default(),
    }))
}

/// What the thread that asks a node for its status reports.
enum Progress {
    /// The node's host is slow to accept the connection.
    Slow,
    Done(io::Result<Value>),
}

fn ask_status(node: &Arc<RemoteNode>, limit: Duration) -> io::Result<Receiver<Progress>> {
    let (node, (reports, progress)) = (Arc::clone(node), channel());
    thread::Builder::new().name("quorate-remote".to_owned()).spawn(move || {
        // Nobody listens once another node is chosen.
        let status = node.status(limit, &|| _ = reports.send(Progress::Slow));
        let _ = reports.send(Progress::Done(status));
    })?;
    Ok(progress)
}

impl RemoteList {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first node with a quorum, or else the first that gives its status, or else the first that refuses to.
    /// The nodes share the time that is `left`, so a silent one cannot use all of it. A node whose host
    /// is slow to accept the connection moves to the end of the list, while its attempt continues.
    fn choose(&self, left: impl Fn() -> Duration) -> io::Result<usize> {
        let (mut answering, mut problems, mut all_down) = (Vec::new(), Vec::new(), true);
        let mut queue: VecDeque<_> = (0..self.nodes.len()).map(|index| (index, None)).collect();
        while let Some((index, asked)) = queue.pop_front() {
            let node = &self.nodes[index];
            let share = (left() / (self.nodes.len() - index + 1) as u32).min(CHOICE_TIMEOUT);
            let progress = asked.map_or_else(|| ask_status(node, share), Ok)?;
            let Progress::Done(reply) = progress.recv().map_err(io::Error::other)? else {
                queue.push_back((index, Some(progress)));
                continue;
            };
            let reply = reply.map(codec::decode);
            let problem = match reply {
                Ok(Ok(status)) if read_or_default::<QuorumStatus>(&status).is_in_quorum() => {
                    answering = vec![(false, index)];
                    break;
                }
                Ok(reply) => {
                    answering.push((reply.is_err(), index));
                    let refusal = reply.err().map(|refusal| refusal.to_string());
                    escape::text(refusal.as_deref().unwrap_or("not part of a quorum")).into_owned()
                }
                Err(error) => {
                    all_down &= error.kind() == ErrorKind::ConnectionRefused;
                    error.to_string()
                }
            };
            problems.push(format!("{}: {problem}", node.address().display()));
        }
        for (index, _) in queue.iter().filter(|(_, asked)| asked.is_some()) {
            problems.push(format!("{}: {}", self.nodes[*index].address().display(), overtaken()));
        }
        let problems = problems.join("; ");
        let Some((_, index)) = answering.into_iter().min() else {
            let kind = if all_down { ErrorKind::ConnectionRefused } else { ErrorKind::Other };
            return Err(io::Error::new(kind, problems));
        };
        if !problems.is_empty() {
            complain(&format!("using {} ({problems})", self.nodes[index].address().display()));
        }
        Ok(index)
    }
}

impl AdminChannel for RemoteList {
    fn send_within(&self, request: &Request, route: Route, limit: Duration) -> io::Result<Value> {
        use Request::{
            ConfirmRecovery, Discard, DiscardAll, PlanRecovery, PlanTakeOver, RecoveryResult,
            ReloadKeys, Stop, TransferAndStop,
        };
        let begin = Instant::now();
        let left = || limit.saturating_sub(begin.elapsed());
        // With the first node down, these would hit a node that the operator did not mean.
        if let Stop | TransferAndStop | ReloadKeys | PlanRecovery(_) | PlanTakeOver(_)
        | ConfirmRecovery(_) | RecoveryResult | Discard | DiscardAll = request
        {
            let why = "this command acts on one node; give --remote only its address";
            return Ok(codec::encode_refusal(&Refusal::declined(why)));
        }
        let mut state = self.lock();
        let mut retries = self.nodes.len();
        loop {
            let index = state.chosen.map_or_else(|| self.choose(left), Ok)?;
            state.chosen = Some(index);
            state.has_cursor |= matches!(request, Request::Events(_));
            let follows_change = state.has_change;
            state.has_change |= is_change(request);
            let error = match self.nodes[index].send_within(request, route, left()) {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let is_down = error.kind() == ErrorKind::ConnectionRefused;
            if follows_change && (is_down || !is_change(request)) {
                return Err(outcome_unknown(&error));
            }
            if state.has_change || state.has_cursor {
                return Err(error);
            }
            state.chosen = None;
            retries -= 1;
            // Only the node that forwarded a request knows its number.
            if retries == 0 || left().is_zero() || matches!(request, Request::Relayed(_)) {
                return Err(error);
            }
        }
    }

    fn address(&self) -> &Path {
        self.lock().chosen.map_or(self.addresses.as_path(), |index| self.nodes[index].address())
    }
}
