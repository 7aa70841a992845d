//! Cases of a dialled session that the simulation does not reach.

pub(super) mod dictionaries;
mod large_kills;
mod level_10;
mod level_11;
mod level_7;
mod level_8;
mod level_9;
mod logons;
mod matrices;

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::super::dialling::initiator::COPIES_MAX;
use crate::fix::input::{Input, Received, Request};
use crate::fix::message::Fields;
use crate::fix::terms::{DialTerms, LineTerms, Options, Terms, VenueTerms};
use crate::fix::{self, Application, BusinessReject, Message, Notice, Outgoing, Sessions};
use crate::service::IdentityName;
use crate::testing::Harness;
use crate::typed::{Cell, Cx, Machine};
use quorate_base::frame::levels::LEVEL_5;
use quorate_base::types::{SessionId, Timestamp};

fn venue() -> IdentityName {
    "venue".parse().unwrap()
}

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)]
enum Command {
    Fix(Input),
    Order,
    /// Sends a message with these fields.
    Send(String),
    /// Has `cancel_orders` send these messages instead, one in each line.
    CancelWith(String),
    /// Sets the answer of `open_orders`.
    Count(u64),
    Withdraw,
}

crate::state! {
    struct Firm {
        sessions: Sessions,
        fills: Cell<u32>,
        undelivered: Cell<u32>,
        interruptions: Cell<u32>,
        /// The `ClOrdID` of each undelivered message.
        returned: Cell<String>,
        cancel: Cell<Option<String>>,
        open: Cell<Option<u64>>,
    }
}

impl Machine for Firm {
    const NAME: &'static str = "firm";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        match command {
            Command::Fix(input) => fix::apply(self, cx, &input),
            Command::Send(text) => self.sessions.send(cx, venue(), &outgoing(&text)),
            Command::CancelWith(text) => self.cancel.set(Some(text)),
            Command::Count(count) => self.open.set(Some(count)),
            Command::Withdraw => self.sessions.withdraw_queued(cx, venue()),
            Command::Order => self.sessions.send(cx, venue(), &Outgoing::new("D")),
        }
        Ok(())
    }

    fn query(&self, (): ()) {}
}

impl Application for Firm {
    fn command(input: Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        _: &mut Cx<'_, Self>,
        _: IdentityName,
        _: Message<'_>,
    ) -> Result<(), BusinessReject> {
        self.fills.update(|count| *count += 1);
        Ok(())
    }

    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        if let Some(texts) = self.cancel.get() {
            return texts.lines().for_each(|text| self.sessions.send(cx, party, &outgoing(text)));
        }
        for text in ["35=F|11=x|41=a", "35=F|11=y|41=b"] {
            self.sessions.send(cx, party, &outgoing(text));
        }
    }

    fn open_orders(&self, _: &Cx<'_, Self>, _: IdentityName, _: Timestamp) -> Option<u64> {
        *self.open.get()
    }

    fn logged_on(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        self.sessions.send(cx, party, &Outgoing::new("H"));
    }

    fn notice(&mut self, _: &mut Cx<'_, Self>, _: IdentityName, notice: Notice<'_>) {
        match notice {
            Notice::Undelivered { message, .. } => {
                self.undelivered.update(|count| *count += 1);
                self.returned.update(|ids| ids.push_str(message.text(11).unwrap_or_default()));
            }
            Notice::Interrupted => self.interruptions.update(|count| *count += 1),
            _ => {}
        }
    }
}

struct Line {
    cluster: Harness<Firm>,
    gateway: SessionId,
    terms: DialTerms,
    level_7: Option<LineTerms>,
    level_8: Option<VenueTerms>,
}

pub(super) fn outgoing(text: &str) -> Outgoing {
    Outgoing { bytes: fix::value::to_buffer((text.replace('|', "\x01"), "\x01")) }
}

pub(super) fn message(text: &str) -> Received {
    let mut fields = Fields::default();
    for (tag, value) in text.split('|').filter_map(|field| field.split_once('=')) {
        fields.push(tag.parse().unwrap(), value.as_bytes(), 0, 0);
    }
    Received { fields, fault: None }
}

impl Line {
    /// The numbers are reset once, after an hour. The venue has answered the Logon.
    fn logged_on() -> Self {
        Self::logged_on_with(None)
    }

    fn logged_on_with(level_7: Option<LineTerms>) -> Self {
        let cluster = Harness::at_level(Firm::default(), LEVEL_5);
        let mut terms = Terms::default();
        terms.policy.resets[0] = Some(cluster.now() + Duration::from_secs(3600));
        let terms = DialTerms {
            terms,
            heartbeat_s: 30,
            order_age_max_ns: u64::MAX,
            states_next_expected: false,
        };
        let mut line = Self { cluster, gateway: SessionId(0), terms, level_7, level_8: None };
        line.dial();
        line.receive("35=A|34=1");
        line
    }

    /// Returns the records that it publishes.
    fn request(&mut self, request: Request) -> String {
        let before = self.cluster.messages().len();
        let command = Command::Fix(Input { request, transmitted: 0 });
        assert!(self.cluster.execute(self.gateway, &command).is_ok());
        let records = self.cluster.messages()[before..].iter();
        records.filter_map(|it| fix::message_text(&it.bytes)).collect::<Vec<_>>().join("\n")
    }

    fn receive(&mut self, text: &str) -> String {
        self.request(Request::Message(message(text)))
    }

    fn dial(&mut self) -> String {
        self.gateway = self.cluster.open(Some("venue"));
        let claim = match (self.level_7, self.level_8.clone()) {
            (Some(line), Some(venue)) => Request::Acquire(self.terms.clone(), line, venue),
            (Some(line), None) => Request::Claim(self.terms.clone(), line),
            (None, _) => Request::Dial(self.terms.clone()),
        };
        self.request(claim) + &self.request(Request::Connected(self.terms.clone()))
    }

    fn order(&mut self) -> bool {
        self.cluster.execute(self.gateway, &Command::Order).is_ok()
    }

    fn is_logged_on(&self) -> bool {
        self.cluster.state().sessions.is_logged_on(venue())
    }
}

#[test]
fn full_backlog_refuses_orders_but_not_the_logon_that_drains_it() {
    let mut line = Line::logged_on();
    line.request(Request::Disconnect);
    assert_eq!((0..2 * COPIES_MAX).filter(|_| line.order()).count() as u64, COPIES_MAX - 1);
    line.dial();
    assert!(line.receive("35=A|34=2").contains("35=H") && line.is_logged_on());
}

#[test]
fn scheduled_reset_logs_out_gives_up_the_orders_and_starts_at_one() {
    let mut line = Line::logged_on();
    assert!(line.order());
    line.cluster.advance(Duration::from_secs(3600)).unwrap();
    assert!(line.request(Request::CheckSchedule).contains("Daily reset"));
    line.receive("35=5|34=2");
    assert!(line.dial().contains("35=A|34=1|"));
    line.receive("35=A|34=1");
    let firm = line.cluster.state();
    assert_eq!((*firm.undelivered.get(), *firm.interruptions.get()), (2, 1));
    assert!(line.is_logged_on());
}

#[test]
fn fill_of_a_venue_that_resets_a_second_early_is_applied() {
    let mut line = Line::logged_on();
    line.request(Request::Disconnect);
    line.cluster.advance(Duration::from_secs(3601)).unwrap();
    line.dial();
    assert!(line.receive("35=A|34=2").contains("35=2|"));
    line.receive("35=8|34=1|43=Y|122=20300101-00:59:59.500");
    assert!(*line.cluster.state().fills.get() == 1 && line.is_logged_on());
}

#[test]
fn counterparty_can_connect_only_once_it_is_no_longer_dialled() {
    let mut line = Line::logged_on();
    let dialler = line.gateway;
    let connect = |line: &mut Line| {
        line.gateway = line.cluster.open(Some("venue"));
        let logon = message("35=A|34=2|52=20300101-00:00:00|98=0|108=30");
        line.request(Request::Start(logon, Terms::default(), Options::default()))
    };
    assert!(connect(&mut line).starts_with("#busy"));
    line.gateway = dialler;
    line.request(Request::Disconnect);
    assert!(connect(&mut line).contains("35=A|") && line.is_logged_on());
    let firm = line.cluster.state();
    assert!(*firm.undelivered.get() == 1 && !firm.sessions.is_dialled(venue()));
}
