//! The control thread's handler for locations: the applied records, and commands that change them.
//!
//! A command names the entry it is based on and carries a unique ID, so it is conditional and
//! idempotent. The submodules handle ownership, tasks, calls, clients and ledgers.

pub(crate) mod call_router;
pub(crate) mod clients;
pub(crate) mod ledger;
pub(crate) mod local_modules;
pub mod log_server;
pub(crate) mod module_changes;
pub(crate) mod ownership;
mod presence;
mod reports;
mod state;
pub(crate) mod tasks;
mod unassigned;

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

use self::ownership::report_ownership;
use self::ownership::request_of;
pub use self::state::{CorePort, LocationHandler};
use self::state::{Ledgers, Tasks};
use super::api::fields as location_fields;
use super::api::fields::{FieldError, warnings};
use crate::api::views::{Lookup, fields_of, location_list, stored};
use crate::net::secret::random_id;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::frame::locations::{
    Body, Kept, Ordered, Record, RecordError, RecordId, RecordKind, is_id,
};
use quorate_base::link::ControlLink;
use quorate_base::types::{Nanos, Sequence};
use quorate_handoff::{ClusterLocations, LocationRequest};
use quorate_machine::service::Service;
use quorate_machine::session::{Locations, RecordRefusal, State};

/// A parsed `location` command.
struct ChangeCommand {
    act: Act,
    kind: RecordKind,
    id: RecordId,
    after: Sequence,
    number: u64,
    set: Map<String, Value>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Act {
    Create,
    Edit,
    Remove,
    /// Changes the location's owner.
    Want(LocationRequest),
}

/// Why a `location` command is rejected.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("unknown action {0:?}")]
    Action(String),
    #[error("unknown kind {0:?}: expected location, system or module")]
    Kind(String),
    #[error("invalid ID {0:?}: use 1 to 32 lowercase letters, digits, `-`, `_` or `.`")]
    Id(String),
    #[error("the command needs a non-zero `order` ID")]
    NoOrderId,
    #[error("{}", Refusal::NotLeader)]
    NotLeader,
    #[error("{0} {1:?} does not exist")]
    Missing(&'static str, RecordId),
    #[error("{0} {1:?} already exists")]
    Exists(&'static str, RecordId),
    #[error("{0} {1:?}: {2}")]
    Refused(&'static str, RecordId, #[source] RecordRefusal),
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// What a valid `location` command leads to.
enum Outcome {
    /// The record to append, and warnings about it.
    Wanted(Box<Record>, Vec<String>),
    /// This entry has already made the change.
    Done(Sequence),
    /// A change of the location's owner.
    Wish(RecordId, LocationRequest),
}

impl LocationHandler {
    /// Starts with the records that `state` has applied.
    pub fn new<S: Service>(state: &State<S>) -> Self {
        Self::of(state.locations().clone())
    }

    fn of(known: Locations) -> Self {
        Self {
            has_unassigned: unassigned::exist(&known),
            unassigned_token: None,
            trusted: BTreeMap::new(),
            known,
            masters: ClusterLocations::default(),
            listener: None,
            supervisor: None,
            driven: (0, BTreeMap::new()),
            missing_code: Vec::new(),
            uninvited: Vec::new(),
            edge_counts: BTreeMap::new(),
            failing_here: BTreeMap::new(),
            tasks: Tasks::default(),
            ledgers: Ledgers::new(),
            booted: false,
            led_at: Nanos(0),
            changes: Vec::new(),
            served: BTreeMap::new(),
            reported: HashMap::new(),
            copied: HashMap::new(),
            refused_at: Nanos(0),
            window: (0, Nanos(0)),
        }
    }

    /// The admin command `locations`: the record of this kind and id, or else all records.
    pub fn records(&self, now: Nanos, selected: Option<(&str, &str)>) -> Response {
        let one = selected.and_then(|(kind, id)| Some((kind_of(kind)?, RecordId::new(id)?)));
        if let Some((kind, id)) = one {
            return Response::LocationRecord(Box::new(Lookup {
                record: self
                    .known
                    .find(kind, &id)
                    .map(|kept| stored(kept, fields_of(&kept.record))),
                edge: self.edge_status(now, &id).filter(|_| kind == RecordKind::Location),
                refusals: self.listener.as_ref().map(|listener| listener.refusals.counts()),
            }));
        }
        Response::Locations(location_list(&self.known))
    }

    /// Whether `is_admin` holds for every location that a change touches. A location's admins may not create or remove it.
    pub fn is_administered(&self, order: &Value, is_admin: impl Fn(&[&str]) -> bool) -> bool {
        let Ok(order) = ChangeCommand::read(order) else { return false };
        let owner = |key: &str| order.set.get(key).and_then(Value::as_str).and_then(RecordId::new);
        let now = self.known.find(order.kind, &order.id).map(|kept| kept.record);
        let mut touched = Vec::new();
        match order.kind {
            RecordKind::Location if matches!(order.act, Act::Edit | Act::Want(_)) => {
                touched.push(Some(order.id));
            }
            RecordKind::Clients | RecordKind::Secret => touched.push(Some(order.id)),
            RecordKind::Location | RecordKind::Assignment | RecordKind::Ledger => return false,
            RecordKind::System => {
                touched.extend(now.map(|now| now.owner().map(|(_, location)| location)));
                touched.extend(owner("location").map(Some));
            }
            RecordKind::Module => {
                let systems = now.and_then(|now| now.owner()).map(|(_, system)| system);
                for system in systems.into_iter().chain(owner("system")) {
                    let system = self.known.find(RecordKind::System, &system);
                    let location = system.and_then(|system| system.record.owner());
                    touched.push(location.map(|(_, location)| location));
                }
            }
        }
        let administers = |location: &Option<RecordId>| {
            location.is_some_and(|id| self.administers(&id, &is_admin))
        };
        !touched.is_empty() && touched.iter().all(administers)
    }

    /// Whether `is_admin` holds for the location of a task.
    pub fn may_ask(&self, order: &Value, is_admin: impl Fn(&[&str]) -> bool) -> bool {
        let location = self.location_of_order(order);
        location.is_some_and(|id| self.administers(&id, &is_admin))
    }

    fn administers(&self, location: &RecordId, is_admin: &impl Fn(&[&str]) -> bool) -> bool {
        let found = self.known.find(RecordKind::Location, location);
        found.is_some_and(|kept| match kept.record.body() {
            Some(Body::Location(location)) => is_admin(&location.admins().collect::<Vec<_>>()),
            _ => false,
        })
    }

    fn decide(&self, order: &Value, who: &str, leads: bool) -> Result<Outcome, CommandError> {
        let order = ChangeCommand::read(order)?;
        let (kind, name) = (order.kind, order.id);
        let found = self.known.find(kind, &order.id);
        if let Some(kept) = found
            && kept.record.head().order.get() == order.number
        {
            return Ok(Outcome::Done(kept.sequence));
        }
        if !leads {
            return Err(CommandError::NotLeader);
        }
        let of = |why| CommandError::Refused(kind.name(), name, why);
        let missing = || CommandError::Missing(kind.name(), name);
        match (order.act, found) {
            (Act::Create, Some(_)) => {
                return Err(CommandError::Exists(kind.name(), name));
            }
            (Act::Edit | Act::Remove, None) if order.after.0 == 0 => return Err(missing()),
            (Act::Edit | Act::Remove, kept) => {
                let now = kept.map_or(Sequence(0), |kept| kept.sequence);
                if now != order.after {
                    return Err(of(RecordRefusal::Changed { now }));
                }
            }
            (Act::Create, None) => {}
            (Act::Want(request), _) => return Ok(Outcome::Wish(order.id, request)),
        }
        let by = Who::new(who.as_bytes());
        let ordered = Ordered { after: order.after, order: order.number, by };
        let record = if order.act == Act::Remove {
            Record::removal(kind, order.id, ordered)?
        } else {
            let now = found.map(|kept| &kept.record);
            location_fields::record(kind, order.id, ordered, now, &order.set)?
        };
        self.known.judge(&record).map_err(of)?;
        let warnings = warnings(&record);
        Ok(Outcome::Wanted(Box::new(record), warnings))
    }
}

impl ChangeCommand {
    fn read(order: &Value) -> Result<Self, CommandError> {
        let word = |key: &str| order[key].as_str().unwrap_or_default();
        let act = match word("do") {
            "create" => Act::Create,
            "edit" => Act::Edit,
            "remove" => Act::Remove,
            other => match request_of(other).filter(|_| word("kind") == "location") {
                Some(request) => Act::Want(request),
                None => return Err(CommandError::Action(other.into())),
            },
        };
        let kind = word("kind");
        let id = word("id");
        Ok(Self {
            act,
            kind: kind_of(kind)
                .filter(|kind| *kind != RecordKind::Ledger)
                .ok_or_else(|| CommandError::Kind(kind.into()))?,
            id: RecordId::new(id).filter(is_id).ok_or_else(|| CommandError::Id(id.into()))?,
            after: Sequence(order["after"].as_u64().unwrap_or_default()),
            number: order["order"]
                .as_u64()
                .filter(|order| *order != 0)
                .ok_or(CommandError::NoOrderId)?,
            set: order["set"].as_object().cloned().unwrap_or_default(),
        })
    }
}

/// A counter would not do, because it would repeat its values after a restore.
fn next_reload_id(last: u32) -> u32 {
    loop {
        let id = random_id() as u32;
        if id != 0 && id != last {
            return id;
        }
    }
}

fn kind_of(name: &str) -> Option<RecordKind> {
    RecordKind::ALL.into_iter().find(|kind| kind.name() == name)
}

impl LocationHandler {
    /// The admin command `location`.
    pub fn change_location(
        &mut self,
        core: CorePort<'_>,
        order: &Value,
        who: &str,
        now: Nanos,
    ) -> Answer {
        match self.decide(order, who, core.leads) {
            Ok(Outcome::Wish(id, request)) => self.want(now, &id, request, who),
            Ok(Outcome::Done(entry)) => Ok(Response::LocationChanged(entry)),
            Ok(Outcome::Wanted(mut record, warnings)) => {
                if order["reload"] == true {
                    *record = record.with_reload_id(next_reload_id(record.reload_id()));
                }
                // The core takes one record at a time. The caller repeats a change that it drops.
                core.propose(&record);
                Ok(Response::LocationProposed { warnings })
            }
            Err(CommandError::NotLeader) => Err(Refusal::NotLeader),
            Err(why) => Err(Refusal::declined(why)),
        }
    }

    /// Takes the records that the core has applied, and reports who changed each.
    pub fn take_locations(&mut self, now: Nanos, link: &ControlLink, events: &mut EventSink) {
        let mut changed = false;
        while let Ok((place, kept)) = link.from_locations.try_recv() {
            let before = self.known.at(place).copied().unwrap_or_else(Kept::nothing);
            self.known.put(place, kept);
            self.masters.see(now, place, &kept);
            report_ownership(&before, &kept, events);
            if before.sequence == kept.sequence || kept.record.kind() == Some(RecordKind::Ledger) {
                continue; // only the owner or the ledger has changed
            }
            self.edited(now, &kept);
            changed = true;
            let head = kept.record.head();
            let what = kept.record.kind().map_or("", RecordKind::name);
            let done = match (kept.is_there(), head.after.get()) {
                (false, _) => "removed",
                (true, 0) => "created",
                (true, _) => "changed",
            };
            events.location_changed(what, head.id, done, &kept.record.by(), kept.sequence);
        }
        if changed {
            self.has_unassigned = unassigned::exist(&self.known);
            self.prepare_code();
            self.spread(now);
            self.drive_unassigned(now, events);
            // A pending change may have committed, and its client may have more to send.
            self.changes.iter_mut().for_each(|one| one.next = now);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::supervisor::TASKS_MAX;
    use quorate_base::types::{Generation, Leadership, Term, Timestamp};
    use quorate_handoff::CALLS_MAX;

    /// A leader's handler whose changes are applied at once.
    struct Fixture(LocationHandler, u64);

    impl Fixture {
        fn give(&mut self, order: &Value) -> Result<(), String> {
            match self.0.decide(order, "ann", true).map_err(|why| why.to_string())? {
                Outcome::Wanted(record, _) => {
                    self.1 += 1;
                    self.0.known.apply(&record, Sequence(self.1), Timestamp(0));
                    Ok(())
                }
                Outcome::Done(_) | Outcome::Wish(..) => Err("done before".into()),
            }
        }
    }

    fn order(act: &str, kind: &str, id: &str, after: u64, set: Value) -> Value {
        let mut order =
            json!({"do": act, "kind": kind, "id": id, "after": after, "order": 1 + after});
        order["set"] = set;
        order
    }

    fn handler() -> Fixture {
        let mut handler = Fixture(LocationHandler::of(Locations::default()), 0);
        for (kind, id, set) in [
            ("location", "london", json!({"admins": ["ann"]})),
            ("location", "paris", json!({})),
            ("system", "room", json!({"location": "london"})),
            ("system", "hall", json!({})),
            ("module", "screen", json!({"system": "room"})),
        ] {
            assert_eq!(handler.give(&order("create", kind, id, 0, set)), Ok(()));
        }
        handler
    }

    #[test]
    fn an_admin_changes_a_location_and_what_belongs_to_it_and_nothing_else() {
        let handler = handler().0;
        let may = |act, kind, id, set| {
            let order = order(act, kind, id, 1, set);
            handler.is_administered(&order, |admins| admins.contains(&"ann"))
        };
        assert!(may("edit", "location", "london", json!({"timeout": "30s"})));
        assert!(may("edit", "system", "room", json!({"name": "Room"})));
        assert!(may("create", "system", "attic", json!({"location": "london"})));
        assert!(may("remove", "module", "screen", json!({})));
        assert!(may("create", "module", "lamp", json!({"system": "room"})));
        assert!(may("create", "clients", "london", json!({"revoked": ["panel-1"]})));
        for (act, kind, id, set) in [
            ("remove", "location", "london", json!({})),
            ("create", "location", "tokyo", json!({"admins": ["ann"]})),
            ("edit", "location", "paris", json!({})),
            ("create", "clients", "paris", json!({})),
            ("edit", "system", "room", json!({"location": "paris"})),
            ("edit", "system", "room", json!({"location": ""})),
            ("edit", "system", "hall", json!({"location": "london"})),
            ("create", "system", "attic", json!({})),
            ("edit", "module", "screen", json!({"system": "hall"})),
            ("create", "module", "lamp", json!({"system": "unknown"})),
            ("sell", "location", "london", json!({})),
        ] {
            assert!(!may(act, kind, id, set.clone()), "{act} {kind} {id} {set}");
        }
    }

    #[test]
    fn an_order_that_is_given_again_changes_nothing_more() {
        let mut handler = handler();
        let edit = order("edit", "location", "paris", 2, json!({"name": "Paris"}));
        assert_eq!(handler.give(&edit), Ok(()));
        assert_eq!(handler.give(&edit), Err("done before".into()));
        let late = order("edit", "location", "paris", 1, json!({"name": "Nice"}));
        let why = handler.give(&late).expect_err("decided on an older state");
        assert!(why.contains("changed meanwhile, by entry 6"), "{why}");
        let elsewhere =
            handler.0.decide(&order("remove", "location", "paris", 6, json!({})), "", false);
        assert_eq!(
            elsewhere.err().map(|why| why.to_string()).as_deref(),
            Some("this node does not lead")
        );
    }

    #[test]
    fn what_is_no_order_is_refused_by_what_is_wrong() {
        let mut handler = handler();
        for (order, why) in [
            (json!(7), "unknown action"),
            (order("edit", "planet", "mars", 0, json!({})), "unknown kind \"planet\""),
            (order("create", "location", "Big", 0, json!({})), "invalid ID"),
            (order("create", "location", "", 0, json!({})), "invalid ID"),
            (
                order("create", "location", "x", 0, json!({"colour": "red"})),
                "unknown location field \"colour\"",
            ),
            (order("create", "location", "x", 0, json!({"failover": 1})), "true or false"),
            (order("create", "location", "x", 0, json!({"verifier": "é".repeat(32)})), "64 hex"),
            (order("create", "location", "x", 0, json!({"admins": vec!["a"; 9]})), "at most 8"),
            (order("create", "location", "x", 0, json!({"name": "x".repeat(65)})), "64 bytes"),
            (order("create", "module", "x", 0, json!({"system": "room", "index": 0})), "from 1"),
            (
                order("create", "module", "x", 0, json!({"system": "room", "stage": "later"})),
                "device",
            ),
            (
                order("create", "module", "x", 0, json!({"system": "room", "address": "host"})),
                "HOST:PORT",
            ),
            (
                order("edit", "location", "nowhere", 0, json!({})),
                "location \"nowhere\" does not exist",
            ),
        ] {
            let reported = handler.give(&order).expect_err("no order");
            assert!(reported.contains(why), "{order}: {reported}");
        }
    }

    /// Fills the leader's task table, with each location at its own limit.
    #[test]
    fn a_leader_keeps_so_many_tasks_and_takes_others_when_those_are_forgotten() {
        let mut handler = Fixture(LocationHandler::of(Locations::default()), 0);
        let full = TASKS_MAX / CALLS_MAX;
        for number in 0..=full {
            let [location, system, module] = ["l", "s", "m"].map(|of| format!("{of}{number}"));
            for (kind, id, set) in [
                ("location", &location, json!({})),
                ("system", &system, json!({"location": location})),
                ("module", &module, json!({"system": system})),
            ] {
                assert_eq!(handler.give(&order("create", kind, id, 0, set)), Ok(()));
            }
        }
        let Fixture(mut handler, _) = handler;
        let generation = Generation { counter: 1, random: 0 };
        handler.masters.lead(Leadership { generation, term: Term(1) });
        let ask = |handler: &mut LocationHandler, second: u64, number: usize| {
            let module = format!("m{}", (number - 1) / CALLS_MAX);
            let mut order = json!({"module": module, "method": "dim", "text": "{}"});
            (order["order"], order["within_ms"]) = (number.into(), 1000.into());
            handler.task(Nanos(second * Nanos::SECOND), "task", &order)
        };
        for number in 1..=TASKS_MAX {
            assert!(ask(&mut handler, 0, number).is_ok(), "{number}");
        }
        // The tasks expire unanswered, and their results are then kept for a minute.
        for (second, has_room) in [(0, false), (2, false), (61, false), (63, true)] {
            handler.look_at_tasks(Nanos(second * Nanos::SECOND));
            let answer = ask(&mut handler, second, TASKS_MAX + 1);
            assert_eq!(answer.is_ok(), has_room, "{second} s: {answer:?}");
        }
    }
}
