//! The schema that the cluster has recorded, and the conversion of messages by it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Bytes;
use quorate_machine::typed::Schema;
use quorate_machine::typed::schema::Shape;
use quorate_sdk::client::shared::Client;
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::problem::{Kind, Problem};
use crate::report;

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// The gateway is cut off if no node answers for this long, or for its timeout if that is shorter.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds the load that invalid requests put on the nodes.
const REFRESH_PAUSE: Duration = Duration::from_millis(20);
/// A longer message is converted without holding up the other requests of its thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// Selects the layout of one kind of message.
pub type Part = fn(&Schema) -> &Shape;

/// One answer of the cluster.
pub struct Recorded {
    /// `None` if the service is not a typed one.
    pub schema: Option<Schema>,
    pub openapi: OnceLock<Bytes>,
}

impl Recorded {
    pub fn typed(&self) -> Result<&Schema, Problem> {
        let detail = "the cluster's service has no schema, and the gateway needs a typed service";
        self.schema.as_ref().ok_or_else(|| Kind::Unsupported.because(detail))
    }

    pub fn decode<'a>(
        &'a self,
        shape: impl FnOnce(&'a Schema) -> Option<&'a Shape>,
        bytes: &[u8],
    ) -> Option<Value> {
        let schema = self.schema.as_ref()?;
        convert(bytes.len(), || schema.decode_quoted(shape(schema)?, bytes).ok())
    }

    fn encode(&self, part: Part, json: &str) -> Result<Vec<u8>, Problem> {
        let schema = self.typed()?;
        convert(json.len(), || schema.encode_quoted(part(schema), json)).map_err(|error| {
            let problem = Kind::Invalid.because(&error);
            if error.path().is_empty() { problem } else { problem.with("path", error.path()) }
        })
    }
}

fn convert<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes > INLINE_BYTES_MAX { tokio::task::block_in_place(work) } else { work() }
}

#[derive(Default)]
struct State {
    recorded: Option<Arc<Recorded>>,
    /// When the last finished fetch began.
    asked_at: Option<Instant>,
    /// Why that fetch failed.
    failure: Option<String>,
}

pub struct Schemas {
    state: watch::Receiver<State>,
    wanted: Arc<Notify>,
}

impl Schemas {
    /// Starts a task that keeps the schema current.
    pub fn follow(client: &Client, timeout: Duration) -> Self {
        let client = client.with_timeout(timeout.min(FETCH_TIMEOUT));
        let (sender, state) = watch::channel(State::default());
        let wanted = Arc::new(Notify::new());
        tokio::spawn(fetch_forever(client, sender, Arc::clone(&wanted)));
        Self { state, wanted }
    }

    pub fn current(&self) -> Option<Arc<Recorded>> {
        self.state.borrow().recorded.clone()
    }

    pub fn check_ready(&self) -> Result<(), Problem> {
        self.check_reachable()?;
        self.current().map(drop).ok_or_else(|| unavailable(&self.state.borrow()))
    }

    /// Fails if no node has answered the last fetch.
    pub fn check_reachable(&self) -> Result<(), Problem> {
        let state = self.state.borrow();
        if state.failure.is_some() { Err(unavailable(&state)) } else { Ok(()) }
    }

    /// Ends when [`Schemas::check_reachable`] fails.
    pub async fn cut_off(&self) {
        // It cannot fail, because the task that has the sender never ends.
        let _ = self.state.clone().wait_for(|it| it.failure.is_some()).await;
    }

    /// Waits for a fetch that begins after this call. Concurrent calls share it.
    pub async fn refresh(&self, deadline: Instant) -> Result<Arc<Recorded>, Problem> {
        let now = Some(Instant::now());
        self.wanted.notify_one();
        let mut state = self.state.clone();
        let is_fresh = timeout_at(deadline, state.wait_for(|it| it.asked_at >= now)).await.is_ok();
        let state = state.borrow();
        match &state.recorded {
            Some(recorded) if is_fresh && state.failure.is_none() => Ok(Arc::clone(recorded)),
            _ => Err(unavailable(&state)),
        }
    }

    /// Only a schema that was just fetched can refuse JSON, because the service may have been upgraded.
    pub async fn encode(
        &self,
        part: Part,
        body: &[u8],
        deadline: Instant,
    ) -> Result<Vec<u8>, Problem> {
        let json = str::from_utf8(body)
            .map_err(|error| Kind::Invalid.because(format!("the body is not UTF-8: {error}")))?;
        let json = json.trim_start_matches('\u{feff}');
        match self.current().map(|recorded| recorded.encode(part, json)) {
            Some(Ok(bytes)) => Ok(bytes),
            // No schema accepts this.
            Some(Err(problem)) if serde_json::from_str::<IgnoredAny>(json).is_err() => Err(problem),
            _ => self.refresh(deadline).await?.encode(part, json),
        }
    }

    pub async fn decode(&self, part: Part, bytes: &[u8], deadline: Instant) -> Option<Value> {
        let decode = |recorded: Arc<Recorded>| recorded.decode(|schema| Some(part(schema)), bytes);
        match self.current().and_then(decode) {
            Some(value) => Some(value),
            None => decode(self.refresh(deadline).await.ok()?),
        }
    }
}

fn unavailable(state: &State) -> Problem {
    Kind::Unavailable.because(state.failure.as_deref().unwrap_or("no node has sent the schema"))
}

async fn fetch_forever(client: Client, state: watch::Sender<State>, wanted: Arc<Notify>) {
    loop {
        let asked_at = Instant::now();
        let fetched = client.schema().await;
        let had_failed = state.borrow().failure.is_some();
        match &fetched {
            Err(error) if !had_failed => report("warning", format!("no node answers: {error}")),
            Ok(_) if had_failed => report("note", "a node answers again"),
            _ => {}
        }
        let pause = if fetched.is_ok() { REFRESH_INTERVAL } else { REFRESH_PAUSE * 10 };
        state.send_modify(|state| {
            state.asked_at = Some(asked_at);
            state.failure = fetched.as_ref().err().map(ToString::to_string);
            if let Ok(schema) = fetched {
                let same = state.recorded.take().filter(|recorded| recorded.schema == schema);
                let new = || Arc::new(Recorded { schema, openapi: OnceLock::new() });
                state.recorded = Some(same.unwrap_or_else(new));
            }
        });
        sleep(REFRESH_PAUSE).await;
        let _ = timeout(pause, wanted.notified()).await;
    }
}
