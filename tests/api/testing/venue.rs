//! A typed service that uses every facility of the engine.

use quorate::typed::prelude::*;

pub(super) const FEED: StreamName = StreamName::public("feed");

#[derive(Serialize, Deserialize, Debug, PartialEq, Clone)]
pub(super) enum Command {
    /// Places an order that expires after this many milliseconds. 0 is refused.
    Place(u64),
    /// Schedules a timer that publishes this many bytes. With 0 it repeats without a delay.
    Announce(u64),
    Echo(String),
    /// Emits this many events.
    Emit(u64),
    /// Schedules a timer that emits its id after this many milliseconds.
    EmitAfter(u64),
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(super) enum Report {
    Placed(u64),
    Refused,
    Expired(u64),
    Left(CloseReason),
}

/// Timer ids from here on are announcements.
pub(super) const ANNOUNCEMENTS: u64 = 1 << 32;
/// Timer ids from here on emit an event instead.
pub(super) const EMISSIONS: u64 = 1 << 33;

state! {
    pub(super) struct Venue {
        pub(super) orders: Map<u64, ()>,
        pub(super) last: Cell<u64>,
    }
}

impl Machine for Venue {
    const NAME: &'static str = "venue";
    type Command = Command;
    type Reply = String;
    type Error = String;
    type Query = ();
    /// The caller's name, and the number of orders.
    type Answer = (Option<String>, usize);
    type Event = u64;

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<String, String> {
        match command {
            Command::Place(0) => {
                cx.publish_rejection(FEED, &Report::Refused);
                return Err("no lifetime".to_owned());
            }
            Command::Place(millis) => {
                let order = self.last.get() + 1;
                self.last.set(order);
                self.orders.insert(order, ());
                cx.schedule(order, Duration::from_millis(millis));
                cx.publish(FEED, &Report::Placed(order));
                cx.emit(&order);
            }
            Command::Emit(count) => {
                for event in 0..count {
                    cx.emit(&event);
                }
            }
            Command::EmitAfter(millis) => {
                cx.schedule(EMISSIONS + millis, Duration::from_millis(millis));
            }
            Command::Announce(bytes) => {
                cx.schedule(ANNOUNCEMENTS + bytes, Duration::from_secs(3600));
            }
            Command::Echo(text) => return Ok(text.repeat(10)),
        }
        Ok(cx.identity().map(|name| name.to_string()).unwrap_or_default())
    }

    fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        match id.checked_sub(ANNOUNCEMENTS) {
            Some(_) if id >= EMISSIONS => {
                cx.emit(&id);
            }
            Some(0) => cx.schedule(id, Duration::ZERO),
            Some(bytes) => cx.publish(StreamName::public("news"), &"x".repeat(bytes as usize)),
            None => {
                self.orders.remove(&id);
                cx.publish(FEED, &Report::Expired(id));
            }
        }
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, reason: CloseReason) {
        if let Some(name) = cx.identity() {
            cx.publish(StreamName::private(name), &Report::Left(reason));
        }
    }

    fn query_with(&self, cx: &QueryCx<'_>, (): ()) -> Result<Self::Answer, String> {
        Ok((cx.identity().map(|name| name.to_string()), self.orders.len()))
    }

    fn query(&self, (): ()) -> Self::Answer {
        (None, self.orders.len())
    }
}
