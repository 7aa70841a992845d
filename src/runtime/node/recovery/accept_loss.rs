//! Lets an operator accept that a stopped sole voter has lost synced entries, so that it starts again.

use std::io;

use super::force_new_cluster::ForcedRecoveryError;
use crate::node::start::open::{boot, recovery};
use crate::node::{NodeError, check_service, host, state_limits};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::Predecessor;
use quorate_base::generations::may_be_forced_on;
use quorate_base::types::Position;
use quorate_io::disk::files::FileDisk;
use quorate_journal::recovery::{AcceptedLoss, Advance, VoterHints, accept_loss};
use quorate_journal::snapshot::Stamp;
use quorate_journal::state::node_state::{NodeState, NodeStateStore};
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_replica::ReplayLog;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::Storage;

pub(crate) fn voter_hints(settings: &Settings, state: Option<&NodeState>) -> VoterHints {
    let own = settings.node.id;
    let voters = settings.members.iter().filter(|member| !member.observer);
    let opened = |state: &NodeState| {
        state.founded && !state.left && may_be_forced_on(own, state.leadership.generation)
    };
    VoterHints {
        configured_alone: voters.map(|member| member.id).eq([own]),
        opened_generation: state.is_some_and(opened),
    }
}

/// Returns what [`accept`] would give up. Changes no file.
#[cfg(feature = "main")]
pub fn plan(
    settings: &Settings,
    service: impl Service,
) -> Result<Option<AcceptedLoss>, ForcedRecoveryError> {
    let folder = FileDisk::open_unchanged(&settings.node.data_dir).map_err(NodeError::Disk)?;
    accept_on(&super::dry_run::DryRun, &folder, settings, Some(service), |_| {})
}

/// Accepts the loss in the name of the operator `by`. Returns `None` if nothing is lost.
/// `service` must be in its initial state.
pub fn accept(
    storage: &impl Storage,
    settings: &Settings,
    service: Option<impl Service>,
    by: &str,
) -> Result<Option<AcceptedLoss>, ForcedRecoveryError> {
    let node = &settings.node;
    let folder = FileDisk::open(&node.data_dir).map_err(NodeError::Disk)?;
    let events = EventSink::open(&node.data_dir, node.id, true);
    let mut events = events.map_err(host("opening events.jsonl"))?;
    accept_on(storage, &folder, settings, service, |loss| record(loss, by, &mut events))
}

fn record(loss: &AcceptedLoss, by: &str, events: &mut EventSink) {
    let AcceptedLoss { evidence, last, end, truncated, kept_at, superseded_segments, .. } = loss;
    let what = if *truncated {
        format!("the entries after entry {last}")
    } else {
        format!("{superseded_segments} old segments, which a snapshot replaces")
    };
    let (file, superseded) = (kept_at.as_deref(), *superseded_segments);
    events.loss_accepted(
        by,
        *last,
        *end,
        *truncated,
        file,
        superseded,
        &format!("{what}: {evidence}"),
    );
    events.flush();
}

fn accept_on(
    storage: &impl Storage,
    folder: &FileDisk,
    settings: &Settings,
    service: Option<impl Service>,
    report: impl FnOnce(&AcceptedLoss),
) -> Result<Option<AcceptedLoss>, ForcedRecoveryError> {
    let disk = storage.disk(folder)?;
    let (mut hot, _) = storage.hot_tier(folder, settings)?;
    let store = NodeStateStore::open(&disk, settings.group.id, settings.node.id)
        .map_err(NodeError::NodeState)?;
    let start = (boot()?, voter_hints(settings, store.state().as_ref()));
    let (group, segment_bytes) = (settings.group.id, settings.group.segment_bytes);
    let log = ReplayLog { disk: &disk, group, segment_bytes };
    let mut advance = service.map(|service| {
        let mut service = Some(service);
        move |from: &Stamp, limit: Position, before: Predecessor| {
            let service = service.take().expect("only the newest snapshot is advanced");
            check_service(log.disk, settings, service.name())
                .map_err(|error| io::Error::other(error.to_string()))?;
            let mut state = State::new(service, state_limits(settings));
            log.advance_snapshot((from, limit, before), &mut state)
        }
    });
    let advance = advance.as_mut().map(|advance| -> Advance<'_> { advance });
    accept_loss(&disk, &mut hot, &recovery(settings), &store, start, advance, report)
        .map_err(|error| ForcedRecoveryError::Log(Box::new(error)))
}
