//! Drives the ownership state machines on the leader: feeds them edge messages and time, and
//! carries out their decisions.

use jiff::{SignedDuration, Timestamp};

use serde_json::json;

use super::state::{CorePort, LocationHandler};
use crate::api::views::{EdgeStatus, LogProgress, ownership};
use crate::net::listener::{ListenerCommand, ListenerEvent, REJECTION_REASON, node_server};
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::frame::locations::{Assigned, Body, Kept, LocationRecord, RecordId, RecordKind};
use quorate_base::link::ControlLink;
use quorate_base::types::{Leadership, Nanos};
use quorate_handoff::{HandoffMessage, LinkId, LocationRequest, LocationsOutput, Side, Window};
use quorate_io::clock::wall_time;
use quorate_sdk::security::certificates::Credentials;

/// The shortest time between two checks of a restore window, which are costly, in nanoseconds.
const WINDOW_NS: u64 = 200 * Nanos::MILLISECOND;
/// The shortest time between two events about rejected edges, in nanoseconds.
const REFUSED_NS: u64 = 10 * Nanos::SECOND;

/// Describes a location's owner for an event.
fn charge_text(kept: &Kept) -> String {
    let Assigned { record, by, sequence, .. } = &kept.assigned;
    let who = match (record.owner, record.alone) {
        (_, 1) => "the cluster took over because the edge is not responding",
        (2, _) => "the cluster is the owner",
        (1, _) => "the edge is the owner",
        _ => "no owner until both sides agree",
    };
    let by = if by.bytes().is_empty() { String::new() } else { format!(", requested by {by}") };
    let (id, epoch) = (kept.record.head().id, record.epoch);
    format!("location {id:?}: {who}{by} (epoch {epoch}, entry {sequence})")
}

impl LocationHandler {
    /// Starts a term as leader. All earlier records must have been applied.
    fn lead(&mut self, waits_start: Nanos, leadership: Leadership) {
        self.led_at = waits_start;
        self.masters.lead(leadership);
        let boots = !core::mem::replace(&mut self.booted, true);
        self.masters.see_all(waits_start, self.known.placed(), boots);
        self.ledgers.clear();
        let ledgers =
            self.known.all().filter(|kept| kept.record.kind() == Some(RecordKind::Ledger));
        for id in ledgers.map(|kept| kept.record.head().id).collect::<Vec<_>>() {
            self.ledger(id); // the previous leader may have left a period open
        }
    }

    /// Handles a record that has been changed or removed.
    pub(crate) fn edited(&mut self, now: Nanos, kept: &Kept) {
        if matches!(kept.record.kind(), Some(RecordKind::Location | RecordKind::Secret)) {
            let id = kept.record.head().id;
            self.order(ListenerCommand::Keys(id, self.keys_of(&id)));
            self.look_at_window(now, &id);
            self.ledger(id); // so that it is removed with its location
        }
    }

    /// The public keys of a location: the current one and, during a rotation, the next one.
    fn keys_of(&self, id: &RecordId) -> Vec<[u8; 32]> {
        let key = |kind| match self.known.find(kind, id)?.record.body()? {
            Body::Location(location) => Some(location.verifier),
            Body::Secret(next) => Some(next.verifier),
            _ => None,
        };
        [RecordKind::Location, RecordKind::Secret].into_iter().filter_map(key).collect()
    }

    /// Uses these certificates for new connections from edges.
    pub fn renew(&self, credentials: &Credentials) {
        if let Some(listener) = &self.listener {
            listener.order(ListenerCommand::Renew(node_server(credentials)));
        }
    }

    /// Sends a message to an edge. If it cannot be queued, the connection counts as broken.
    fn say(&mut self, now: Nanos, link: LinkId, word: HandoffMessage) {
        let said = self
            .listener
            .as_ref()
            .is_some_and(|listener| listener.order(ListenerCommand::Say(link, word)));
        if !said {
            self.masters.broken(now, link);
        }
    }

    /// Handles events from the edge listener.
    fn poll_edges(&mut self, now: Nanos, events: &mut EventSink) {
        while let Some(news) =
            self.listener.as_ref().and_then(|listener| listener.news.try_recv().ok())
        {
            match news {
                ListenerEvent::Knocks(link, id, client) => {
                    let is_void = client.is_some_and(|name| self.is_revoked(&id, &name));
                    let keys = if is_void { Vec::new() } else { self.keys_of(&id) };
                    let judge = |life| ListenerCommand::Judge(link, keys, life);
                    self.order(
                        self.masters.incarnation().map_or(ListenerCommand::Turn(link), judge),
                    );
                }
                ListenerEvent::Panel(link, id, name) => {
                    let keys =
                        if self.is_revoked(&id, &name) { Vec::new() } else { self.keys_of(&id) };
                    self.order(ListenerCommand::Admit(link, keys, self.panel_view(now, &id)));
                }
                ListenerEvent::Connected(link, id, life, trusted) => {
                    let leadership = self.masters.incarnation();
                    if let Some(leadership) = leadership
                        && self.masters.connected(now, &id, link, life)
                    {
                        // The window is not checked while the edge is away, and its first message
                        // is next.
                        self.look_at_window(now, &id);
                        self.masters.expect_reports(link);
                        self.trusted.extend(trusted.map(|authority| (link, authority)));
                        self.tell_edge(link, &id);
                        self.uninvited.push(link);
                        self.invite_edges();
                        self.tasks.connected(link, id, life, leadership);
                    } else {
                        self.order(ListenerCommand::Turn(link));
                    }
                }
                ListenerEvent::Refused(from, id, as_what) => {
                    if self.refused_at == Nanos(0) || now.since(self.refused_at) >= REFUSED_NS {
                        self.refused_at = now;
                        events.edge_rejected(id, from, as_what, REJECTION_REASON);
                    }
                }
                ListenerEvent::Report(link, report) => self.masters.hear_report(now, link, *report),
                ListenerEvent::Counts(link, counts) => self.hear_counts(link, counts, events),
                ListenerEvent::Word(link, word) => self.masters.hear(now, link, word),
                ListenerEvent::Answer(link, answer) => self.tasks.answered(now, link, answer),
                ListenerEvent::Call(link, call) => {
                    if !self.call_from_edge(now, link, *call) {
                        self.order(ListenerCommand::Close(link));
                        self.tasks.broken(link);
                        self.masters.broken(now, link);
                    }
                }
                ListenerEvent::Served(link, place) => self.serves_clients(link, &place),
                ListenerEvent::Ask(link, asked) => self.ask_from_client(now, link, *asked),
                ListenerEvent::Change(link, of, change) => {
                    self.change_module(now, link, of, *change);
                }
                ListenerEvent::Copied(link, how_far) => drop(self.copied.insert(link, how_far)),
                ListenerEvent::Ledger(link, reported) => {
                    if let Some(&id) = self.tasks.links.get(&link) {
                        self.ledger(id).hear(&reported);
                    }
                }
                ListenerEvent::Broken(link) => {
                    self.forget_link(link);
                    self.masters.broken(now, link);
                }
            }
        }
    }

    /// Drops the command if the queue is full. The peer then times out and tries again.
    pub fn order(&self, order: ListenerCommand) {
        if let Some(listener) = &self.listener {
            listener.order(order);
        }
    }

    /// Checks the restore window of one location whose edge is connected. The locations take turns.
    fn look_at_windows(&mut self, now: Nanos) {
        if !self.masters.leads() || now.since(self.window.1) < WINDOW_NS {
            return;
        }
        let has_one = |kept: &Kept| {
            let linked = || self.masters.sight(now, &kept.record.head().id).map(|live| live.linked);
            location(kept).is_some_and(|location| !location.window_start.is_empty())
                && linked() == Some(true)
        };
        let mut those = self.known.placed().filter(|(_, kept)| has_one(kept));
        let last = self.window.0;
        let first = those.next();
        let next = first.into_iter().chain(those).find(|(place, _)| *place > last).or(first);
        self.window = (next.map_or(0, |(place, _)| place), now);
        if let Some(id) = next.map(|(_, kept)| kept.record.head().id) {
            self.look_at_window(now, &id);
        }
    }

    fn look_at_window(&mut self, now: Nanos, id: &RecordId) {
        let mut named = self.known.placed().filter(|(_, kept)| kept.record.head().id == *id);
        if let Some((place, location)) = named.find_map(|(at, kept)| Some((at, location(kept)?))) {
            self.masters.window(now, place, is_open(location));
        }
    }

    /// The state of a location's edge, which only the leader knows.
    pub(super) fn edge_status(&self, now: Nanos, id: &RecordId) -> Option<EdgeStatus> {
        let live = self.masters.sight(now, id)?;
        let mut linked = self.masters.linked().filter(|(_, of)| of == id);
        let copied = linked.next().and_then(|(link, _)| self.copied.get(&link));
        Some(EdgeStatus {
            connected: live.linked,
            silent_ms: live.silent_ns / Nanos::MILLISECOND,
            group_acts_with: live.token.map(|token| token.to_string()),
            log: copied.map(|[to, end]| LogProgress { to: to.0, end: end.0 }),
        })
    }

    /// Handles an operator's request to change a location's ownership.
    pub(crate) fn want(
        &mut self,
        now: Nanos,
        id: &RecordId,
        request: LocationRequest,
        who: &str,
    ) -> Answer {
        match self.masters.want(now, id, request, Who::new(who.as_bytes())) {
            Ok(()) => Ok(Response::Started),
            Err(why) => Err(Refusal::Declined(format!("location {id:?}: {why}"))),
        }
    }
}

impl LocationHandler {
    /// Starts leading the locations, once the core has passed on all earlier records. The waits for
    /// edges and for earlier leaders count from `waits_start`.
    pub fn lead_locations(
        &mut self,
        now: Nanos,
        waits_start: Nanos,
        leadership: Leadership,
        link: &ControlLink,
        events: &mut EventSink,
    ) {
        self.take_locations(now, link, events);
        self.lead(waits_start, leadership);
        self.drive_unassigned(now, events);
    }

    /// Decides who is in charge of the locations, as long as this node leads.
    #[inline] // as `is_unused`
    pub fn charge_locations(
        &mut self,
        now: Nanos,
        core: CorePort<'_>,
        hears_leader: bool,
        events: &mut EventSink,
    ) {
        if self.masters.leads() && !core.leads {
            self.masters.resign();
        }
        self.booted |= !core.leads && hears_leader;
        if !self.is_unused() {
            self.serve_locations(now, core, events);
        }
    }

    /// Whether the cluster has never had a record, and no other thread or request waits for this handler.
    ///
    /// The control thread asks in every cycle. Inlining makes this part of its own crate, which is optimised.
    #[inline]
    fn is_unused(&self) -> bool {
        self.known.at(0).is_none()
            && self.changes.is_empty()
            && self.tasks.is_empty()
            && self.listener.as_ref().is_none_or(|listener| listener.news.is_empty())
            && self.supervisor.as_ref().is_none_or(|supervisor| supervisor.news.is_empty())
    }

    fn serve_locations(&mut self, now: Nanos, core: CorePort<'_>, events: &mut EventSink) {
        self.drive_unassigned(now, events);
        self.poll_edges(now, events);
        self.look_at_changes(now, core, events);
        self.keep_places(now, core);
        self.invite_edges();
        self.poll_supervisor(now, events);
        self.look_at_windows(now);
        self.look_at_tasks(now);
        self.answer_callers();
        self.masters.tick(now);
        while let Some(output) = self.masters.poll() {
            match output {
                LocationsOutput::Log(record) => {
                    // If the core drops the record, the state machine emits it again.
                    core.propose(&record);
                }
                LocationsOutput::Drive(place, token) => {
                    self.drive_or_warn(now, place, token, events);
                }
                LocationsOutput::Say(link, word) => self.say(now, link, word),
                LocationsOutput::Close(link) => {
                    self.forget_link(link);
                    self.order(ListenerCommand::Close(link));
                }
                LocationsOutput::Decided(place, verdict) => {
                    let id =
                        self.known.at(place).map(|kept| kept.record.head().id).unwrap_or_default();
                    events.edge_connected(id, verdict.owner.name(), &verdict);
                }
                LocationsOutput::AskGuards(place, epoch, silence_ns) => {
                    self.ask_guards(place, epoch, silence_ns);
                }
            }
        }
        // Ledgers come last, because ownership records are more urgent. A dropped ledger is
        // proposed again.
        if let Some(record) = self.look_at_ledgers(now, wall_time()) {
            core.propose(&record);
        }
    }
}

pub(crate) fn location(kept: &Kept) -> Option<&LocationRecord> {
    match kept.record.body() {
        Some(Body::Location(location)) => Some(location),
        _ => None,
    }
}

/// Whether the location's restore window, in which the edge gets it back, is open now.
fn is_open(location: &LocationRecord) -> bool {
    let length = SignedDuration::from_secs(location.window_length.get().into());
    let [start, zone] = [location.window_start.as_str(), location.window_zone.as_str()];
    let now = Timestamp::now();
    Window::new(start, zone, length, now).is_ok_and(|window| window.has_time(now))
}

/// Parses the action of an ownership command.
pub(crate) fn request_of(word: &str) -> Option<LocationRequest> {
    Some(match word {
        "take-over" => LocationRequest::Give(Side::Master),
        "void" => LocationRequest::Void,
        "restore" => LocationRequest::Give(Side::Edge),
        "ack" => LocationRequest::Seen,
        _ => return None,
    })
}

/// Emits events for a change of owner and for new incidents.
pub(super) fn report_ownership(before: &Kept, now: &Kept, events: &mut EventSink) {
    let has = |kept: &Kept| (kept.assigned.record.owner, kept.assigned.record.alone);
    if now.record.kind() != Some(RecordKind::Location) || !now.is_there() {
        return;
    }
    let id = now.record.head().id;
    if before.is_there() && has(before) != has(now) {
        events.location_owner_changed(id, &json!(ownership(&now.assigned)), &charge_text(now));
    }
    let incidents = now.assigned.record.incidents.get();
    if before.is_there() && incidents > before.assigned.record.incidents.get() {
        events.location_conflict(id, incidents);
    }
}
