//! The usual typed command: it decodes with `serde`, reads and writes a `Map`, and publishes.

use quorate::frame::levels::{LEVEL_5, LEVEL_6};
use quorate::frame::{FrameHeader, Kind};
use quorate::limits::FRAME_HEADER_BYTES;
use quorate::session::{Answer, Outcome, State, StateLimits};
use quorate::typed::Message;
use quorate::typed::prelude::*;
use quorate::types::{Generation, Term};
use quorate_machine::testing::entries::{self, Draft};

use crate::counted;

const ACCOUNTS: u64 = 1_000;
const PAID: TypedStream<Payment> = TypedStream::public("paid");

#[derive(Serialize, Deserialize)]
struct Payment {
    from: u64,
    to: u64,
    amount: u64,
}

state! {
    struct Bank {
        balances: Map<u64, u64>,
    }
}

impl Machine for Bank {
    const NAME: &'static str = "payments";
    type Command = Payment;
    type Reply = u64;
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn declare(types: &mut Types) {
        PAID.declare(types);
    }
    fn apply(&mut self, cx: &mut Cx<'_, Self>, payment: Payment) -> Result<u64, ()> {
        let left = self.balances.get(&payment.from).ok_or(())? - payment.amount;
        self.balances.insert(payment.from, left);
        let credited = self.balances.get(&payment.to).ok_or(())? + payment.amount;
        self.balances.insert(payment.to, credited);
        PAID.publish(cx, &payment);
        Ok(left)
    }
    fn query(&self, (): ()) {}
}

fn append(state: &mut State<Bank>, (kind, payload): &Draft) -> Outcome {
    let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
    let header = FrameHeader::new(length, *kind, Term(1), state.sequence().next(), Timestamp(1));
    state.apply_frame(*kind, &header, payload).outcome
}

pub(crate) fn pay(times: u64) {
    let mut bank = Bank::default();
    bank.balances.extend((0..ACCOUNTS).map(|account| (account, 1_000_000)));
    let mut state = State::new(bank, StateLimits::default());
    append(&mut state, &entries::bootstrap(1, LEVEL_5));
    append(&mut state, &entries::raise_level(LEVEL_6, Generation::from_u64(0)));
    state.record_schema_in_place();
    let Outcome::SessionOpened { id, .. } = append(&mut state, &entries::open(1, None)) else {
        panic!("the session is not opened");
    };
    for number in 0..times {
        let payment = Payment { from: number % ACCOUNTS, to: number * 7 % ACCOUNTS, amount: 1 };
        let mut bytes = Vec::new();
        payment.encode(&mut bytes).expect("it fits a vector");
        let session = state.sessions().info(id).expect("it is open");
        let entry = entries::command(Kind::Command, &session, &bytes);
        let outcome = counted(|| append(&mut state, &entry));
        assert!(matches!(outcome, Outcome::Replied { answer: Answer::Applied, .. }), "{outcome:?}");
    }
    assert_eq!(state.output().last(PAID.name()), times);
}
