//! Keeps the member list of long-running clients current.
//!
//! A thread asks one member after another for its list, and reads the client file again when a
//! member is silent. The clients of one [`ClientConfig`] and of its clones share the thread.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use super::file::ClientConfig;
use super::reader::{ReadError, UdpReader};
use crate::names::{KnownMembers, LiveMembers, data_endpoints};
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Generation, NodeId, Sequence};
use quorate_client::{ReadConsistency, ReadOutcome};
use quorate_io::process::host_process::spawn_without_signals;
use quorate_transport::channel::local_read::MEMBERS_QUERY;

const INTERVAL: Duration = Duration::from_millis(500);

/// Orders member lists: by the generation, if it is a forced one, and then by the applied entry.
type Age = (Option<Generation>, Sequence);

/// The list that a thread maintains while any client holds it, and the process of that thread.
#[derive(Clone, Default, Debug)]
pub(super) struct MemberWatch(Arc<Mutex<(Weak<LiveMembers>, u32)>>);

impl MemberWatch {
    pub(super) fn join(&self, config: &ClientConfig) -> std::io::Result<Arc<LiveMembers>> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let process = std::process::id();
        if let Some(live) = running.0.upgrade().filter(|_| running.1 == process) {
            return Ok(live);
        }
        let live = Arc::new(LiveMembers::new(config.members.clone()));
        let (config, watched) = (config.clone(), Arc::downgrade(&live));
        spawn_without_signals("quorate-members", move || watch(&config, &watched))?;
        *running = (Arc::downgrade(&live), process);
        Ok(live)
    }
}

fn watch(config: &ClientConfig, live: &Weak<LiveMembers>) {
    let mut known = KnownMembers::new(config.members.clone());
    let (mut reader, mut newest, mut pause) = (None, Age::default(), INTERVAL / 5);
    let mut key_written = None;
    for turn in 0_usize.. {
        std::thread::sleep(std::mem::replace(&mut pause, INTERVAL));
        let Some(live) = live.upgrade() else { return };
        // A rotation lists the clients that ask with an old key, so a new key file is used at once.
        let written = config.key_edition().and_then(|(_, written)| written);
        if std::mem::replace(&mut key_written, written) != written {
            reader = None;
        }
        reader = reader.or_else(|| config.sleeping_reader(known.current()).ok());
        let answer =
            reader.as_mut().map(|(reader, members)| ask(reader, members[turn % members.len()].0));
        match answer {
            Some(Ok((age, list))) if age >= newest && !list.is_empty() => {
                newest = age;
                known.learn(data_endpoints(&list));
            }
            Some(Err(ReadError::Unanswered(ReadOutcome::Silent, _))) | None => {
                // A new reader also loads the current key file. The timeout has already served as a
                // pause.
                if reader.take().is_some() {
                    pause = Duration::ZERO;
                }
                if let Some(file) = config.reread() {
                    known.configure(file.members);
                }
            }
            Some(_) => {}
        }
        if live.set(known.current()) {
            reader = None;
        }
    }
}

/// Returns a node's list and its age.
fn ask(reader: &mut UdpReader, node: NodeId) -> Result<(Age, MemberList), ReadError> {
    // A node of an earlier release cannot meet this demand, so its service never sees the query.
    let demand = ReadConsistency { at_least: Sequence(u64::MAX), ..ReadConsistency::default() };
    let read = reader.ask(node, MEMBERS_QUERY, demand)?;
    let forced = Some(read.lag.leadership.generation).filter(|it| it.counter > 1);
    Ok(((forced, read.lag.sequence), MemberList::read(&read.reply)))
}
