//! Calls to other systems: the leader passes each service event to a handler of the program.
//!
//! [`Calls`] makes them side by side, and the log takes each outcome as a command. A program's plain
//! event handler is the simple case: one worker, one ordering key, no limit on attempts, no command.

mod schedule;
mod workers;

use std::fmt::{self, Display};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::limits::CALLS_MAX;
use quorate_base::link::outlet::{EventKey, EventReceiver, ServiceEvent};
use quorate_machine::typed::Message;

const CONCURRENCY: usize = 16;
const ATTEMPTS: u32 = 10;
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
const RETRY_MAX: Duration = Duration::from_secs(3600);

/// Gets an event and the number of the attempt, and returns the command for the service.
type Handler = Box<dyn FnMut(&ServiceEvent, u32) -> Result<Vec<u8>, String> + Send>;
type SharedHandler = Arc<dyn Fn(&ServiceEvent, u32) -> Result<Vec<u8>, String> + Send + Sync>;
type Lane = Box<dyn Fn(&[u8]) -> Result<u64, String> + Send + Sync>;
type Failure = Box<dyn Fn(&[u8], &str) -> Result<Vec<u8>, String> + Send + Sync>;

/// What calls need whose outcomes go into the log.
struct Results {
    lane: Lane,
    attempts_max: u32,
    failure: Failure,
}

struct Plan {
    /// One for each worker.
    handlers: Vec<Handler>,
    /// Without it, events are handled in order and only acknowledged.
    results: Option<Results>,
    /// The delay between two attempts doubles between these bounds.
    retry: (Duration, Duration),
}

/// Passes each event to `handler` in order, until it succeeds here or on a later leader.
#[doc(hidden)]
pub fn handle_in_order(
    mut handler: impl FnMut(&ServiceEvent) -> Result<(), String> + Send + 'static,
    events: EventReceiver,
) -> io::Result<()> {
    let handler: Handler = Box::new(move |event, _| handler(event).map(|()| Vec::new()));
    workers::start(Plan { handlers: vec![handler], results: None, retry: RETRY }, events)
}

/// One attempt at a call.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Call {
    /// Pass it to the other system, so that it can drop repeats.
    pub key: EventKey,
    /// The number of the event.
    pub number: u64,
    /// Counts from 1. A new leader starts again at 1.
    pub attempt: u32,
}

/// Makes a call to another system for each event `E` of a service, and gives the service the outcome
/// as a command `C`. Pass it to `Program::calls`, or [start](Calls::start) it beside an engine.
///
/// Only the leader makes calls. The service gets exactly one command for each event, with the
/// session 0. The other system may see a call again after a crash, with the same [`Call::key`].
/// Calls are held after a recovery that
/// may have lost entries, until an operator decides with the subcommand `calls`.
///
/// ```
/// use quorate::events::Calls;
/// # fn pay(key: &str, account: u32, cents: u64) -> std::io::Result<()> { Ok(()) }
///
/// // The event is `(account, cents)`, and the command is `(account, is_paid)`.
/// let calls: Calls<(u32, u64), (u32, bool)> = Calls::new(
///     |&(account, _)| account,
///     |call, &(account, cents)| pay(&call.key.to_string(), account, cents).map(|()| (account, true)),
///     |&(account, _), _error| (account, false),
/// )
/// .attempts(5);
/// ```
#[must_use = "no call is made until it is started"]
pub struct Calls<E, C> {
    handler: SharedHandler,
    results: Results,
    concurrency: usize,
    retry: (Duration, Duration),
    grace: Option<Duration>,
    types: PhantomData<fn(E) -> C>,
}

impl<E, C> fmt::Debug for Calls<E, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").field("concurrency", &self.concurrency).finish_non_exhaustive()
    }
}

impl<E: Message + 'static, C: Message + 'static> Calls<E, C> {
    /// Describes the calls of a typed service. A command may have 1,024 bytes when encoded.
    ///
    /// * `order` returns an event's ordering key. A call starts only after the service has the
    ///   outcomes of all earlier calls with that key.
    /// * `call` makes one attempt. After an error or a panic it is retried. It must set its own
    ///   timeouts, because a call that never returns occupies its thread and its ordering key.
    /// * `give_up` gets the first 256 bytes of the last attempt's error. The call may have taken
    ///   effect nevertheless, for example if only its answer was lost.
    pub fn new<K: Hash, X: Display>(
        order: impl Fn(&E) -> K + Send + Sync + 'static,
        call: impl Fn(&Call, &E) -> Result<C, X> + Send + Sync + 'static,
        give_up: impl Fn(&E, &str) -> C + Send + Sync + 'static,
    ) -> Self {
        let encode = |command: C| {
            let mut bytes = Vec::new();
            let encoded = command.encode(&mut bytes);
            encoded.map(|()| bytes).map_err(|error| format!("cannot encode its command: {error}"))
        };
        Self::with_codec(E::decode, encode, order, call, give_up)
    }
}

impl Calls<Box<[u8]>, Vec<u8>> {
    /// As [`Calls::new`], for a service of raw bytes.
    pub fn raw<K: Hash, X: Display>(
        order: impl Fn(&[u8]) -> K + Send + Sync + 'static,
        call: impl Fn(&Call, &[u8]) -> Result<Vec<u8>, X> + Send + Sync + 'static,
        give_up: impl Fn(&[u8], &str) -> Vec<u8> + Send + Sync + 'static,
    ) -> Self {
        Self::with_codec(
            |bytes| Some(bytes.into()),
            Ok,
            move |event| order(event),
            move |attempt, event| call(attempt, event),
            move |event, why| give_up(event, why),
        )
    }
}

impl<E: 'static, C: 'static> Calls<E, C> {
    fn with_codec<K: Hash, X: Display>(
        decode: fn(&[u8]) -> Option<E>,
        encode: fn(C) -> Result<Vec<u8>, String>,
        order: impl Fn(&E) -> K + Send + Sync + 'static,
        call: impl Fn(&Call, &E) -> Result<C, X> + Send + Sync + 'static,
        give_up: impl Fn(&E, &str) -> C + Send + Sync + 'static,
    ) -> Self {
        let decode = move |bytes: &[u8]| decode(bytes).ok_or("this build cannot decode it");
        let handler: SharedHandler = Arc::new(move |event, attempt| {
            let attempt = Call { key: event.key(), number: event.number(), attempt };
            encode(call(&attempt, &decode(event.bytes())?).map_err(|error| error.to_string())?)
        });
        // Keys with the same hash share a lane, which only orders more calls than necessary.
        let lane: Lane = Box::new(move |event| {
            let mut hasher = DefaultHasher::new();
            order(&decode(event)?).hash(&mut hasher);
            Ok(hasher.finish())
        });
        let failure: Failure = Box::new(move |event, why| encode(give_up(&decode(event)?, why)));
        Self {
            handler,
            results: Results { lane, attempts_max: ATTEMPTS, failure },
            concurrency: CONCURRENCY,
            retry: RETRY,
            grace: None,
            types: PhantomData,
        }
    }

    /// Sets how many calls may be under way at once, from 1 to 256. Each needs a thread. The default is 16.
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// Sets after how many failed attempts on one leader a call is given up. The default is 10.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.results.attempts_max = attempts;
        self
    }

    /// Sets the delay after the first failed attempt. It doubles up to `longest`, which may be an
    /// hour. The defaults are 100 milliseconds and 5 seconds.
    pub fn retry_delay(self, first: Duration, longest: Duration) -> Self {
        Self { retry: (first, longest), ..self }
    }

    /// Sets how long a leader that hands over or stops waits for the calls under way. Choose more than
    /// a call's timeout. See [`EventReceiver::finish_within`].
    pub fn finish_within(self, grace: Duration) -> Self {
        Self { grace: Some(grace), ..self }
    }

    /// Starts the threads that make the calls for an embedded engine, given its
    /// [`service_events`](crate::Engine::service_events). Nothing else may read those events. The
    /// threads end after the engine.
    ///
    /// # Errors
    /// A setting is out of its range, or a thread cannot be started.
    pub fn start(self, events: EventReceiver) -> io::Result<()> {
        let Self { handler, results, concurrency, retry, grace, .. } = self;
        let invalid = |why: String| Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        if !(1..=CALLS_MAX).contains(&concurrency) {
            return invalid(format!("`concurrency` is {concurrency}; use 1 to {CALLS_MAX}"));
        }
        if results.attempts_max == 0 {
            return invalid("`attempts` is 0; use 1 or more".to_owned());
        }
        if retry.0 > retry.1 || retry.1 > RETRY_MAX {
            return invalid(format!(
                "`retry_delay` is {retry:?}; use rising delays of up to an hour"
            ));
        }
        if let Some(grace) = grace {
            events.finish_within(grace);
        }
        let share = |_| -> Handler {
            let handler = Arc::clone(&handler);
            Box::new(move |event, attempt| handler(event, attempt))
        };
        let handlers = (0..concurrency).map(share).collect();
        workers::start(Plan { handlers, results: Some(results), retry }, events)
    }
}
