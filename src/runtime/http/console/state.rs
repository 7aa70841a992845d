//! Collects what the page shows. `web/api.js` describes the JSON.

use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::events::RecentEvents;
use crate::runtime::admin::commands::{Role, answer};
use crate::runtime::http::bridge::{Bridge, BridgeError, Caller};

/// All browsers share one survey for this long, so their number does not load the group.
const AGE_MAX: Duration = Duration::from_millis(400);
/// The locations with open incidents whose ledgers are read.
const LEDGERS_MAX: usize = 16;

const STATUS_KEYS: &[&str] = &[
    "node",
    "name",
    "group_name",
    "service",
    "leader",
    "quorum",
    "generation",
    "term",
    "since",
    "sequence",
    "durability",
];
const LOCATION_KEYS: &[&str] =
    &["id", "name", "description", "failover", "held", "profile", "timeout_ms", "in_charge"];

struct Survey {
    /// Needs no login, like `/metrics`.
    public: Value,
    /// The data address of each member in `public`.
    addresses: Vec<Value>,
}

#[derive(Default)]
pub(crate) struct ConsoleState {
    survey: Mutex<Option<(Instant, Rc<Survey>)>>,
    events: Mutex<RecentEvents>,
}

impl ConsoleState {
    pub(super) async fn public(&self, bridge: &Bridge) -> Result<Value, BridgeError> {
        Ok(self.survey(bridge).await?.public.clone())
    }

    /// The state for an operator who has logged in.
    pub(super) async fn full(
        &self,
        bridge: &Bridge,
        data_dir: &Path,
    ) -> Result<Value, BridgeError> {
        let survey = self.survey(bridge).await?;
        let mut state = survey.public.clone();
        for (place, address) in survey.addresses.iter().enumerate() {
            state["members"][place]["address"] = address.clone();
        }
        state["locations"] = locations(bridge).await?.into();
        let events = self.events.lock().await.read(data_dir.to_owned()).await;
        state["events"] = match events {
            Ok(events) => events.into(),
            Err(error) => format!("The node cannot read its event file: {error}").into(),
        };
        Ok(state)
    }

    async fn survey(&self, bridge: &Bridge) -> Result<Rc<Survey>, BridgeError> {
        let mut cached = self.survey.lock().await;
        if let Some((_, survey)) = cached.as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX) {
            return Ok(Rc::clone(survey));
        }
        let survey = Rc::new(Survey::take(bridge).await?);
        *cached = Some((Instant::now(), Rc::clone(&survey)));
        Ok(survey)
    }
}

impl Survey {
    async fn take(bridge: &Bridge) -> Result<Self, BridgeError> {
        let viewer = viewer();
        let group = bridge.ask_and_wait(&viewer, "group").await?;
        // A leader that has just died must not hold up the page. Only a member that answered has a version.
        let answers = |row: &Value| row["role"] == "leader" && row["version"].is_string();
        let leader = if items(&group["members"]).any(answers) {
            bridge.ask_and_wait(&viewer, "lead status").await?
        } else {
            Value::Null
        };
        let sample = bridge.sample().await?;
        let own = answer(&sample.status);

        let (mut members, mut addresses) = (Vec::new(), Vec::new());
        for row in items(&group["members"]) {
            let mut listed = sample.members.members.iter().map(|located| &located.member);
            let Some(member) = listed.find(|member| row["node"] == member.node) else { continue };
            let mut row = row.clone();
            row["solo"] = member.solo.into();
            members.push(row);
            addresses.push(member.data.as_str().into());
        }

        let load = json!({
            "started": own["started"],
            "clock_ns": own["words"]["clock"],
            "commands": own["words"]["commands_applied"],
            "leader_started": leader["started"],
            "latency": leader["latency"]["commit"],
        });
        let public = json!({"status": select(&own, STATUS_KEYS), "members": members, "load": load});
        Ok(Self { public, addresses })
    }
}

async fn locations(bridge: &Bridge) -> Result<Vec<Value>, BridgeError> {
    let viewer = viewer();
    let records = bridge.ask(&viewer, "locations").await?;
    let mut locations: Vec<_> =
        items(&records["locations"]).map(|record| select(record, LOCATION_KEYS)).collect();
    let troubled = locations.iter_mut().filter(|one| one["in_charge"]["incidents"] != 0);
    for location in troubled.take(LEDGERS_MAX) {
        let line = format!("locations ledger {}", location["id"].as_str().unwrap_or_default());
        location["spans"] = bridge.ask(&viewer, &line).await?["record"]["spans"].clone();
    }
    Ok(locations)
}

fn viewer() -> Caller {
    Caller { name: "console".to_owned(), role: Role::View }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn select(object: &Value, keys: &[&str]) -> Value {
    keys.iter().map(|key| (*key, object[*key].clone())).collect()
}
