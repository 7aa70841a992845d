//! The requests of release 0.1.2 must keep their exact effect, or old logs would not replay.

use std::time::Duration;

use quorate::fix::{self, BusinessReject, Dictionary, Input, Outgoing, tag};
use quorate::service::IdentityName;
use quorate::testing::Harness;
use quorate::typed::prelude::*;
use quorate::typed::{Message, Replicated};

const XML: &str = include_str!("../../../../compat/d5a20ae4/examples/exchange/fix.xml");
/// What the library of release 0.1.2 computes for this history.
const RELEASED_DIGEST: u64 = 9_682_990_602_674_489_035;

state! {
    struct Desk {
        sessions: fix::Sessions,
    }
}

impl Machine for Desk {
    const NAME: &'static str = "desk";
    /// `None` sends a report that nobody has asked for.
    type Command = Option<Input>;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, input: Option<Input>) -> Result<(), ()> {
        match input {
            Some(input) => fix::apply(self, cx, &input),
            None => self.sessions.send(cx, "alice".parse().unwrap(), &Outgoing::new("8")),
        }
        Ok(())
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        fix::session_closed(self, cx);
    }

    fn query(&self, (): ()) {}
}

impl fix::Application for Desk {
    fn command(input: Input) -> Option<Input> {
        Some(input)
    }

    fn sessions(&mut self) -> &mut fix::Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        from: IdentityName,
        order: fix::Message<'_>,
    ) -> Result<(), BusinessReject> {
        if order.get(tag::CL_ORD_ID) == Some(b"bad") {
            return Err(BusinessReject::UNSUPPORTED);
        }
        self.sessions.send(cx, from, &Outgoing::new("8"));
        Ok(())
    }

    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        self.sessions.send(cx, party, Outgoing::new("8").field(tag::EXEC_TYPE, '4'));
    }
}

fn encoded(value: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes).unwrap();
    bytes
}

/// Returns the stored form of a validated message, without the request around it.
fn message(dictionary: &Dictionary, kind: &str, number: u64, fields: &str) -> Vec<u8> {
    let body = format!("35={kind}|34={number}|49=ALICE|52=20300101-00:00:00|56=VENUE|{fields}");
    let input = Input::from_body(dictionary, body.replace('|', "\x01").as_bytes()).unwrap();
    let bytes = encoded(&input.without_transmission());
    // A Logon is followed by six bytes of its policy, and each request by one for `transmitted`.
    bytes[1..bytes.len() - if kind == "A" { 7 } else { 1 }].to_vec()
}

#[test]
fn requests_of_release_0_1_2_give_the_same_state_and_messages() {
    let (dictionary, mut desk) = (Dictionary::parse(XML).unwrap(), Harness::new(Desk::default()));
    let (alice, operator) = ("alice".parse().unwrap(), desk.open(Some("operator")));
    let mut connections = [(); 2].map(|()| desk.open(Some("alice")));
    let (mut seed, mut digest) = (1_u64, 0_u64);
    let mut below = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % bound
    };
    let mut mix =
        |word: u64| digest = (digest ^ word).wrapping_mul(0x0100_0000_01B3).rotate_left(7);
    let order = |id| format!("11={id}|55=ACME|54=1|60=20300101-00:00:00|38=1|40=2|44=1|");
    for _ in 0..4000 {
        let sessions = &desk.state().sessions;
        let (next, sent) = (sessions.next_inbound(alice), sessions.next_outbound(alice));
        let number = if below(6) == 0 { next - 1 + below(4) } else { next };
        let of = |kind, fields: &str| message(&dictionary, kind, number, fields);
        let action = if !sessions.is_logged_on(alice) && below(2) == 0 { 0 } else { below(24) };
        let (variant, payload) = match action {
            0 => {
                let logon = match below(4) {
                    0 => message(&dictionary, "A", 1, "98=0|108=0|141=Y|"),
                    1 => of("A", &format!("98=0|108=0|789={}|", 1 + below(sent + 1))),
                    _ => of("A", "98=0|108=0|"),
                };
                let resets = [Some(desk.now().0 + below(120) * 1_000_000_000), None, None, None];
                (0, [logon, encoded(&(below(2) == 0, below(5) == 0, resets))].concat())
            }
            1..6 => (1, of("D", &order("good"))),
            6 => (1, of("D", &order("bad"))),
            7 => (1, of("D", &format!("43=Y|122=20290101-00:00:00|{}", order("old")))),
            8 => (1, of("0", "112=DELIVERY-0-1|")),
            9 => (1, of("1", "112=x|")),
            10 => (1, of("2", &format!("7={}|16={}|", below(sent + 1), below(3)))),
            11 => (1, of("4", &format!("123=Y|36={}|", next + below(3)))),
            12 => (1, of("5", "58=bye|")),
            13 => (1, message(&dictionary, "A", 1, "98=0|108=0|141=Y|")),
            14 => (2, of("D", &order("failed"))),
            15..18 => (action as u8 - 12, Vec::new()),
            18 => (6, encoded(&"stopping".to_owned())),
            19 => (7, Vec::new()),
            20 => {
                desk.close(connections[0], CloseReason::Silent);
                connections = [connections[1], desk.open(Some("alice"))];
                continue;
            }
            21 => {
                desk.advance(Duration::from_secs(below(30))).unwrap();
                continue;
            }
            _ => {
                desk.execute(operator, &None).unwrap();
                continue;
            }
        };
        let transmitted = (desk.messages().len() as u64).saturating_sub(below(3));
        let command = [vec![1, variant], payload, encoded(&transmitted)].concat();
        desk.execute_raw(connections[usize::from(below(10) == 0)], &command).unwrap();
        mix(Replicated::state_hash(desk.state()));
    }
    let bytes = desk.messages().iter().flat_map(|message| message.bytes.iter());
    bytes.for_each(|&byte| mix(byte.into()));
    assert!(desk.messages().len() > 3000, "{}", desk.messages().len());
    assert_eq!(digest, RELEASED_DIGEST);
}
