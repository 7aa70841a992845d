//! A venue's FIX engine. Like QuickFIX, it requests a gap only once, answers a ResendRequest at once,
//! and closes after its Logout without reading on.

use std::collections::BTreeMap;

use super::book::Book;
use super::peer::Text;
use crate::testing::Rng;

/// How a venue answers a ResendRequest.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) enum Resends {
    #[default]
    All,
    /// It rejects a request for more messages.
    AtMost(u64),
    GapFill,
    HardReset,
    Ignored,
}

/// Where a venue differs from QuickFIX.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Habits {
    pub(super) rate: Option<u32>,
    pub(super) resends: Resends,
    /// It resets its numbers before the firm does, and then accepts only a Logon with the number 1.
    pub(super) resets_early: bool,
    pub(super) has_long_reports: bool,
    /// Some reports do not reach the connection.
    pub(super) drops_reports: bool,
}

impl Habits {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        use Resends::{All, AtMost, GapFill, HardReset, Ignored};
        Self {
            rate: rng.one_in(2).then(|| rng.range(3..12) as u32),
            resends: [All, All, AtMost(2), AtMost(0), GapFill, HardReset, Ignored]
                [rng.range(0..7) as usize],
            resets_early: rng.one_in(4),
            has_long_reports: rng.one_in(4),
            drops_reports: rng.one_in(2),
        }
    }
}

#[derive(Default)]
pub(super) struct Venue {
    /// The type and the fields of each message. The index is its number minus 1.
    sent: Vec<(&'static str, String)>,
    received: u64,
    pub(super) habits: Habits,
    pub(super) has_reset: bool,
    /// Messages after a gap. `None` has been handled.
    early: BTreeMap<u64, Option<Text>>,
    is_logged_on: bool,
    pub(super) has_closed: bool,
    /// Counts a Logout as the message that it expects, even during a gap.
    miscounts_logouts: bool,
    pub(super) output: Vec<Text>,
    /// How often each `ClOrdID` has taken effect.
    pub(super) handled: BTreeMap<u64, u32>,
    /// With a book, orders rest instead of being filled.
    pub(super) book: Option<Book>,
}

impl Venue {
    pub(super) fn new(miscounts_logouts: bool, habits: Habits) -> Self {
        Self { habits, miscounts_logouts, ..Self::default() }
    }

    /// The last number in each direction: outbound, then inbound.
    pub(super) fn numbers(&self) -> (u64, u64) {
        (self.sent.len() as u64, self.received)
    }

    pub(super) fn reset(&mut self) {
        self.sent.clear();
        self.received = 0;
        self.has_reset = true;
    }

    pub(super) fn skip(&mut self, count: u64) {
        self.received += count;
    }

    pub(super) fn disconnect(&mut self) {
        (self.is_logged_on, self.has_closed) = (false, false);
        self.early.clear();
        self.output.clear();
    }

    pub(super) fn log_out(&mut self) {
        if self.is_logged_on {
            self.close_with(String::new());
        }
    }

    fn close_with(&mut self, fields: String) {
        self.send("5", fields);
        self.has_closed = true;
    }

    fn send(&mut self, kind: &'static str, fields: String) {
        self.output.push(Text(format!("35={kind}|34={}|{fields}", self.sent.len() + 1)));
        self.sent.push((kind, fields));
    }

    pub(super) fn receive(&mut self, message: Text) {
        if !self.is_logged_on && message.get("141").is_some() {
            (self.sent, self.received) = (Vec::new(), 0);
        }
        let (number, expected) = (message.number("34"), self.received + 1);
        let has_old_number = self.has_reset && expected == 1 && number > 1;
        if !self.is_logged_on && message.kind() != "A" || has_old_number {
            self.has_closed = true;
        } else if message.kind() == "5" {
            self.received +=
                u64::from(number == expected || number > expected && self.miscounts_logouts);
            self.close_with(String::new());
        } else if number < expected {
            if message.get("43").is_none() {
                self.close_with(format!("58=MsgSeqNum too low, expecting {expected} but {number}"));
            }
        } else {
            let mut is_new_gap = number > expected && self.early.is_empty();
            let waiting = match message.kind() {
                "A" => {
                    self.is_logged_on = true;
                    let wanted = message.get("789").map(|_| message.number("789"));
                    let next = expected + u64::from(number == expected);
                    let reset = message.get("141").map(|_| "141=Y|").unwrap_or_default();
                    let stated = wanted.map(|_| format!("789={next}")).unwrap_or_default();
                    self.send("A", format!("{reset}{stated}"));
                    if let Some(first) = wanted.filter(|&first| first < self.sent.len() as u64) {
                        self.resend(first, 0, number);
                    }
                    is_new_gap &= wanted.is_none();
                    None
                }
                "2" => {
                    self.resend(message.number("7"), message.number("16"), number);
                    None
                }
                _ => Some(message),
            };
            if is_new_gap {
                self.send("2", format!("7={expected}|16=0"));
            }
            self.early.insert(number, waiting);
            self.release();
        }
    }

    fn resend(&mut self, first: u64, last: u64, request: u64) {
        let sent = self.sent.len() as u64;
        let last = if last == 0 { sent } else { last };
        match self.habits.resends {
            Resends::AtMost(count) if last - first >= count => {
                return self.send("3", format!("45={request}"));
            }
            Resends::HardReset => {
                return self.output.push(Text(format!("35=4|34={first}|36={}", sent + 1)));
            }
            Resends::Ignored => return,
            _ => {}
        }
        for (number, (kind, fields)) in
            (1..).zip(&self.sent).filter(|(it, _)| (first..=last).contains(it))
        {
            self.output.push(Text(match *kind {
                "8" | "9" | "j" if self.habits.resends != Resends::GapFill => {
                    format!("35={kind}|34={number}|43=Y|{fields}")
                }
                _ => format!("35=4|34={number}|43=Y|123=Y|36={}", number + 1),
            }));
        }
    }

    fn release(&mut self) {
        while let Some(entry) = self.early.first_entry()
            && *entry.key() <= self.received + 1
        {
            let (number, message) = entry.remove_entry();
            if number > self.received {
                self.received = number;
                if let Some(message) = message {
                    self.handle(number, &message);
                }
            }
        }
    }

    fn handle(&mut self, number: u64, message: &Text) {
        match message.kind() {
            "1" => self.send("0", format!("112={}", message.get("112").unwrap())),
            "4" => self.received = message.number("36") - 1,
            _ if self.book.is_some() => {
                for (kind, fields) in self.book.as_mut().unwrap().handle(message) {
                    self.send(kind, fields);
                    if self.habits.drops_reports && self.sent.len().is_multiple_of(23) {
                        self.output.pop();
                    }
                }
            }
            "D" | "F" => {
                let id = message.number("11");
                *self.handled.entry(id).or_default() += 1;
                if id.is_multiple_of(7) {
                    self.send("j", format!("45={number}|379={id}"));
                } else {
                    let is_long = self.habits.has_long_reports && id % 8 < 2;
                    let padding = "x".repeat(if is_long { 40_000 << (id % 8) } else { 1 });
                    self.send("8", format!("11={id}|9000={padding}"));
                }
                if self.habits.drops_reports && id % 5 == 3 {
                    self.output.pop();
                }
            }
            _ => {}
        }
    }
}
