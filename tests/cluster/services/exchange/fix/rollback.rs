//! A gateway inside the test, for a service whose transactions fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate::Engine;
use quorate::client::{ClientConfig, Credential};
use quorate::config::ConfigBuilder;
use quorate::fix::{self, BusinessReject, Counterparty, Dictionary, Gateway, GatewayConfig, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

use super::peer::{Peer, connect};
use super::venue::wait_until;
use super::{DUPLICATE, LOGON, XML, order, value};
use crate::group::{Group, PATIENCE, quorate};

state! {
    /// Answers an order with a text of `OrderQty` bytes, which can exceed the engine's limit.
    struct Wordy {
        sessions: fix::Sessions,
    }
}

impl Machine for Wordy {
    const NAME: &'static str = "wordy";
    type Command = fix::Input;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, input: fix::Input) -> Result<(), ()> {
        fix::apply(self, cx, &input);
        Ok(())
    }

    fn query(&self, (): ()) {}
}

impl fix::Application for Wordy {
    fn command(input: fix::Input) -> fix::Input {
        input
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
        let text = "x".repeat(order.number(tag::ORDER_QTY).unwrap() as usize);
        self.sessions.send(cx, from, fix::Outgoing::new("8").field(tag::TEXT, text));
        Ok(())
    }
}

#[test]
fn orders_that_are_rolled_back_get_a_reject_and_do_not_block_later_ones() {
    let group = Group::found(1, "echo", &[]);
    let file = &group.nodes[0].file;
    let node = Engine::node_of(ConfigBuilder::new())
        .config_file(file)
        .set("output.listen", &group.free_address());
    let engine =
        node.set("node.hot_dir", group.hot(0).to_str().unwrap()).open(Wordy::default()).unwrap();
    let mut issue = quorate();
    issue
        .args(["identity", "issue", "--replace", "alice", "--config"])
        .arg(file)
        .current_dir(group.path());
    wait_until("a credential", || issue.output().unwrap().status.success());
    let credential = group.path().join("alice.credential");
    let mut config = GatewayConfig::new(
        ClientConfig::of(engine.settings()),
        "VENUE",
        Dictionary::parse(XML).unwrap(),
    );
    config.client.timeout = PATIENCE;
    config.counterparties.push(Counterparty::new("ALICE", &credential));
    let gateway = Gateway::bind::<Wordy>("127.0.0.1:0".parse().unwrap(), config).unwrap();
    let mut alice = Peer::new(connect(&gateway.address().to_string()), "ALICE", 1);
    let stop = Arc::new(AtomicBool::new(false));
    let running = std::thread::spawn({
        let stop = Arc::clone(&stop);
        move || gateway.run(&stop)
    });

    alice.send(
        "A",
        &format!("{LOGON}|554={}", Credential::load(credential).unwrap().soup_password()),
    );
    let send_from = |alice: &mut Peer, first: u64| {
        alice.next = first;
        let orders = [40_000, 40_000, 1].into_iter().skip(first as usize - 2);
        let orders = orders
            .map(|size| alice.message("D", &format!("{DUPLICATE}|{}", order("id", 1, size, "1"))));
        let orders: String = orders.collect();
        alice.write(&orders);
    };
    send_from(&mut alice, 2);
    let mut rejected = Vec::new();
    wait_until("the last order's report", || {
        let message = alice.receive().unwrap();
        match value(&message, "35").unwrap() {
            "2" => send_from(&mut alice, value(&message, "7").unwrap().parse().unwrap()),
            "j" => rejected.push(value(&message, "45").unwrap().to_owned()),
            kind => return kind == "8",
        }
        false
    });
    assert_eq!(rejected, ["2", "3"]);
    stop.store(true, Relaxed);
    running.join().unwrap().unwrap();
}
