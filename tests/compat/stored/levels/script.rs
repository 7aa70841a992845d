//! The service of the recorded logs. Never change what it does: their state hashes depend on it.

use quorate::session::{SessionLimits, StateLimits};
use quorate::typed::Limit;
use quorate::typed::prelude::*;

/// Timers below this id emit an event and publish a message. The others only take up room.
pub(crate) const ACTIVE_TIMERS: u64 = 16;

const NEWS: StreamName = StreamName::public("news");
const KEYS: Limit<Script> = Limit::<Script>::new("keys_max", 24..=256);

/// Few sessions and little room for replies. Timers and events have a cluster's limits, which depend on the level.
pub(crate) fn limits() -> StateLimits {
    let sessions = SessionLimits {
        sessions_max: 8,
        in_flight_max: 256,
        reply_bytes_total: 512 * 1024,
        session_reply_bytes: 64 * 1024,
    };
    StateLimits { sessions, reply_bytes_max: 8192, timers_max: 16 * 1024, events_max: 4096 }
}

#[derive(Serialize, Deserialize, Debug)]
pub(crate) enum Step {
    Put(u8, String),
    Remove(u8),
    /// Makes the reply so many bytes longer.
    Reply(u16),
    Schedule {
        first: u64,
        count: u64,
        millis: u64,
    },
    Cancel {
        first: u64,
        count: u64,
    },
    Emit(u32),
    EmitWithKey(u64),
    Publish(u64),
    /// Publishes a type that the stream was not declared with.
    PublishText(String),
    PublishToSender(u64),
    PublishIfRejected(u64),
    Reject(String),
}

state! {
    pub(crate) struct Script {
        values: Map<u8, String>,
        /// The time at which each open session began.
        sessions: OrderedMap<u64, u64>,
        /// The last timers that fired.
        fired: Queue<u64>,
        /// Depends on every call that was not rolled back, and on their order.
        trail: Cell<u64>,
    }
}

impl Script {
    fn note(&mut self, cx: &Cx<'_, Self>, value: u64) {
        let noted = (cx.sequence.0 << 8) ^ cx.session.0 ^ value;
        self.trail.update(|trail| *trail = trail.wrapping_mul(0x0100_0000_01b3) ^ noted);
    }
}

impl Machine for Script {
    const NAME: &'static str = "script";
    const VERSIONS: RangeInclusive<u32> = 1..=2;
    const LIMITS: &'static [Limit<Self>] = &[KEYS];
    type Command = Vec<Step>;
    type Reply = String;
    type Error = String;
    type Query = ();
    type Answer = ();
    type Event = u32;

    fn declare(types: &mut Types) {
        types.stream::<u64>("news");
        types.stream::<u64>("@*");
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, steps: Vec<Step>) -> Result<String, String> {
        self.note(cx, cx.version().into());
        let mut reply = self.trail.get().to_string();
        for step in steps {
            match step {
                Step::Put(key, value) => self.values.insert(key, value),
                Step::Remove(key) => _ = self.values.remove(&key),
                Step::Reply(bytes) => reply += &"r".repeat(bytes.into()),
                Step::Schedule { first, count, millis } => {
                    for id in first..first + count {
                        cx.schedule(id, Duration::from_millis(millis));
                    }
                }
                Step::Cancel { first, count } => {
                    (first..first + count).for_each(|id| cx.cancel(id));
                }
                Step::Emit(count) => (0..count).for_each(|event| cx.emit(&event)),
                Step::EmitWithKey(key) => cx.emit_with_key(key.into(), &0),
                Step::Publish(number) => cx.publish(NEWS, &number),
                Step::PublishText(text) => cx.publish(NEWS, &text),
                Step::PublishToSender(number) => {
                    if let Some(sender) = cx.identity() {
                        cx.publish(StreamName::private(sender), &number);
                    }
                }
                Step::PublishIfRejected(number) => cx.publish_rejection(NEWS, &number),
                Step::Reject(why) => return Err(why),
            }
        }
        if self.values.len() > cx.limit(&KEYS) { Err("full".into()) } else { Ok(reply) }
    }

    fn query(&self, (): ()) {}

    fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        self.note(cx, id);
        self.fired.push_back(id);
        if self.fired.len() > 8 {
            self.fired.pop_front();
        }
        if id < ACTIVE_TIMERS {
            cx.emit(&1);
            cx.publish(NEWS, &id);
        }
    }

    fn session_opened(&mut self, cx: &mut Cx<'_, Self>) {
        self.note(cx, cx.identity().is_some().into());
        self.sessions.insert(cx.session.0, cx.time.0);
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, reason: CloseReason) {
        self.note(cx, (reason == CloseReason::Asked).into());
        let session = cx.session.0;
        self.sessions.remove(&session);
        cx.publish(NEWS, &session);
    }

    fn upgrade(&mut self, cx: &mut Cx<'_, Self>, from: u32) {
        self.note(cx, from.into());
    }
}
