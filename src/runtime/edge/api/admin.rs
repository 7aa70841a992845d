//! The operator's API for locations, used by `quorate location`. It talks to a node's admin socket,
//! and the node forwards changes to the leader.

use core::fmt;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use crate::runtime::admin::socket::{ask_leader, ask_value, with_the_leader};
use crate::runtime::edge::net::secret::draw_location_secret;

/// How often it is looked what came of something.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// A leader without room, or without a quorum, does not keep the order: it is given again.
const ORDER_INTERVAL: Duration = Duration::from_millis(250);
/// How often a change is tried that somebody else was faster with.
pub(crate) const TRIES_MAX: u32 = 16;

/// Reads and changes locations, systems and modules through a node's admin socket.
///
/// Every call blocks. Results are JSON with the keys that `quorate location --json` prints. A
/// `kind` is `"location"`, `"system"` or `"module"`.
#[derive(Clone, Debug)]
pub struct LocationCaller {
    socket: PathBuf,
    patience: Duration,
    cancel: Arc<AtomicBool>,
}

/// Why a [`LocationCaller`] operation did not complete.
#[derive(Debug)]
pub enum LocationError {
    /// The operation was rejected and changed nothing.
    Refused(String),
    /// The outcome is unknown: the change may have been applied, or may be applied later.
    Unsure(String),
    /// The admin socket did not respond. Nothing was changed.
    Unanswered(io::Error),
}

impl fmt::Display for LocationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(why) | Self::Unsure(why) => f.write_str(why),
            Self::Unanswered(error) => write!(f, "no node answers: {error}"),
        }
    }
}

impl core::error::Error for LocationError {}

impl From<io::Error> for LocationError {
    fn from(error: io::Error) -> Self {
        Self::Unanswered(error)
    }
}

impl LocationCaller {
    /// Uses the node whose admin socket is `socket`, and waits up to `patience` for each change to
    /// commit.
    #[must_use]
    pub fn new(socket: &Path, patience: Duration) -> Self {
        Self { socket: socket.into(), patience, cancel: Arc::default() }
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

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns this node's view of all records if `which` is empty, or of one if it is `"KIND ID"`.
    ///
    /// # Errors
    /// The node rejects the query or does not respond.
    pub fn locations(&self, which: &str) -> Result<Value, LocationError> {
        taken(ask_value(&self.socket, format!("locations {which}").trim_end())?)
    }

    /// Returns one record, or JSON null if it does not exist.
    ///
    /// # Errors
    /// The node rejects the query or does not respond.
    pub fn find(&self, kind: &str, id: &str) -> Result<Value, LocationError> {
        if id.contains(char::is_whitespace) {
            return Ok(Value::Null); // no id has any
        }
        Ok(self.locations(&format!("{kind} {id}"))?["record"].take())
    }

    /// Returns the number of the log entry that last changed a record. Pass it to
    /// [`location_order`] for a conditional change.
    ///
    /// # Errors
    /// The record does not exist, or the node rejects the query or does not respond.
    pub fn entry(&self, kind: &str, id: &str) -> Result<u64, LocationError> {
        let missing = || LocationError::Refused(format!("{kind} {id:?} does not exist"));
        self.find(kind, id)?["entry"].as_u64().ok_or_else(missing)
    }

    /// Changes a location's ownership and returns the location once that has happened. `what` is
    /// `take-over`, `void`, `restore` or `ack`.
    ///
    /// # Errors
    /// The leader rejects the request, or it does not complete in time.
    pub fn want(&self, what: &str, id: &str) -> Result<Value, LocationError> {
        let is_done = |charge: &Value| match what {
            "restore" => charge["who"] == "edge",
            "ack" => charge["incidents"] == 0,
            _ => charge["who"] == "group",
        };
        let kind = "location";
        let order = location_order(what, (kind, id), self.entry(kind, id)?, Map::new());
        self.lead(&format!("location {order}"))?;
        let begin = Instant::now();
        loop {
            let found = self.find(kind, id)?;
            if is_done(&found["in_charge"]) {
                return Ok(found);
            }
            if begin.elapsed() >= self.patience {
                let text = "the request was accepted but has not completed; check `quorate \
                     location show`";
                return Err(LocationError::Unsure(text.into()));
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// Returns one location, or all that have open incidents. Each element has `id`, the number of
    /// open `incidents`, and the latest `spans` in which a side acted alone.
    ///
    /// # Errors
    /// The location does not exist, or the node rejects the query or does not respond.
    pub fn incidents(&self, location: Option<&str>) -> Result<Value, LocationError> {
        location.map(|id| self.entry("location", id)).transpose()?;
        let all = self.locations("")?;
        let mut told = Vec::new();
        for one in all["locations"].as_array().into_iter().flatten() {
            let (id, incidents) = (text_of(&one["id"]), &one["in_charge"]["incidents"]);
            if location.map_or(*incidents != 0, |wanted| wanted == id) {
                let spans =
                    self.find("ledger", id)?["spans"].as_array().cloned().unwrap_or_default();
                told.push(json!({"id": id, "incidents": incidents, "spans": spans}));
            }
        }
        Ok(told.into())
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
                let _ = std::fs::remove_file(file); // nobody will ever know how to check it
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
        let next = self.find("secret", location)?;
        let none = || LocationError::Refused(format!("location {location:?} has no secret rotation in progress"));
        let after = next["entry"].as_u64().ok_or_else(none)?;
        if new {
            self.edit(("location", location), json!({"verifier": next["verifier"]}))?;
        }
        self.change(&location_order("remove", ("secret", location), after, Map::new()), &mut |_| {})
    }

    fn lead(&self, order: &str) -> Result<Value, LocationError> {
        taken(ask_leader(&self.socket, order)?).map_err(|error| match error {
            LocationError::Refused(why) => {
                LocationError::Refused(with_the_leader(&self.socket, &why))
            }
            other => other,
        })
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
        let (mut order_at, mut told, mut given) = (begin, Vec::new(), false);
        let (kind, id) = (text_of(&order["kind"]), text_of(&order["id"]));
        loop {
            if Instant::now() >= order_at {
                order_at = Instant::now() + ORDER_INTERVAL;
                let answer = match self.lead(&format!("location {order}")) {
                    Ok(answer) => answer,
                    Err(error) if given => {
                        // It may have come to something in the meantime, by which it is refused now.
                        return match self.find(kind, id).map(|found| (fate(order, &found), found)) {
                            Ok((Fate::Done, found)) => Ok(found),
                            _ => Err(LocationError::Unsure(error.to_string())),
                        };
                    }
                    Err(error) => return Err(error),
                };
                for warning in answer["warnings"].as_array().into_iter().flatten() {
                    if !told.contains(warning) {
                        note(text_of(warning));
                        told.push(warning.clone());
                    }
                }
                given = true;
            }
            let unsure = |error: LocationError| LocationError::Unsure(error.to_string());
            let found = self.find(kind, id).map_err(unsure)?;
            match fate(order, &found) {
                Fate::Done => return Ok(found),
                Fate::Refused(why) => return Err(LocationError::Refused(why)),
                Fate::Unknown(why) => return Err(LocationError::Unsure(why)),
                Fate::Open => {}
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
            let mut revoked = found["revoked"].as_array().cloned().unwrap_or_default();
            if revoked.iter().any(|one| one == name) != may_ask {
                return Ok(found);
            }
            if may_ask {
                revoked.retain(|one| one != name);
            } else {
                revoked.push(name.into());
            }
            let (act, after) = found["entry"].as_u64().map_or(("create", 0), |now| ("edit", now));
            let set = Map::from_iter([("revoked".to_owned(), revoked.into())]);
            match self.change(&location_order(act, (kind, location), after, set), &mut |_| {}) {
                Err(LocationError::Refused(_)) if tries < TRIES_MAX => {}
                done => return done,
            }
        }
    }
}

fn taken(answer: Value) -> Result<Value, LocationError> {
    match answer["error"].as_str() {
        Some(why) => Err(LocationError::Refused(why.to_owned())),
        None => Ok(answer),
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
    let mut order = json!({"do": what, "kind": kind, "id": id, "after": after, "order": drawn()});
    order["set"] = set.into();
    order
}

/// A number that nobody else draws.
pub(crate) fn drawn() -> u64 {
    RandomState::new().hash_one(0_u8) | 1
}

/// What has come of an order, by what is there.
#[derive(PartialEq, Debug)]
enum Fate {
    Open,
    Done,
    Refused(String),
    Unknown(String),
}

fn fate(order: &Value, found: &Value) -> Fate {
    let removes = order["do"] == "remove";
    let (now, before) =
        (found["entry"].as_u64().unwrap_or(0), order["after"].as_u64().unwrap_or(0));
    if found["order"] == order["order"] || (removes && found.is_null()) {
        return Fate::Done;
    }
    if now == before {
        return Fate::Open;
    }
    if found.is_null() {
        return Fate::Unknown("the record was removed concurrently".into());
    }
    let by = text_of(&found["by"]);
    if found["after"] == order["after"] {
        return Fate::Refused(format!(
            "conflict: changed concurrently by {by} (entry {now}); nothing was changed"
        ));
    }
    Fate::Unknown(format!(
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
        assert_eq!(fate(&edit, &there(5, 1, 0)), Fate::Open);
        assert_eq!(fate(&edit, &there(8, 77, 5)), Fate::Done);
        assert!(matches!(fate(&edit, &there(8, 2, 5)), Fate::Refused(_)));
        assert!(matches!(fate(&edit, &there(9, 2, 8)), Fate::Unknown(_)));
        assert!(matches!(fate(&edit, &Value::Null), Fate::Unknown(_)));
        let create = json!({"do": "create", "after": 0, "order": 77});
        assert_eq!(fate(&create, &Value::Null), Fate::Open);
        let remove = json!({"do": "remove", "after": 5, "order": 77});
        assert_eq!(fate(&remove, &there(5, 1, 0)), Fate::Open);
        assert_eq!(fate(&remove, &Value::Null), Fate::Done);
    }
}
