//! The two modes of Delta Control on the control thread: nodes that never lead, and the start-up
//! overwrite, both on the node that uses it and on those that it overwrites.

use std::fs::{self, File};
use std::path::PathBuf;

use serde_json::json;

use super::address_book::write_marker;
use super::cluster_view::ClusterView;
use crate::control::election::{Election, Member};
use crate::control::event::{CatchUpFailure, Event};
use crate::control::forced_recovery::online::{
    Conflict, Encounter, Notice, Reaction, Startup, is_only_voter, startup,
};
use crate::control::message::{Envelope, Message, Standing};
use crate::frame::members::{ListedMember, MemberList};
use crate::limits::NODES_MAX;
use crate::link::{CoreEvent, CoreToControl};
use crate::runtime::config::Settings;
use crate::runtime::node::forced_state::{OVERWRITE_MARKER, Order, SharedForced};
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::{Generation, Nanos, NodeId};

const VARIABLE: &str = "DELTACONTROL_SLAVE_STARTUPOVERWRITE";
/// Leader timeouts after which a node's start has settled, with or without a leader.
const SETTLE_TIMEOUTS: u64 = 10;
const SETTLE_MS_MIN: u64 = 5000;

/// What the handler must know of its node to judge a message.
pub(super) struct Situation<'a> {
    pub(super) now: Nanos,
    pub(super) list: &'a MemberList,
    pub(super) view: &'a ClusterView,
    /// The generation of the last entry.
    pub(super) log: Generation,
    /// Every member understands the marks of an overwrite.
    pub(super) has_marks: bool,
}

pub(crate) struct OverwriteHandler {
    state: SharedForced,
    own: NodeId,
    data_dir: PathBuf,
    settle_ms: u64,
    /// By node id, including this node.
    never_leads: [bool; NODES_MAX],
    conflict: Option<Conflict>,
}

impl OverwriteHandler {
    /// The caller holds the lock of the data directory.
    pub(crate) fn new(settings: &Settings, state: SharedForced, events: &mut EventSink) -> Self {
        let timeout_ms = settings.timing.leader_timeout_ns / Nanos::MILLISECOND;
        let mut never_leads = [false; NODES_MAX];
        never_leads[usize::from(settings.node.id.0)] = state.lock().always_follower;
        let handler = Self {
            state,
            own: settings.node.id,
            data_dir: settings.node.data_dir.clone(),
            settle_ms: (SETTLE_TIMEOUTS * timeout_ms).max(SETTLE_MS_MIN),
            never_leads,
            conflict: None,
        };
        handler.start(settings.own().observer, events);
        handler
    }

    fn start(&self, observer: bool, events: &mut EventSink) {
        let mut state = self.state.lock();
        if core::mem::replace(&mut state.started, true) {
            return;
        }
        if state.always_follower {
            let text = "DELTACONTROL_ALWAYS_SLAVE=YES: this process never leads. It still votes \
                        and counts towards the quorum if the member list makes it a voter";
            events.emit(EventCode::ALWAYS_FOLLOWER, text, json!({}));
        }
        let marker = self.data_dir.join(OVERWRITE_MARKER);
        let used = marker.try_exists().unwrap_or(true);
        match startup(state.overwrite_requested, used, observer || state.always_follower) {
            Startup::Off => {}
            Startup::Armed => state.armed = true,
            Startup::Ignored(why) => report_ignored(why, events),
            Startup::Reset => {
                let removed = fs::remove_file(marker);
                if let Err(error) = removed.and_then(|()| File::open(&self.data_dir)?.sync_all()) {
                    events.host_refused(format!("cannot remove {OVERWRITE_MARKER}: {error}"));
                }
            }
        }
    }

    pub(super) fn never_leads(&self, node: NodeId) -> bool {
        self.never_leads.get(usize::from(node.0)) == Some(&true)
    }

    /// `members` as elections must see them: a node that never leads has priority 0. Candidates
    /// then copy its log if that is the newest, instead of waiting for it to campaign.
    pub(super) fn electorate(&self, mut members: Vec<Member>) -> Vec<Member> {
        for member in members.iter_mut().filter(|member| self.never_leads(member.node)) {
            member.priority = 0;
        }
        members
    }

    /// The flags of a message to `to`.
    pub(super) fn notice(&self, list: &MemberList, to: Option<NodeId>) -> Notice {
        let receiver = to.and_then(|node| list.find(node));
        let overwrites = receiver.is_some_and(|to| to.solo & ListedMember::OVERWRITTEN != 0);
        Notice { never_leads: self.never_leads(self.own), overwrites }
    }

    /// Records whether another member may lead. Returns whether the electorate has changed.
    pub(super) fn hear_eligibility(&mut self, from: NodeId, notice: Notice) -> bool {
        let known = self.never_leads.get_mut(usize::from(from.0)).filter(|_| from != self.own);
        known.is_some_and(|known| {
            core::mem::replace(known, notice.never_leads) != notice.never_leads
        })
    }

    pub(super) fn on_core(&mut self, fact: &CoreToControl) {
        match fact {
            CoreToControl::Event(CoreEvent::KeepsLog { .. }) => {
                self.conflict = Some(Conflict::ExtraEntries);
            }
            CoreToControl::Entered { leads, .. } => {
                self.conflict = None;
                // The node has joined, so a later conflict is not one of its start.
                self.state.lock().armed &= *leads;
            }
            _ => {}
        }
    }

    pub(super) fn on_catch_up(&mut self, event: &Event) {
        if let Event::CatchUpFailed { why: CatchUpFailure::OtherGeneration, .. } = event {
            self.conflict.get_or_insert(Conflict::UnknownPoint);
        }
    }

    /// Ends the start of a node that has led for a while without meeting another group.
    pub(super) fn look(&self, now: Nanos, election: &Election, view: &ClusterView) {
        if election.leads() && view.quorum() && view.lasts_ms(now) >= self.settle_ms {
            self.state.lock().armed = false;
        }
    }

    /// Reacts to a listed member's message. Returns whether the node must restart for an order.
    pub(super) fn hear(
        &mut self,
        (envelope, notice): (&Envelope, Notice),
        situation: &Situation<'_>,
        election: &mut Election,
        events: &mut EventSink,
    ) -> bool {
        let Situation { now, list, view, log, has_marks } = *situation;
        let (from, theirs) = (envelope.from, envelope.leadership.generation);
        let mut state = self.state.lock();
        let leaderless = !view.quorum() && view.lasts_ms(now) >= self.settle_ms;
        let has_history = election.standing() != Standing::Stateless;
        let encounter = Encounter {
            own: election.promised().generation,
            log,
            conflict: self.conflict,
            armed: state.armed,
            isolated: has_history && (leaderless || is_only_voter(list, self.own)),
            theirs,
            calls: matches!(envelope.message, Message::Lead { .. }),
            from_leader: election.is_led_by(from),
            overwrites: notice.overwrites,
            mutual: self.notice(list, Some(from)).overwrites,
        };
        state.armed &= !encounter.is_overwritten();
        let order = match encounter.reaction() {
            None => return false,
            Some(Reaction::Follow) => {
                self.conflict = None;
                election.follow_overwrite(now, envelope);
                return false;
            }
            Some(_) if !state.supervised || state.order.is_some() => return false,
            Some(Reaction::Discard(_)) if state.discarded_for == Some(theirs) => return false,
            Some(Reaction::Discard(conflict)) => {
                state.discarded_for = Some(theirs);
                Order::Discard { leader: from, conflict }
            }
            Some(Reaction::Overwrite) => {
                state.armed = false;
                if let Err(why) = self.record_use(has_marks) {
                    report_ignored(&why, events);
                    return false;
                }
                let text = format!(
                    "{VARIABLE}=YES: this node cannot join generation {theirs}, led by node \
                     {from}, and overwrites it with its own log"
                );
                let fields = json!({"peer": from.0, "generation": theirs.to_string()});
                events.emit(EventCode::STARTUP_OVERWRITE_USED, text, fields);
                Order::Overwrite
            }
        };
        state.order = Some(order);
        true
    }

    /// The record is durable before the log changes, so that no crash can repeat the overwrite.
    fn record_use(&self, has_marks: bool) -> Result<(), String> {
        if !has_marks {
            return Err("the group has not reached feature level 3".to_owned());
        }
        write_marker(&self.data_dir, OVERWRITE_MARKER)
            .map_err(|error| format!("cannot create {OVERWRITE_MARKER}: {error}"))
    }
}

fn report_ignored(why: &str, events: &mut EventSink) {
    let text = format!("ignoring {VARIABLE}=YES: {why}");
    events.emit(EventCode::STARTUP_OVERWRITE_IGNORED, text, json!({}));
}
