//! The operator's API for locations, used by `quorate location`. It talks to a node's admin socket,
//! and the node forwards changes to the leader.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::views::{
    Clients, Incidents, Ledger, Location, LocationList, Ownership, Secret, Stored, to_json, view,
};
use crate::net::secret::draw_location_secret;
use crate::net::secret::random_id;
use quorate_admin::channel::AdminChannel;
use quorate_admin::protocol::edges::{Edge, Edges};
use quorate_admin::protocol::views::{RecordAnswer, Warnings, read_or_default};
use quorate_admin::protocol::{Request, Route};
use quorate_base::text::escape;
use quorate_handoff::RESTORE_WAIT_NS;

/// The interval between checks for the result of a change.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// A leader without log space or without a quorum drops a change, so it is sent again.
const ORDER_INTERVAL: Duration = Duration::from_millis(250);
/// The most attempts at a change that conflicts with concurrent ones.
pub(crate) const TRIES_MAX: u32 = 16;

/// Reads and changes locations, systems and modules through a node's admin socket.
///
/// Every call blocks. Results are JSON with the keys that `quorate location --json` prints. A
/// `kind` is `"location"`, `"system"` or `"module"`.
#[derive(Clone, Debug)]
pub struct LocationCaller {
    node: Arc<dyn AdminChannel>,
    patience: Duration,
    cancel: Arc<AtomicBool>,
}

/// Why a [`LocationCaller`] operation did not complete.
#[derive(Debug, thiserror::Error)]
pub enum LocationError {
    /// The operation was rejected and changed nothing.
    #[error("{0}")]
    Refused(String),
    /// The outcome is unknown: the change may have been applied, or may be applied later.
    #[error("{0}")]
    Unsure(String),
    /// The admin socket did not respond. Nothing was changed.
    #[error("the node does not respond: {0}")]
    Unanswered(#[from] io::Error),
}

impl LocationCaller {
    /// Uses the node whose admin socket is `socket`, and waits up to `patience` for each change to
    /// commit.
    #[must_use]
    pub fn new(socket: &Path, patience: Duration) -> Self {
        Self::through(Arc::new(socket.to_owned()), patience)
    }

    #[doc(hidden)]
    pub fn through(node: Arc<dyn AdminChannel>, patience: Duration) -> Self {
        Self { node, patience, cancel: Arc::default() }
    }

    /// Cancels requests in progress once `cancel` is set. A request that no module has received
    /// ends as not done; any other ends with the module's reply.
    #[must_use]
    pub fn cancelled_by(self, cancel: Arc<AtomicBool>) -> Self {
        Self { cancel, ..self }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancel.load(Ordering::Acquire)
    }

    #[doc(hidden)]
    pub fn node(&self) -> &dyn AdminChannel {
        &*self.node
    }

    /// Returns this node's view of all records if `which` is empty, or of one if it is `"KIND ID"`.
    ///
    /// # Errors
    /// The node rejects the query or does not respond.
    pub fn locations(&self, which: &str) -> Result<Value, LocationError> {
        let mut words = which.split_whitespace().map(str::to_owned);
        self.ask(&Request::Locations(words.next(), words.next()), Route::Direct)
    }

    /// Returns one record, or JSON null if it does not exist.
    ///
    /// # Errors
    /// The node rejects the query or does not respond.
    pub fn find(&self, kind: &str, id: &str) -> Result<Value, LocationError> {
        if id.contains(char::is_whitespace) {
            return Ok(Value::Null); // no ID contains whitespace
        }
        Ok(read_or_default::<RecordAnswer>(&self.locations(&format!("{kind} {id}"))?).record)
    }

    /// Returns the number of the log entry that last changed a record. Pass it to
    /// [`location_order`] for a conditional change.
    ///
    /// # Errors
    /// The record does not exist, or the node rejects the query or does not respond.
    pub fn entry(&self, kind: &str, id: &str) -> Result<u64, LocationError> {
        let missing = || LocationError::Refused(format!("{kind} {id:?} does not exist"));
        Ok(self.lookup::<()>(kind, id)?.ok_or_else(missing)?.entry)
    }

    /// Changes a location's ownership and returns the location once that has happened. `what` is
    /// `take-over`, `void`, `restore` or `ack`.
    ///
    /// # Errors
    /// The leader rejects the request, or it does not complete in time.
    pub fn want(&self, what: &str, id: &str) -> Result<Value, LocationError> {
        let is_done = |owner: Ownership| match what {
            "restore" => owner.who == "edge",
            "ack" => owner.incidents == 0,
            _ => owner.who == "group",
        };
        let kind = "location";
        let order = location_order(what, (kind, id), self.entry(kind, id)?, Map::new());
        self.ask(&Request::Location(order), Route::Leader)?;
        let begin = Instant::now();
        let mut obstacle = None;
        let mut ask_at = begin + ORDER_INTERVAL;
        loop {
            let found = self.find(kind, id)?;
            if view::<Stored<Location>>(&found).in_charge.is_some_and(is_done) {
                return Ok(found);
            }
            if what == "restore" && Instant::now() >= ask_at {
                ask_at = Instant::now() + ORDER_INTERVAL;
                let has_lapsed = begin.elapsed() >= Duration::from_nanos(RESTORE_WAIT_NS);
                obstacle = self.missing_code(id);
                if let Some(why) = obstacle.take_if(|_| has_lapsed) {
                    return Err(LocationError::Refused(format!(
                        "the cluster keeps the location, because {why}"
                    )));
                }
            }
            if begin.elapsed() >= self.patience {
                let text = "the request was accepted but has not completed; check `quorate \
                     location show`";
                let cause = obstacle.map(|why| format!("; {why}")).unwrap_or_default();
                return Err(LocationError::Unsure(format!("{text}{cause}")));
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// What the leader knows about a location's edge. `None` if it has never had one.
    #[doc(hidden)]
    pub fn edge(&self, location: &str) -> Result<Option<Edge>, LocationError> {
        let answer = self.ask(&Request::Edges(Some(location.into())), Route::Leader)?;
        Ok(view::<Edges>(&answer).edges.pop())
    }

    /// The number of a location's modules that keep failing. `None` if no side has reported it.
    ///
    /// # Errors
    /// The leader does not respond.
    pub fn failing_modules(&self, location: &str) -> Result<Option<u16>, LocationError> {
        let answer = self.ask(&Request::Edges(Some(location.into())), Route::Leader)?;
        Ok(view::<Edges>(&answer).failing_modules.remove(location))
    }

    /// Why a location's edge is not ready, if it has reported that.
    fn missing_code(&self, location: &str) -> Option<String> {
        let code = self.edge(location).ok()??.code.filter(|code| !code.ready)?;
        let why = code.problem.unwrap_or_else(|| "its checkout has not finished".into());
        Some(format!("the edge lacks the recorded commit: {why}"))
    }

    /// Returns one location, or all that have open incidents. Each element has `id`, the number of
    /// open `incidents`, and the latest `spans` in which a side acted alone.
    ///
    /// # Errors
    /// The location does not exist, or the node rejects the query or does not respond.
    pub fn incidents(&self, location: Option<&str>) -> Result<Value, LocationError> {
        location.map(|id| self.entry("location", id)).transpose()?;
        let mut reports = Vec::new();
        for Stored { id, in_charge, .. } in view::<LocationList>(&self.locations("")?).locations {
            let incidents = in_charge.unwrap_or_default().incidents;
            if location.map_or(incidents != 0, |wanted| wanted == id) {
                let spans = self.lookup::<Ledger>("ledger", &id)?.unwrap_or_default().fields.spans;
                reports.push(Incidents { id, incidents, spans });
            }
        }
        Ok(to_json(&reports))
    }

    /// As [`LocationCaller::change`], and also generates a secret, writes it to the new `file` and
    /// stores its public key in the record.
    ///
    /// # Errors
    /// As [`LocationCaller::change`]. The file is removed unless the error is
    /// [`LocationError::Unsure`].
    pub fn change_with_secret(
        &self,
        mut order: Value,
        file: &Path,
        note: &mut dyn FnMut(&str),
    ) -> Result<Value, LocationError> {
        let failed = |error| LocationError::Refused(format!("{}: {error}", file.display()));
        order["set"]["verifier"] = draw_location_secret(file).map_err(failed)?.into();
        self.change(&order, note).inspect_err(|error| {
            if !matches!(error, LocationError::Unsure(_)) {
                let _ = std::fs::remove_file(file); // no record has its public key
            }
        })
    }

    /// Generates a second secret for a location and writes it to the new `file`. Both secrets are
    /// accepted until [`LocationCaller::end_rotation`].
    ///
    /// # Errors
    /// As [`LocationCaller::change`].
    pub fn begin_rotation(&self, location: &str, file: &Path) -> Result<Value, LocationError> {
        let order = location_order("create", ("secret", location), 0, Map::new());
        self.change_with_secret(order, file, &mut |_| {})
    }

    /// Keeps only the new secret if `new` is true, otherwise only the old one. Connections
    /// authenticated with the other secret are closed.
    ///
    /// # Errors
    /// No rotation is in progress, or as [`LocationCaller::change`]. Retrying is safe.
    pub fn end_rotation(&self, location: &str, new: bool) -> Result<Value, LocationError> {
        let next = self.lookup::<Secret>("secret", location)?;
        let none = || {
            LocationError::Refused(format!(
                "location {location:?} has no secret rotation in progress"
            ))
        };
        let Stored { entry: after, fields, .. } = next.ok_or_else(none)?;
        if new {
            self.edit(("location", location), to_json(&fields))?;
        }
        self.change(&location_order("remove", ("secret", location), after, Map::new()), &mut |_| {})
    }

    /// As [`LocationCaller::find`], with the fields as a `T`.
    pub fn lookup<T: DeserializeOwned + Default>(
        &self,
        kind: &str,
        id: &str,
    ) -> Result<Option<Stored<T>>, LocationError> {
        Ok(view(&self.find(kind, id)?))
    }

    fn ask(&self, request: &Request, route: Route) -> Result<Value, LocationError> {
        let reply = self.node.ask(request, route)?;
        reply.map_err(|refusal| LocationError::Refused(self.node.explain(&refusal)))
    }

    /// Submits a command built by [`location_order`], resending it until its outcome is known.
    /// `note` receives warnings. Returns the record, or JSON null after a removal.
    ///
    /// # Errors
    /// The change is rejected, its outcome is unknown, or the node does not respond.
    pub fn change(
        &self,
        order: &Value,
        note: &mut dyn FnMut(&str),
    ) -> Result<Value, LocationError> {
        let begin = Instant::now();
        let (mut order_at, mut reported, mut given) = (begin, Vec::new(), false);
        let (kind, id) = (text_of(&order["kind"]), text_of(&order["id"]));
        loop {
            if Instant::now() >= order_at {
                order_at = Instant::now() + ORDER_INTERVAL;
                let answer = match self.ask(&Request::Location(order.clone()), Route::Leader) {
                    Ok(answer) => answer,
                    Err(error) if given => {
                        // An earlier attempt may have committed, and caused this refusal.
                        return match self
                            .find(kind, id)
                            .map(|found| (change_status(order, &found), found))
                        {
                            Ok((ChangeStatus::Done, found)) => Ok(found),
                            _ => Err(LocationError::Unsure(error.to_string())),
                        };
                    }
                    Err(error) => return Err(error),
                };
                for warning in read_or_default::<Warnings>(&answer).warnings {
                    if !reported.contains(&warning) {
                        note(&warning);
                        reported.push(warning);
                    }
                }
                given = true;
            }
            let unsure = |error: LocationError| LocationError::Unsure(error.to_string());
            let found = self.find(kind, id).map_err(unsure)?;
            match change_status(order, &found) {
                ChangeStatus::Done => return Ok(found),
                ChangeStatus::Refused(why) => return Err(LocationError::Refused(why)),
                ChangeStatus::Unknown(why) => return Err(LocationError::Unsure(why)),
                ChangeStatus::Open => {}
            }
            if begin.elapsed() >= self.patience {
                let text = "the change has not committed yet (no quorum, or the log is full) and \
                     may still commit; check `quorate location show` before retrying";
                return Err(LocationError::Unsure(text.into()));
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// Sets the fields in the JSON object `set` on an existing record.
    ///
    /// # Errors
    /// As [`LocationCaller::change`].
    pub fn edit(&self, (kind, id): (&str, &str), set: Value) -> Result<Value, LocationError> {
        let Value::Object(set) = set else {
            return Err(LocationError::Refused("the fields to set must be a JSON object".into()));
        };
        let order = location_order("edit", (kind, id), self.entry(kind, id)?, set);
        self.change(&order, &mut |_| {})
    }

    /// Revokes the client called `name`, or allows it again if `may_ask` is true. An offline edge
    /// learns of this when it reconnects. Returns the location's client record.
    ///
    /// # Errors
    /// As [`LocationCaller::change`].
    pub fn let_client(
        &self,
        location: &str,
        name: &str,
        may_ask: bool,
    ) -> Result<Value, LocationError> {
        let kind = "clients";
        self.entry("location", location)?;
        let mut tries = 0;
        loop {
            tries += 1;
            let found = self.find(kind, location)?;
            let clients: Option<Stored<Clients>> = view(&found);
            let (act, after) = clients.as_ref().map_or(("create", 0), |now| ("edit", now.entry));
            let mut revoked = clients.unwrap_or_default().fields.revoked;
            if revoked.iter().any(|one| one == name) != may_ask {
                return Ok(found);
            }
            if may_ask {
                revoked.retain(|one| one != name);
            } else {
                revoked.push(name.into());
            }

            let set = Map::from_iter([("revoked".to_owned(), revoked.into())]);
            match self.change(&location_order(act, (kind, location), after, set), &mut |_| {}) {
                Err(LocationError::Refused(_)) if tries < TRIES_MAX => {}
                done => return done,
            }
        }
    }
}

/// Builds a command for [`LocationCaller::change`], with a random ID that makes it idempotent.
///
/// `what` is `create`, `edit` or `remove`. `after` is the entry that last changed the record, or 0
/// to create it: the command is rejected if the record has changed since.
#[must_use]
pub fn location_order(
    what: &str,
    (kind, id): (&str, &str),
    after: u64,
    set: Map<String, Value>,
) -> Value {
    let mut order =
        json!({"do": what, "kind": kind, "id": id, "after": after, "order": random_id()});
    order["set"] = set.into();
    order
}

/// The result of a change, judging by the current record.
#[derive(PartialEq, Debug)]
enum ChangeStatus {
    Open,
    Done,
    Refused(String),
    Unknown(String),
}

fn change_status(order: &Value, found: &Value) -> ChangeStatus {
    let current: Stored<()> = view(found);
    let (now, before) = (current.entry, order["after"].as_u64().unwrap_or(0));
    let applied =
        if found.is_null() { order["do"] == "remove" } else { order["order"] == current.order };
    if applied {
        return ChangeStatus::Done;
    }
    if now == before {
        return ChangeStatus::Open;
    }
    if found.is_null() {
        return ChangeStatus::Unknown("the record was removed concurrently".into());
    }
    let by = escape::text(&current.by);
    if current.after == before {
        return ChangeStatus::Refused(format!(
            "conflict: changed concurrently by {by} (entry {now}); nothing was changed"
        ));
    }
    ChangeStatus::Unknown(format!(
        "changed several times concurrently, last by {by} (entry {now}); check whether your \
         change took effect"
    ))
}

pub(crate) fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_came_of_an_order_is_known_by_what_is_there() {
        let edit = json!({"do": "edit", "after": 5, "order": 77});
        let there = |entry: u64, order: u64, after: u64| json!({"entry": entry, "order": order, "after": after, "by": "ann"});
        assert_eq!(change_status(&edit, &there(5, 1, 0)), ChangeStatus::Open);
        assert_eq!(change_status(&edit, &there(8, 77, 5)), ChangeStatus::Done);
        assert!(matches!(change_status(&edit, &there(8, 2, 5)), ChangeStatus::Refused(_)));
        assert!(matches!(change_status(&edit, &there(9, 2, 8)), ChangeStatus::Unknown(_)));
        assert!(matches!(change_status(&edit, &Value::Null), ChangeStatus::Unknown(_)));
        let create = json!({"do": "create", "after": 0, "order": 77});
        assert_eq!(change_status(&create, &Value::Null), ChangeStatus::Open);
        let remove = json!({"do": "remove", "after": 5, "order": 77});
        assert_eq!(change_status(&remove, &there(5, 1, 0)), ChangeStatus::Open);
        assert_eq!(change_status(&remove, &Value::Null), ChangeStatus::Done);
    }
}
