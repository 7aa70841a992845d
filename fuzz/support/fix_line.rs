//! Plays the gateway, the leader and the operator of one FIX session, at the newest feature level.

use quorate::fix::input::Request;
use quorate::fix::terms::{DialTerms, LineTerms, VenueTerms};
use quorate::fix::{Application, Dictionary, Input, message_text};
use quorate::frame::Kind;
use quorate::frame::controls::Who;
use quorate::frame::fix_operation::{Action, Operation, Ticket};
use quorate::frame::identities::{self, Change, SessionCredential};
use quorate::frame::levels::NEWEST_LEVEL;
use quorate::frame::payload::{SessionClose, SessionOpen, TermStart};
use quorate::service::fix_acceptor::Table;
use quorate::service::{CloseReason, IdentityName};
use quorate::session::{Answer, Outcome};
use quorate::typed::Message;
use quorate::types::{Generation, Nanos, SessionId, Timestamp};
use zerocopy::{FromZeros, IntoBytes};

use crate::replica::Replica;

const CREDENTIAL: u64 = 1;
/// Bounds the work of a service whose timers schedule further ones.
const TIMERS_PER_WAIT: usize = 16;

pub(crate) struct Line<A> {
    pub(crate) replica: Replica<A>,
    party: IdentityName,
    gateway: SessionId,
    generation: Generation,
}

impl<A: Application + Default> Line<A> {
    pub(crate) fn new(party: &str) -> Self {
        let party = party.parse().expect("a valid name");
        let generation = Generation { counter: 1, random: 5 };
        let mut line = Self { replica: Replica::new(), party, gateway: SessionId(0), generation };
        line.start_term();
        let action = identities::Action::Issue { key: 1, replaces: 0 };
        let issue = Change { name: party, id: CREDENTIAL, action };
        line.replica.append(Kind::GroupSetting, issue.record().as_bytes());
        line.open();
        line
    }

    /// Takes a message body, an encoded input, or `#` and the letter of an event.
    pub(crate) fn take(&mut self, dictionary: &Dictionary, text: &[u8]) {
        let read = |body| Input::from_body(dictionary, body);
        let input = match text {
            [b'#', event, rest @ ..] => {
                return self.happen(*event, rest.first().map_or(0, |it| it % 16));
            }
            // Old logs replay under the rules of their level.
            [b'4', body @ ..] => read(body),
            [b'5', body @ ..] => read(body).map(Input::at_level_5),
            // The holder of a credential can bypass the gateway.
            _ => read(text).map(Input::at_level_6).or_else(|| Input::decode(text)),
        };
        if let Some(input) = input {
            self.submit(input);
        }
    }

    pub(crate) fn request(&mut self, request: Request) {
        self.submit(Input { request, transmitted: 0 });
    }

    pub(crate) fn execute(&mut self, command: &A::Command) -> Answer {
        let last = self.replica.state.sessions().info(self.gateway).expect("it is open").last.0;
        let mut payload = [self.gateway.0, last + 1, last].map(u64::to_le_bytes).concat();
        command.encode(&mut payload).expect("a vector has room");
        let Outcome::Replied { answer, .. } = self.replica.append(Kind::Command, &payload) else {
            panic!("the next command of an open session has no answer");
        };
        for message in self.replica.state.output().messages() {
            assert!(message_text(message.bytes).is_none_or(|it| !it.contains(char::is_control)));
        }
        answer
    }

    fn submit(&mut self, input: Input) {
        assert_eq!(self.execute(&A::command(input)), Answer::Applied, "no input is rolled back");
    }

    fn happen(&mut self, event: u8, number: u8) {
        match event {
            b'a' => self.operate(Action::RECONCILED),
            b'c' => self.operate(Action::Cancel),
            b'd' => self.dial(number),
            b'e' => self.start_term(),
            b'f' => {
                self.generation.counter += 1;
                self.start_term();
            }
            b'g' => self.replace_gateway(),
            b'h' => self.request(Request::Heartbeat),
            b'k' => self.operate(Action::Kill),
            b'l' => self.operate(Action::LogOut),
            b'n' => self.operate(Action::SetNumbers { inbound: number.into(), outbound: 9 }),
            b'p' => self.request(Request::Confirm),
            b'r' => self.operate(Action::Resume),
            b's' => self.operate(Action::Suspend),
            b'w' => self.wait(Nanos::SECOND << number),
            b'x' => self.request(Request::Disconnect),
            _ => {}
        }
    }

    fn dial(&mut self, choices: u8) {
        let mut terms = DialTerms {
            heartbeat_s: 30,
            order_age_max_ns: 60 * Nanos::SECOND,
            states_next_expected: choices & 1 != 0,
            ..DialTerms::default()
        };
        terms.terms.policy.reset_on_logon = choices & 2 != 0;
        terms.terms.policy.resets[0] = Some(Timestamp(self.replica.now.0 + 3600 * Nanos::SECOND));
        let line = LineTerms {
            rate: (choices & 4 != 0).then_some(2),
            burst: 1,
            resend_request_max: if choices & 8 != 0 { 2 } else { 0 },
            addresses: 2,
            ..LineTerms::default()
        };
        let venue = VenueTerms { cancel_types: vec!["F".into(), "q".into()] };
        self.request(Request::Acquire(terms.clone(), line, venue));
        self.request(Request::Connected(terms));
    }

    fn wait(&mut self, ns: u64) {
        self.replica.now.0 += ns;
        for _ in 0..TIMERS_PER_WAIT {
            let first = self.replica.state.effects().timers.first();
            let Some(timer) = first.filter(|it| it.due <= self.replica.now) else { break };
            let fired = [timer.id, timer.schedule].map(u64::to_le_bytes);
            self.replica.append(Kind::Timer, fired.as_flattened());
        }
        self.request(Request::CheckSchedule);
    }

    fn operate(&mut self, action: Action) {
        let mut table = Table::default();
        self.replica.state.list_fix_sessions(&mut table);
        let Some(row) = table.rows.first() else { return };
        let id = self.replica.state.sequence().0;
        let ticket = Ticket { id, revision: row.revision, next_inbound: row.next_inbound };
        let operation = Operation { party: self.party, action, ticket, by: Who::new(b"ann") };
        self.replica.append(Kind::GroupSetting, &operation.payload());
    }

    fn start_term(&mut self) {
        let start = TermStart {
            generation: self.generation.to_u64().into(),
            service_version: (*A::VERSIONS.end()).into(),
            reserved: (NEWEST_LEVEL as u16).into(),
            ..TermStart::new_zeroed()
        };
        self.replica.append(Kind::TermStart, start.as_bytes());
    }

    fn replace_gateway(&mut self) {
        let reason = CloseReason::Silent as u8;
        let close = SessionClose { session: self.gateway.0.into(), reason, reserved: [0; 7] };
        self.replica.append(Kind::SessionClose, close.as_bytes());
        self.open();
    }

    fn open(&mut self) {
        self.gateway = SessionId(self.replica.state.sequence().next().0);
        let open = SessionOpen { nonce: self.gateway.0.into(), timeout: u64::MAX.into() };
        let credential = SessionCredential::new(self.party, CREDENTIAL);
        self.replica.append(Kind::SessionOpen, &[open.as_bytes(), credential.as_bytes()].concat());
    }
}
