//! A counterparty's FIX engine. Like QuickFIX, it handles messages in sequence, except that it
//! answers a Logout and a ResendRequest at once. Its application books every report that it gets.

use std::collections::{BTreeMap, BTreeSet};

/// A message as text, with `|` between its fields.
#[derive(Clone, Debug)]
pub(super) struct Text(pub(super) String);

impl Text {
    pub(super) fn get(&self, tag: &str) -> Option<&str> {
        self.0.split('|').find_map(|field| field.strip_prefix(tag)?.strip_prefix('='))
    }

    pub(super) fn number(&self, tag: &str) -> u64 {
        self.get(tag).unwrap().parse().unwrap()
    }

    pub(super) fn kind(&self) -> &str {
        self.get("35").unwrap_or_default()
    }

    /// Whether this record of the stream is a message that has taken the next number.
    pub(super) fn is_original(&self) -> bool {
        !self.kind().is_empty() && self.get("43").is_none() && self.number("34") > 0
    }
}

#[derive(Default)]
pub(super) struct Peer {
    sent: u64,
    received: u64,
    /// Messages after a gap. `None` has been handled.
    early: BTreeMap<u64, Option<Text>>,
    pub(super) is_logged_on: bool,
    /// It has sent a Logout on this connection.
    is_leaving: bool,
    /// It has closed this connection.
    pub(super) has_closed: bool,
    /// The venue has refused its numbers, so its operator will ask for a reset.
    needs_reset: bool,
    /// Sends `NextExpectedMsgSeqNum` and `LastMsgSeqNumProcessed`.
    pub(super) states_numbers: bool,
    /// Counts a Logout as the message that it expects, even during a gap.
    pub(super) miscounts_logouts: bool,
    /// Like QuickFIX/Go, it answers no TestRequest after its own Logout.
    pub(super) is_mute_when_leaving: bool,
    /// Otherwise it answers a ResendRequest with one gap fill.
    pub(super) resends_orders: bool,
    /// The orders since its last reset, by number, with their id and time.
    pub(super) orders: BTreeMap<u64, (u64, String)>,
    pub(super) resent_orders: u64,
    pub(super) output: Vec<Text>,
    pub(super) reports: BTreeSet<u64>,
    pub(super) news: BTreeSet<String>,
    /// The reports that came again without `PossDupFlag` or `PossResend`.
    pub(super) unmarked_duplicates: Vec<u64>,
    /// The reports that came again, with or without a flag.
    pub(super) duplicates: Vec<u64>,
    pub(super) possible_resends: u64,
}

impl Peer {
    pub(super) fn reset(&mut self) {
        (self.sent, self.received) = (0, 0);
        self.orders.clear();
    }

    pub(super) fn log_on(&mut self, resets: bool) {
        (self.is_logged_on, self.is_leaving, self.has_closed) = (false, false, false);
        self.early.clear();
        let mut fields = vec!["98=0|108=30".to_owned()];
        if resets || self.needs_reset {
            self.reset();
            // Until the venue has answered, it cannot know whether that has reset too.
            self.needs_reset = true;
            fields.push("141=Y".to_owned());
        }
        if self.states_numbers {
            fields.push(format!("789={}", self.received + 1));
        }
        self.send("A", &fields.join("|"));
    }

    pub(super) fn send(&mut self, kind: &str, fields: &str) {
        self.sent += 1;
        let last =
            if self.states_numbers { format!("369={}", self.received) } else { String::new() };
        self.output.push(Text(format!("35={kind}|34={}|{last}|{fields}", self.sent)));
    }

    pub(super) fn order(&mut self, id: u64, time: String) {
        self.send("D", &format!("11={id}"));
        if self.resends_orders {
            self.orders.insert(self.sent, (id, time));
        }
    }

    pub(super) fn log_out(&mut self) {
        if !std::mem::replace(&mut self.is_leaving, true) {
            self.send("5", "");
        }
    }

    pub(super) fn receive(&mut self, message: Text) {
        let (number, expected) = (message.number("34"), self.received + 1);
        if message.kind() == "5" {
            self.received +=
                u64::from(number == expected || number > expected && self.miscounts_logouts);
            let text = message.get("58").unwrap_or_default();
            self.needs_reset |= text.contains("too low") || text.contains("ResetSeqNumFlag=Y");
            self.log_out();
            self.has_closed = true;
        } else if number < expected {
            if message.get("43").is_none() {
                self.log_out();
                self.has_closed = true;
            } else if message.kind() == "4" {
                self.received = self.received.max(message.number("36") - 1);
            }
        } else if self.is_logged_on || message.kind() == "A" {
            let is_new_gap = number > expected && self.early.is_empty();
            let is_logon = message.kind() == "A";
            let waiting = match message.kind() {
                "A" => {
                    (self.is_logged_on, self.needs_reset) = (true, false);
                    if message.get("789").is_some() {
                        self.fill_gap(message.number("789"));
                    }
                    None
                }
                "2" => {
                    self.fill_gap(message.number("7"));
                    None
                }
                _ => Some(message),
            };
            if is_new_gap && !(is_logon && self.states_numbers) {
                self.send("2", &format!("7={expected}|16=0"));
            }
            self.early.insert(number, waiting);
        } else {
            self.has_closed = true;
        }
        self.release();
    }

    fn fill_gap(&mut self, first: u64) {
        let fill = |from: u64, to: u64| {
            (from < to).then(|| Text(format!("35=4|34={from}|43=Y|123=Y|36={to}")))
        };
        let mut next = first;
        for (&number, (id, time)) in self.orders.range(first..) {
            self.output.extend(fill(next, number));
            self.output.push(Text(format!("35=D|34={number}|43=Y|122={time}|11={id}")));
            (next, self.resent_orders) = (number + 1, self.resent_orders + 1);
        }
        self.output.extend(fill(next, self.sent + 1));
    }

    fn release(&mut self) {
        while !self.has_closed
            && let Some(entry) = self.early.first_entry()
            && *entry.key() <= self.received + 1
        {
            let (number, message) = entry.remove_entry();
            if number > self.received {
                self.received = number;
                if let Some(message) = message {
                    self.handle(&message);
                }
            }
        }
    }

    fn handle(&mut self, message: &Text) {
        match message.kind() {
            "1" if self.is_leaving && self.is_mute_when_leaving => {}
            "1" => self.send("0", &format!("112={}", message.get("112").unwrap())),
            "4" => self.received = message.number("36") - 1,
            "8" => {
                let (id, may_be_resent) = (message.number("17"), message.get("97").is_some());
                self.possible_resends += u64::from(may_be_resent);
                if !self.reports.insert(id) {
                    self.duplicates.push(id);
                    if !may_be_resent && message.get("43").is_none() {
                        self.unmarked_duplicates.push(id);
                    }
                }
            }
            "B" => {
                self.news.insert(message.get("58").unwrap().to_owned());
            }
            _ => {}
        }
    }
}
