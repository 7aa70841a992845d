//! Collects what the page shows. `web/api.js` describes the JSON.

use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::events::RecentEvents;
use crate::http::bridge::{Bridge, BridgeError, Caller};
use quorate_admin::authorization::Role;
use quorate_admin::group::{GroupStatus, MemberRow};
use quorate_admin::protocol::edges::{Edge, Edges};
use quorate_admin::protocol::views::{
    CounterStatus, RecordAnswer, RecordKeys, Verbatim, read_or_default,
};
use quorate_admin::protocol::{Request, Route, codec};
use quorate_admin::status;

/// All browsers share an answer for this long, so their number does not load the cluster.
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
    "histories",
    "term",
    "since",
    "sequence",
    "sites",
    "durability",
    "upgrade",
];

/// The answer to `locations`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LocationList {
    locations: Vec<ConsoleLocation>,
}

/// A row of the page's location table. The JSON values reach the page unchanged.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ConsoleLocation {
    id: Option<String>,
    name: Value,
    description: Value,
    failover: Value,
    held: Value,
    profile: Value,
    timeout_ms: Value,
    commit: Value,
    /// `None` if the location has never had an edge, or the leader does not answer.
    edge: Option<Edge>,
    in_charge: Option<Verbatim<IncidentCount>>,
    /// Present only if the location's ledger was read.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    spans: Option<Value>,
}

#[derive(Serialize, Deserialize)]
struct IncidentCount {
    incidents: Option<u64>,
}

struct Survey {
    /// Needs no login, like `/metrics`.
    public: Value,
    /// The members with their addresses and error texts.
    members: Vec<ConsoleMember>,
}

/// A row of the page's member table.
#[derive(Serialize)]
struct ConsoleMember {
    #[serde(flatten)]
    row: MemberRow,
    solo: bool,
    /// Present only after a login.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
}

/// The part of a status that the page's charts need. The values reach the page unchanged.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LoadStatus {
    started: Value,
    latency: CommitLatency,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CommitLatency {
    commit: Value,
}

/// The last result of a query, and when it arrived.
type Cache<T> = Mutex<Option<(Instant, Result<Rc<T>, BridgeError>)>>;

#[derive(Default)]
pub(crate) struct ConsoleState {
    survey: Cache<Survey>,
    locations: Cache<Vec<ConsoleLocation>>,
    output: Cache<Value>,
    fix: Cache<Value>,
    events: Mutex<RecentEvents>,
}

impl ConsoleState {
    pub(super) async fn public(&self, bridge: &Bridge) -> Result<Value, BridgeError> {
        Ok(cached(&self.survey, Survey::take(bridge)).await?.public.clone())
    }

    /// The state for an operator who has logged in.
    pub(super) async fn full(
        &self,
        bridge: &Bridge,
        data_dir: &Path,
    ) -> Result<Value, BridgeError> {
        let survey = cached(&self.survey, Survey::take(bridge)).await?;
        let mut state = survey.public.clone();
        state["members"] = json!(survey.members);
        let has_leader = survey.members.iter().any(|member| is_live_leader(&member.row));
        let located = cached(&self.locations, locations(bridge, has_leader)).await?;
        state["locations"] = json!(located.as_slice());
        state["output"] =
            Value::clone(&*cached(&self.output, super::streams::collect(bridge)).await?);
        state["fix"] = Value::clone(&*cached(&self.fix, fix_sessions(bridge)).await?);
        let events = self.events.lock().await.read(data_dir.to_owned()).await;
        state["events"] = match events {
            Ok(events) => events.into(),
            Err(error) => format!("The node cannot read its event file: {error}").into(),
        };
        Ok(state)
    }
}

/// Runs `query` unless the cache is fresh. Failures are cached too, so waiting requests fail together.
async fn cached<T>(
    cache: &Cache<T>,
    query: impl Future<Output = Result<T, BridgeError>>,
) -> Result<Rc<T>, BridgeError> {
    let mut last = cache.lock().await;
    if let Some((_, result)) = last.as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX) {
        return result.clone();
    }
    let result = query.await.map(Rc::new);
    *last = Some((Instant::now(), result.clone()));
    result
}

impl Survey {
    async fn take(bridge: &Bridge) -> Result<Self, BridgeError> {
        let viewer = viewer();
        let group = bridge.ask_and_wait(&viewer, &Request::Group.to_string()).await?;
        let group: GroupStatus = read_or_default(&group);
        // A leader that has just died must not hold up the page. Only a member that answered has a version.
        let leader = if group.members.iter().any(is_live_leader) {
            bridge.ask_and_wait(&viewer, &Route::Leader.line(&Request::Status)).await?
        } else {
            Value::Null
        };
        let sample = bridge.sample().await?;
        let own = codec::to_json(&sample.status);

        let (mut members, mut redacted) = (Vec::new(), Vec::new());
        for row in group.members {
            let mut listed = sample.members.members.iter().map(|located| &located.member);
            let Some(member) = listed.find(|member| row.node == member.node) else { continue };
            let solo = member.solo;
            redacted.push(ConsoleMember {
                row: without_error_texts(row.clone()),
                solo,
                address: None,
            });
            members.push(ConsoleMember { row, solo, address: Some(member.data.clone()) });
        }

        let waits = select(&leader["words"], &["timers_waiting_ms", "holds_calls", "calls_held"]);
        let mut status = select(&own, STATUS_KEYS);
        // A follower's own time moves whenever it has lost touch with the same leader.
        if leader["term"] == own["term"] && own["quorum"] == true {
            status["since"] = leader["since"].clone();
        }
        let leader: LoadStatus = read_or_default(&leader);
        let LoadStatus { started, .. } = read_or_default(&own);
        let CounterStatus { counters } = read_or_default(&own);
        let load = json!({
            "started": started,
            "clock_ns": counters.clock,
            "commands": counters.commands_applied,
            "leader_started": leader.started,
            "latency": leader.latency.commit,
        });
        let public = json!({"status": status, "members": redacted, "load": load, "waits": waits});
        Ok(Self { public, members })
    }
}

async fn locations(bridge: &Bridge, has_leader: bool) -> Result<Vec<ConsoleLocation>, BridgeError> {
    let viewer = viewer();
    let records = bridge.ask(&viewer, &Request::Locations(None, None).to_string()).await?;
    let LocationList { mut locations } = read_or_default(&records);
    // A request to a dead leader would delay the whole page.
    if has_leader && !locations.is_empty() {
        let answer = bridge.ask_and_wait(&viewer, &Route::Leader.line(&Request::Edges(None))).await;
        let Edges { edges, .. } = read_or_default(&answer.unwrap_or_default());
        for location in &mut locations {
            location.edge =
                edges.iter().find(|edge| location.id.as_ref() == Some(&edge.location)).cloned();
        }
    }
    let with_incidents = locations
        .iter_mut()
        .filter(|one| one.in_charge.as_ref().and_then(|owner| owner.incidents) != Some(0));
    for location in with_incidents.take(LEDGERS_MAX) {
        let id = location.id.clone();
        let line = Request::Locations(Some("ledger".to_owned()), id).to_string();
        let RecordAnswer { record, .. } = read_or_default(&bridge.ask(&viewer, &line).await?);
        location.spans = Some(read_or_default::<RecordKeys>(&record).spans);
    }
    Ok(locations)
}

/// The first page of the FIX sessions, or null if the service has none.
async fn fix_sessions(bridge: &Bridge) -> Result<Value, BridgeError> {
    let answer = bridge.ask(&viewer(), &Request::ListFix(None).to_string()).await?;
    Ok(codec::decode(answer).unwrap_or_default())
}

/// The cause of a failure can name files, so it needs a login.
fn without_error_texts(mut member: MemberRow) -> MemberRow {
    if let Some(problems) = member.problems_without_causes.take() {
        member.problems = problems;
    }
    if let Some(restart) = &mut member.restart {
        restart.failure = None;
    }
    member
}

fn is_live_leader(row: &MemberRow) -> bool {
    row.role == Some(status::Role::Leader) && row.version.is_some()
}

fn viewer() -> Caller {
    Caller { name: "console".to_owned(), role: Role::View }
}

fn select(object: &Value, keys: &[&str]) -> Value {
    keys.iter().map(|key| (*key, object[*key].clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_problems_have_no_error_text() {
        let member = serde_json::json!({
            "problems": ["snapshot failed: /data/x: full"],
            "problems_without_causes": ["snapshot failed"],
            "restart": { "failure": "cannot open /data/y" },
        });
        let shown = without_error_texts(serde_json::from_value(member).unwrap());
        assert_eq!(shown.problems, ["snapshot failed"]);
        assert!(!codec::to_json(&shown).to_string().contains("/data"));
    }
}
