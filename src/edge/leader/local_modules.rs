//! Runs modules on this node for locations that the cluster owns and for systems without a
//! location, and sends each edge its location's records.

use super::ownership::location;
use super::reports::report_failing;
use super::state::LocationHandler;
use super::unassigned;
use crate::net::listener::ListenerCommand;
use crate::supervisor::want;
use crate::supervisor::{DesiredState, SupervisorCommand, SupervisorEvent};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::locations::{Record, RecordId, RecordKind};
use quorate_base::types::Nanos;
use quorate_handoff::{CheckoutState, Epoch, FORMER_NS, LinkId, LocationsOutput, Token};
use quorate_machine::session::Locations;

/// All records of a location: its own, and those of its clients, systems and modules. An empty `id`
/// selects the systems that have no location.
fn records_of(known: &Locations, id: &RecordId) -> Vec<Record> {
    let own: Vec<_> = if id.is_empty() {
        unassigned::systems(known).map(|kept| kept.record).collect()
    } else {
        belonging(known, (RecordKind::Location, *id)).collect()
    };
    let systems = own.iter().filter(|record| record.kind() == Some(RecordKind::System));
    let modules = systems.flat_map(|system| {
        belonging(known, (RecordKind::System, system.head().id)).collect::<Vec<_>>()
    });
    let location = known.find(RecordKind::Location, id).map(|kept| kept.record);
    location.into_iter().chain(own.iter().copied()).chain(modules).collect()
}

fn belonging(
    known: &Locations,
    owner: (RecordKind, RecordId),
) -> impl Iterator<Item = Record> + '_ {
    let of_it = known.all().filter(move |kept| kept.record.owner() == Some(owner));
    of_it.map(|kept| kept.record)
}

impl LocationHandler {
    /// The ID of the location in a slot of the record table. Empty for the systems that have none.
    fn location_at(&self, place: usize) -> Option<RecordId> {
        if place == unassigned::PLACE {
            return Some(RecordId::default());
        }
        Some(self.known.at(place).filter(|kept| location(kept).is_some())?.record.head().id)
    }

    /// As [`LocationHandler::drive`], with a warning if this node cannot run the modules.
    pub(super) fn drive_or_warn(
        &mut self,
        now: Nanos,
        place: usize,
        token: Option<Token>,
        events: &mut EventSink,
    ) {
        if let Some(text) = token.and_then(|_| self.lacks_drivers(place)) {
            events.module_warning(&text);
        }
        self.drive(now, place, token);
    }

    /// Runs the modules of the location in slot `place` with this token, or stops them if it is
    /// `None`.
    pub(crate) fn drive(&mut self, now: Nanos, place: usize, token: Option<Token>) {
        let Some(supervisor) = &self.supervisor else {
            return self.masters.drives(now, place, token);
        };
        let here = self.location_at(place);
        let (number, driven) = &mut self.driven;
        let id = match (driven.get(&place), here, token) {
            (_, Some(id), Some(_)) => id,
            // Stop the location that is running, even if another record has taken its slot.
            (Some(before), _, None) => RecordId::new(&before.location).unwrap_or_default(),
            _ => return self.masters.drives(now, place, None),
        };
        *number += 1;
        let mut want = want(place, *number, id, token, &records_of(&self.known, &id));
        want.pause_ms = self.led_at.plus(FORMER_NS).since(now) / Nanos::MILLISECOND;
        want.is_on_node = true;
        want.hurry = token.is_none() && !self.masters.leads();
        supervisor.order(SupervisorCommand::Want(want.clone()));
        driven.insert(place, want);
        if token.is_some() {
            // From now on the modules may act on their devices.
            self.masters.drives(now, place, token);
        }
    }

    /// Stops all modules at once when this node shuts down, because another node will lead.
    pub fn leave(&mut self, now: Nanos) {
        self.masters.resign();
        self.unassigned_token = None;
        self.drive(now, unassigned::PLACE, None);
        while let Some(output) = self.masters.poll() {
            if let LocationsOutput::Drive(place, token) = output {
                self.drive(now, place, token);
            }
        }
    }

    /// A warning if the location has modules but this node has no supervisor to run them.
    fn lacks_drivers(&self, place: usize) -> Option<String> {
        let id = self.location_at(place)?;
        let modules = want(place, 0, id, None, &records_of(&self.known, &id)).modules.len();
        let problem = if id.is_empty() {
            format!("this leader cannot run the {modules} modules that have no location")
        } else {
            format!(
                "location {id:?}: the cluster is the owner, but cannot run its {modules} modules"
            )
        };
        (self.supervisor.is_none() && modules > 0)
            .then(|| format!("{problem}; set edge.drivers on this node"))
    }

    /// Asks a location's guards to fence its edge, if that has been silent for them too.
    pub(crate) fn ask_guards(&self, place: usize, epoch: Epoch, silence_ns: u64) {
        let kept = self.known.at(place);
        if let (Some(supervisor), Some(kept)) = (&self.supervisor, kept)
            && let Some(of) = location(kept)
        {
            let (location, guards) = (kept.record.head().id.to_string(), of.guards().collect());
            let epoch = epoch.0;
            supervisor.order(SupervisorCommand::Speak {
                place,
                location,
                epoch,
                silence_ns,
                guards,
            });
        }
    }

    /// Has every recorded commit checked out, also on a follower.
    pub fn prepare_code(&self) {
        if let Some(supervisor) = &self.supervisor {
            supervisor.order(SupervisorCommand::prepare(self.known.all().map(|kept| &kept.record)));
        }
    }

    pub(crate) fn poll_supervisor(&mut self, now: Nanos, events: &mut EventSink) {
        while let Some(news) =
            self.supervisor.as_ref().and_then(|supervisor| supervisor.news.try_recv().ok())
        {
            match news {
                SupervisorEvent::Stopped { place, number } => {
                    if self.driven.1.get(&place).is_some_and(|want| want.number == number) {
                        self.driven.1.remove(&place);
                        self.failing_here.remove(&place);
                        self.masters.drives(now, place, None);
                    }
                }
                SupervisorEvent::Refused { place, token, seen } => {
                    if let (Ok(token), Ok(seen)) = (token.parse(), seen.parse()) {
                        self.masters.refused(now, place, token, seen);
                    }
                }
                SupervisorEvent::Spoke { place, guard, epoch } => {
                    self.masters.spoke(now, place, guard, Epoch(epoch));
                }
                SupervisorEvent::Answered { number, end } => {
                    self.tasks.done_here(now, number, end.into());
                }
                SupervisorEvent::Call { number, call } => self.call_from_here(now, number, &call),
                SupervisorEvent::Counts { place, failing, .. } => {
                    if let Some(want) = self.driven.1.get(&place)
                        && failing > self.failing_here.insert(place, failing).unwrap_or(0)
                    {
                        report_failing(&want.location, failing, events);
                    }
                }
                SupervisorEvent::Told { text } => events.module_report(&text),
                SupervisorEvent::Checkouts(checkouts) => {
                    let present =
                        checkouts.0.values().filter(|it| it.state == CheckoutState::Present);
                    self.masters.checked_out(present.map(|it| it.commit).collect());
                    let problems = checkouts.problems();
                    for text in problems.iter().filter(|text| !self.missing_code.contains(text)) {
                        events.module_warning(text);
                    }
                    self.missing_code = problems;
                }
                SupervisorEvent::Starts { .. }
                | SupervisorEvent::Began { .. }
                | SupervisorEvent::State { .. }
                | SupervisorEvent::Gone { .. } => {}
            }
        }
    }

    /// Passes changed records to the connected edges and to the local supervisor.
    pub fn spread(&mut self, now: Nanos) {
        for (link, id) in self.masters.linked().collect::<Vec<_>>() {
            self.tell_edge(link, &id);
        }
        let driven: Vec<_> = self.driven.1.values().cloned().collect();
        for before in driven {
            let Some(token) = before.token.as_deref().and_then(|token| token.parse().ok()) else {
                continue;
            };
            let id = RecordId::new(&before.location).unwrap_or_default();
            let records = records_of(&self.known, &id);
            let now_wanted = want(before.place, before.number, id, Some(token), &records);
            let what = |want: DesiredState| (want.guards, want.commit, want.modules);
            if what(now_wanted) != what(before.clone()) {
                self.drive(now, before.place, Some(token));
            }
        }
    }

    /// Sends an edge its location's records, if they have changed since they were last sent.
    pub(crate) fn tell_edge(&mut self, link: LinkId, id: &RecordId) {
        let records = records_of(&self.known, id);
        if self.reported.get(&link) == Some(&records) {
            return;
        }
        let order = ListenerCommand::Tell(link, records.clone());
        if self.listener.as_ref().is_some_and(|listener| listener.order(order)) {
            self.reported.insert(link, records);
        }
    }

    /// Drops what is known about a closed connection to an edge.
    pub(super) fn forget_link(&mut self, link: LinkId) {
        self.reported.remove(&link);
        self.copied.remove(&link);
        self.uninvited.retain(|other| *other != link);
        self.edge_counts.remove(&link);
        self.trusted.remove(&link);
        self.tasks.broken(link);
    }
}
