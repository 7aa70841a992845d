//! A person lets a node give up what its group has not: what it has alone, or its whole log.
//!
//! The node does not run meanwhile. What it promised stays promised (its votes, its term); what it acknowledged it may have
//! forgotten from then on, so that it neither votes nor counts before a leader has admitted it again.

use super::force_new_cluster::{Held, SurvivorError, hear};
use crate::control::event::Event;
use crate::control::rejoin::{OverrideRefusal, may_give_up};
use crate::frame::Predecessor;
use crate::frame::loss::Loss;
use crate::io::log_reader::{LogReader, ReadOptions};
use crate::journal::node_state::NodeState;
use crate::journal::parting::Parting;
use crate::journal::recovery::{CutError, RecoverySettings, cut_by_hand, give_up_all};
use crate::runtime::config::Settings;
use crate::runtime::node::open::{Opened, boot, recovery};
use crate::runtime::node::settings::election_settings;
use crate::runtime::node::{NodeError, host};
use crate::runtime::telemetry::event_sink::EventSink;
use crate::service::Service;
use crate::types::{NodeId, Position};

/// What there is to know before a person decides.
#[derive(Clone, Debug)]
pub struct Surplus {
    /// What stays: everything behind it goes.
    pub at: Predecessor,
    /// All of the log goes, whatever the group has of it.
    pub all: bool,
    /// What goes.
    pub loss: Loss,
    /// Who says that the group goes on.
    pub by: NodeId,
    /// Of that, what this node had promised to keep, bytes.
    promised_bytes: u64,
    /// End of the log.
    tail: Predecessor,
}

/// Looks at what a node that does not run would give up, and asks the others whether they go on. `service` is in its first state.
///
/// # Errors
/// [`SurvivorError`]: nobody goes on, or nothing says that the logs part.
pub fn look<S: Service>(
    settings: &Settings,
    service: S,
    all: bool,
) -> Result<Surplus, SurvivorError> {
    let name = service.name().to_owned();
    let held = Held::open(settings, service)?;
    let recovered = &held.opened.recovered;
    let promised = election_settings(settings, &recovered.state, recovered.stateless).promised;
    let (tail, commit) = (recovered.tail, recovered.known_commit);
    let parting = Parting::noted(&held.opened.disk).map_err(host("reading where the logs part"))?;
    let list = held.list;
    held.close()?;
    let (from, bound) = match parting {
        _ if all => (None, parting.map_or(commit.0, |parting| parting.bound)),
        Some(Parting { position, bound, .. }) => (Some(position), bound),
        None => return Err(OverrideRefusal::NoParting.into()),
    };
    let by = may_give_up(&hear(settings, &name, &list, promised)?)?;
    let (at, loss) = count(settings, from, bound)?;
    let promised_bytes = bound.min(tail.position).0.saturating_sub(at.position.0);
    Ok(Surplus { at, all, loss, by, promised_bytes, tail })
}

/// Counts what stands behind `from`, or all; below `bound` it had been promised. An entry ends there.
fn count(
    settings: &Settings,
    from: Option<Position>,
    bound: Position,
) -> Result<(Predecessor, Loss), SurvivorError> {
    let unreadable = |error| SurvivorError::Log(error);
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let reader = LogReader::open(&settings.node.data_dir, options);
    let mut reader = reader.map_err(|error| unreadable(error.into()))?;
    if let Some(from) = from {
        reader.seek_position(from).map_err(|trouble| unreadable(trouble.to_string().into()))?;
        if reader.before().position != from {
            return Err(OverrideRefusal::NoParting.into()); // the log is another one by now
        }
    }
    let (at, mut loss) = (reader.before(), Loss::default());
    loop {
        match reader.next_frame() {
            Ok(Some(found)) => loss.count(found.position, &found.header, found.payload, bound),
            Ok(None) => return Ok((at, loss)),
            Err(trouble) if trouble.may_be_end() => return Ok((at, loss)),
            Err(trouble) => return Err(unreadable(trouble.to_string().into())),
        }
    }
}

/// Why the log is not cut, and what can be done.
fn advised(error: &CutError) -> String {
    let advice = if matches!(error, CutError::NoSnapshot { .. }) {
        "; `quorate recover --discard --all` gives up the whole log, and the group sends its own"
    } else {
        ""
    };
    format!("{error}{advice}")
}

/// Does it, as `by` wants it who has seen what goes.
///
/// # Errors
/// [`SurvivorError`].
pub fn give_up<S: Service>(
    settings: &Settings,
    service: S,
    surplus: &Surplus,
    by: &str,
) -> Result<(), SurvivorError> {
    let held = Held::open(settings, service)?;
    let found = held.opened.recovered.tail;
    if found != surplus.tail {
        held.close()?;
        return Err(SurvivorError::Changed { tail: found.position });
    }
    // The cut may be anywhere.
    let recovery = RecoverySettings { read_back_bytes: u64::MAX, ..recovery(settings) };
    let boot = boot()?;
    // The hot segments are not needed any more.
    let Held { opened: Opened { disk, mut hot, store, lock: _lock, .. }, .. } = held;
    let (disk, hot, store) = (&disk, &mut hot, &store);
    store.update(NodeState::renounce).map_err(NodeError::NodeState)?;
    let kept_at = if surplus.all {
        let given = give_up_all(disk, hot, &recovery, store, boot);
        given.map_err(|error| SurvivorError::Log(error.into()))?;
        None
    } else {
        let cut = cut_by_hand(disk, hot, &recovery, store, boot, surplus.at);
        cut.map_err(|error| SurvivorError::Log(advised(&error).into()))?.0.kept_at
    };
    Parting::forget(disk).map_err(host("removing an old note"))?;
    let (data_dir, node) = (&settings.node.data_dir, settings.node.id);
    let events = EventSink::open(data_dir, node, true);
    let mut events = events.map_err(host("opening the file of events"))?;
    let what = if surplus.all { "its whole log" } else { "what it had alone" };
    let behind = surplus.at.sequence;
    events.line(1184, &format!("{by} had this node give up {what}, behind entry {behind}"));
    if surplus.promised_bytes > 0 {
        events.event(&Event::PossiblyCommitted { bytes: surplus.promised_bytes });
    }
    let file = kept_at.unwrap_or_else(|| "quarantine/".to_owned());
    events.event(&Event::Lost { loss: surplus.loss.clone(), file });
    Ok(())
}
