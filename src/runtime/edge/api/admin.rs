//! Locations for programs: whatever `quorate location` does, asked and ordered at the admin socket of a node. What is for the
//! leader any node passes on.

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

/// Speaks to one node.
#[derive(Clone, Debug)]
pub struct LocationCaller {
    socket: PathBuf,
    patience: Duration,
    cancel: Arc<AtomicBool>,
}

/// Why something is not as it was wanted.
#[derive(Debug)]
pub enum LocationError {
    /// It was refused: nothing was done.
    Refused(String),
    /// It may have been done, or may still be.
    Unsure(String),
    /// Nobody answers at the socket: nothing was done.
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
    /// By way of the node with this admin socket; a change is waited for so long.
    #[must_use]
    pub fn new(socket: &Path, patience: Duration) -> Self {
        Self { socket: socket.into(), patience, cancel: Arc::default() }
    }

    /// The same, whose requests are cancelled once `cancel` is set, by any thread. Each still ends with what is true of it: not
    /// done if no module had it yet, else as the module says.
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

    /// What this node answers to `locations` and what follows.
    ///
    /// # Errors
    /// It refuses, or does not answer.
    pub fn locations(&self, which: &str) -> Result<Value, LocationError> {
        taken(ask_value(&self.socket, format!("locations {which}").trim_end())?)
    }

    /// One that is there, or null.
    ///
    /// # Errors
    /// The node refuses, or does not answer.
    pub fn find(&self, kind: &str, id: &str) -> Result<Value, LocationError> {
        if id.contains(char::is_whitespace) {
            return Ok(Value::Null); // no id has any
        }
        Ok(self.locations(&format!("{kind} {id}"))?["record"].take())
    }

    /// What holds of one: the entry by which it does.
    ///
    /// # Errors
    /// There is none; or the node refuses, or does not answer.
    pub fn entry(&self, kind: &str, id: &str) -> Result<u64, LocationError> {
        let missing = || LocationError::Refused(format!("there is no {kind} {id:?}"));
        self.find(kind, id)?["entry"].as_u64().ok_or_else(missing)
    }

    /// Has the leader see to it who is in charge of a location: `take-over`, `void`, `restore` or `ack`. Returns what is there
    /// then.
    ///
    /// # Errors
    /// It cannot be, or takes too long.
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
                let text = "it is wanted, and not done yet: see `quorate location show`";
                return Err(LocationError::Unsure(text.into()));
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// One location, or all with open incidents: of each `id`, how many `incidents` are open, and the newest `spans` in which
    /// either side was in charge by itself.
    ///
    /// # Errors
    /// There is no such location; or the node refuses, or does not answer.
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

    /// As [`LocationCaller::change`], with the verifier of a new secret, which is written into this new file.
    ///
    /// # Errors
    /// Why it was not done, and then the file is gone; or why it may not have been.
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

    /// Gives a location a second secret, in this new file: both are good until [`LocationCaller::end_rotation`].
    ///
    /// # Errors
    /// Why it was not done, or may not have been.
    pub fn begin_rotation(&self, location: &str, file: &Path) -> Result<Value, LocationError> {
        let order = location_order("create", ("secret", location), 0, Map::new());
        self.change_with_secret(order, file, &mut |_| {})
    }

    /// Leaves a location one secret: the `new` one, or the one that it had. Whoever was let in by the other one is turned out.
    ///
    /// # Errors
    /// Why it was not done, or may not have been: then it may be ordered again.
    pub fn end_rotation(&self, location: &str, new: bool) -> Result<Value, LocationError> {
        let next = self.find("secret", location)?;
        let none = || LocationError::Refused(format!("location {location:?} has no next secret"));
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

    /// Gives an [order](location_order) until something has come of it; `note` is told what is strange about what it says.
    /// Returns what is there then, null if it was removed.
    ///
    /// # Errors
    /// Why it was not done, or may not have been.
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
                let text = "it is not done yet, and may still be: no quorum, or no room; look, and ask again";
                return Err(LocationError::Unsure(text.into()));
            }
            sleep(LOOK_INTERVAL);
        }
    }

    /// Changes these fields of one that is there.
    ///
    /// # Errors
    /// Why it was not done, or may not have been.
    pub fn edit(&self, (kind, id): (&str, &str), set: Value) -> Result<Value, LocationError> {
        let Value::Object(set) = set else {
            return Err(LocationError::Refused("fields have names".into()));
        };
        let order = location_order("edit", (kind, id), self.entry(kind, id)?, set);
        self.change(&order, &mut |_| {})
    }

    /// Has neither side of a location let a client of this name ask any more, whatever its file says; or let it ask again. An
    /// edge that is cut off hears of it later. Returns what is known of the location's clients then.
    ///
    /// # Errors
    /// Why it was not done, or may not have been.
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

/// As a node takes it, with a number by which what came of it is found. `after` is the entry on which it was decided.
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
        return Fate::Unknown("it is not there any more: somebody removed it meanwhile".into());
    }
    let by = text_of(&found["by"]);
    if found["after"] == order["after"] {
        return Fate::Refused(format!(
            "changed meanwhile, by {by} (entry {now}): nothing was done"
        ));
    }
    Fate::Unknown(format!(
        "changed more than once meanwhile, last by {by} (entry {now}): see whether that is as wanted"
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
