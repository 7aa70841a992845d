//! The exchange in a harness, driven by short scripts.

use std::collections::HashMap;

use quorate::fix::{Dictionary, Input};
use quorate::testing::{Harness, Rejected};
use quorate::typed::{Machine, Message};
use quorate::{CloseReason, SessionId};

use super::super::enter;
use super::super::market::ouch::Request;
use super::super::market::{Command, Exchange};
use super::{LOGON, TIME, XML, assert_has, body, value};

/// Actions of [`Desk::perform`], each with the application messages that Alice must then get.
pub(super) type Script<'a> = &'a [(&'a str, &'a [&'a str])];

struct Counterparty {
    session: SessionId,
    dictionary: Dictionary,
    sent: u64,
}

/// `M` is this build's exchange or a released one. Alice uses FIX, and the seller OUCH.
pub(super) struct Desk<M = Exchange> {
    pub(super) exchange: Harness<M>,
    pub(super) operator: SessionId,
    seller: SessionId,
    sales: u32,
    parties: HashMap<&'static str, Counterparty>,
    read: HashMap<&'static str, usize>,
}

impl Desk {
    pub(super) fn open() -> Self {
        Self::of(Harness::new(Exchange::default()), XML)
    }
}

impl<M: Machine + Clone> Desk<M> {
    /// Alice's gateway has the dictionary `xml`.
    pub(super) fn of(mut exchange: Harness<M>, xml: &str) -> Self {
        let (operator, seller) = (exchange.open(Some("operator")), exchange.open(Some("seller")));
        let (parties, read) = (HashMap::new(), HashMap::new());
        let mut desk = Self { exchange, operator, seller, sales: 0, parties, read };
        for symbol in ["ACME", "BETA"] {
            desk.execute(operator, &Command::List(symbol.into())).unwrap();
        }
        desk.execute(seller, &Command::Login).unwrap();
        desk.log_on("alice", xml);
        desk
    }

    fn execute(&mut self, session: SessionId, command: &Command) -> Result<Vec<u8>, Rejected> {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).unwrap();
        self.exchange.execute_raw(session, &bytes)
    }

    pub(super) fn log_on(&mut self, name: &'static str, xml: &str) {
        let (session, dictionary) =
            (self.exchange.open(Some(name)), Dictionary::parse(xml).unwrap());
        self.parties.insert(name, Counterparty { session, dictionary, sent: 0 });
        self.send(name, &format!("A|{LOGON}"));
    }

    /// `request` is a message type and its fields. The missing ones are those of a bid for ACME at 10.
    pub(super) fn send(&mut self, name: &'static str, request: &str) {
        let (kind, given) = request.split_once('|').unwrap();
        let time = format!("60={TIME}");
        let defaults: &[&str] = match kind {
            "D" | "G" => &["55=ACME", "54=1", "40=2", "44=10", &time],
            "F" => &["55=ACME", "54=1", &time],
            "H" => &["55=ACME", "54=1"],
            "q" => &[&time],
            _ => &[],
        };
        let mut fields = vec![given];
        fields.extend(defaults.iter().filter(|field| value(given, &field[..2]).is_none()));
        let party = self.parties.get_mut(name).unwrap();
        party.sent += 1;
        let body = body("ALICE", TIME, kind, party.sent, &fields.join("|"));
        let input = Input::from_body(&party.dictionary, body.as_bytes()).unwrap();
        let session = party.session;
        self.execute(session, &Command::Fix(input)).unwrap();
    }

    /// Performs `sell SHARES`, `close`, `disconnect`, or a request of Alice.
    pub(super) fn perform(&mut self, action: &str) {
        if let Some(shares) = action.strip_prefix("sell ") {
            self.sales += 1;
            let order = enter(&self.sales.to_string(), 'S', shares.parse().unwrap(), 100_000);
            self.send_ouch(&order);
        } else if action == "close" {
            self.execute(self.operator, &Command::Close).unwrap();
        } else if action == "disconnect" {
            self.exchange.close(self.parties["alice"].session, CloseReason::Silent);
        } else {
            self.send("alice", action);
        }
    }

    /// Sends an OUCH message of the seller.
    pub(super) fn send_ouch(&mut self, message: &[u8]) {
        self.execute(self.seller, &Command::Ouch(Request::read(message).unwrap())).unwrap();
    }

    /// The new application messages and Rejects to a counterparty.
    pub(super) fn receive(&mut self, name: &'static str) -> Vec<String> {
        let (all, stream) = (self.exchange.messages(), format!("@{name}"));
        let first = self.read.insert(name, all.len()).unwrap_or(0);
        let own = all[first..].iter().filter(|it| it.stream.as_str() == stream);
        let texts = own.map(|it| String::from_utf8_lossy(&it.bytes).replace('\x01', "|"));
        texts
            .filter(|text| matches!(value(text, "35"), Some("3" | "8" | "9" | "j" | "r")))
            .collect()
    }

    /// A field `!TAG` in a pattern requires that the message lacks the tag.
    #[track_caller]
    pub(super) fn expect(&mut self, name: &'static str, patterns: &[&str]) -> Vec<String> {
        let found = self.receive(name);
        assert_eq!(found.len(), patterns.len(), "expected {patterns:?}, got {found:#?}");
        for (message, pattern) in found.iter().zip(patterns) {
            for field in pattern.split('|') {
                match field.strip_prefix('!') {
                    Some(tag) => assert_eq!(value(message, tag), None, "{message} has {tag}"),
                    None => assert_has(message, field),
                }
            }
        }
        found
    }

    #[track_caller]
    pub(super) fn run(&mut self, script: Script<'_>) {
        for (action, answers) in script {
            println!("  {action}");
            self.perform(action);
            self.expect("alice", answers);
        }
    }
}
