//! Orders of the router example at a venue that a gateway dials. The venue accepts each order, and
//! fills it when a hundred later ones rest.

use quorate::fix::{Dictionary, Input};
use quorate::frame::levels::NEWEST_LEVEL;
use quorate::frame::{FrameHeader, Kind};
use quorate::limits::FRAME_HEADER_BYTES;
use quorate::service::Service;
use quorate::session::{Answer, Outcome, State, StateLimits};
use quorate::typed::Message;
use quorate::types::{Nanos, SessionId, Term, Timestamp};
use quorate_machine::fix::input::Request;
use quorate_machine::fix::terms::{DialTerms, LineTerms, VenueTerms};
use quorate_machine::fix::wire::find_field;
use quorate_machine::testing::entries::{self, Draft};

use crate::counted;
use crate::orders::{START, STEP_NS, TIME};
use crate::router::{Command, Router, Side};

const RESTING: usize = 100;

struct Firm {
    state: State<Router>,
    session: SessionId,
    dictionary: Dictionary,
    received: u64,
    /// The `ClOrdID` of each order that has left, and the `TestReqID` of an unanswered TestRequest.
    orders: Vec<String>,
    question: Option<String>,
}

impl Firm {
    fn logged_on() -> Self {
        // The router's gateway lets fields pass that its dictionary lacks, such as this one.
        let status = r#"<field name="ExecType" required="N"/>"#;
        let xml = include_str!("../../tools/examples/router/fix.xml")
            .replace(status, &format!(r#"{status}<field name="OrderID" required="N"/>"#))
            .replace("<fields>", r#"<fields><field number="37" name="OrderID" type="STRING"/>"#);
        let dictionary = Dictionary::parse(&xml);
        let mut firm = Self {
            state: State::new(Router::default(), StateLimits::default()),
            session: SessionId(0),
            dictionary: dictionary.expect("it is valid"),
            received: 0,
            orders: Vec::new(),
            question: None,
        };
        firm.apply(&entries::bootstrap(Router::default().version(), NEWEST_LEVEL), false);
        firm.state.record_schema_in_place();
        let name = "venue".parse().expect("it is a name");
        firm.apply(&entries::issue(name), false);
        match firm.apply(&entries::open(1, Some(name)), false) {
            Outcome::SessionOpened { id, .. } => firm.session = id,
            other => panic!("not opened: {other:?}"),
        }
        let terms =
            DialTerms { heartbeat_s: 30, order_age_max_ns: Nanos::SECOND, ..DialTerms::default() };
        for request in [
            Request::Acquire(terms.clone(), LineTerms::default(), VenueTerms::default()),
            Request::Connected(terms),
        ] {
            firm.execute(&Command::Fix(Input { request, transmitted: 0 }), false);
        }
        firm.receive("A", "98=0|108=30", false);
        firm.execute(&Command::Limit { symbol: "ACME".to_owned(), shares: u32::MAX }, false);
        firm
    }

    fn apply(&mut self, (kind, payload): &Draft, counts: bool) -> Outcome {
        let sequence = self.state.sequence().next();
        let length = FRAME_HEADER_BYTES + payload.len();
        let time = Timestamp(START.0 + sequence.0 * STEP_NS);
        let header = FrameHeader::new(length as u32, *kind, Term(1), sequence, time);
        let mut apply = || self.state.apply_frame(*kind, &header, payload).outcome;
        if counts { counted(apply) } else { apply() }
    }

    fn execute(&mut self, command: &Command, counts: bool) {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).expect("it fits a vector");
        let session = self.state.sessions().info(self.session).expect("it is open");
        let outcome = self.apply(&entries::command(Kind::Command, &session, &bytes), counts);
        assert!(matches!(outcome, Outcome::Replied { answer: Answer::Applied, .. }), "{outcome:?}");
        let output = self.state.output();
        for sent in output.messages() {
            let text = |tag| find_field(sent.bytes, tag).map(|it| it.escape_ascii().to_string());
            match find_field(sent.bytes, 35) {
                Some(b"D") => self.orders.extend(text(11)),
                Some(b"1") => self.question = text(112),
                Some(b"A") | None => {}
                Some(_) => panic!("unexpected: {}", sent.bytes.escape_ascii()),
            }
        }
    }

    fn receive(&mut self, kind: &str, fields: &str, counts: bool) {
        self.received += 1;
        let body = format!("35={kind}|34={}|49=VENUE|52={TIME}|56=FIRM|{fields}|", self.received);
        let input = Input::from_body(&self.dictionary, body.replace('|', "\x01").as_bytes());
        let mut input = input.expect("it is well formed");
        if let Request::Logon(logon, _) = input.request {
            input.request = Request::Message(logon);
        }
        self.execute(&Command::Fix(input), counts);
    }

    fn report(&mut self, order: usize, state: &str) {
        let id = &self.orders[order];
        let fields = format!("37=V{order}|11={id}|55=ACME|54=1|{state}");
        self.receive("8", &fields, true);
    }
}

pub(crate) fn orders(times: u64) {
    let mut firm = Firm::logged_on();
    for order in 0..times as usize {
        let symbol = "ACME".to_owned();
        firm.execute(&Command::Order { symbol, side: Side::Buy, shares: 100, cents: 1000 }, true);
        firm.report(order, "150=0|39=0|14=0|151=100");
        if let Some(filled) = order.checked_sub(RESTING) {
            firm.report(filled, "150=F|39=2|14=100|151=0");
        }
        if let Some(id) = firm.question.take() {
            firm.receive("0", &format!("112={id}"), true);
        }
    }
    let book = quorate::typed::Machine::query(firm.state.service(), "ACME".to_owned());
    assert_eq!(book.buying, 100 * times.min(RESTING as u64).cast_signed());
}
