//! A typed service that panics on a command, with every default.

use quorate::client::{ClientConfig, ClientError, SharedGateway};
use quorate::typed::prelude::*;
use quorate::{Client, Engine, Rejection, Service};

use super::schema::{connect, found, log, open};
use crate::group::polling::wait;
use crate::group::{Group, PATIENCE};

macro_rules! wallet {
    ($name:ident, $multiply:expr) => {
        state! { struct $name { spent: Cell<u64>, orders: Queue<u64> } }

        impl Machine for $name {
            const NAME: &'static str = "wallet";
            type Command = (u64, u64);
            type Reply = u64;
            type Error = ();
            type Query = ();
            type Answer = (u64, usize);
            type Event = ();

            fn apply(
                &mut self,
                cx: &mut Cx<'_, Self>,
                (shares, price): (u64, u64),
            ) -> Result<u64, ()> {
                self.orders.push_back(shares);
                cx.publish(StreamName::public("orders"), &shares);
                let spent = *self.spent.get() + $multiply(shares, price);
                self.spent.set(spent);
                Ok(spent)
            }
            fn query(&self, (): ()) -> (u64, usize) {
                (*self.spent.get(), self.orders.len())
            }
        }
    };
}

wallet!(Fragile, |shares: u64, price| shares.checked_mul(price).expect("the order is too large"));
wallet!(Fixed, |shares: u64, price| shares.checked_mul(price).unwrap_or(0));

const POISON: (u64, u64) = (1 << 32, 1 << 32);

fn fragile() -> Box<dyn Service> {
    Box::new(Fragile::default())
}

fn fixed() -> Box<dyn Service> {
    Box::new(Fixed::default())
}

fn start(group: &Group) -> Vec<Engine> {
    (0..3).map(|node| open(group, node, fragile).unwrap()).collect()
}

fn rejection<T: std::fmt::Debug>(result: Result<T, ClientError<()>>) -> Rejection {
    match result {
        Err(ClientError::Rejected(why, _)) => why,
        other => panic!("{other:?}"),
    }
}

/// Replaces a node by an empty one with a build that would apply the poison, and waits until it agrees.
fn replace_follower(
    group: &Group,
    engines: &mut Vec<Engine>,
    client: &Client<Fragile>,
    skipped: u64,
) {
    let node = (0..3).find(|node| group.status(*node).unwrap()["role"] == "follower").unwrap();
    engines.remove(node).stop();
    std::fs::remove_dir_all(group.data(node)).unwrap();
    let _ = std::fs::remove_dir_all(group.hot(node));
    engines.insert(node, open(group, node, fixed).unwrap());

    client.execute(&(0, 0)).wait().unwrap();
    let state = |node: usize| engines[node].query(&[], PATIENCE).ok().map(|answer| answer.reply);
    wait("the new member has the same state", || {
        state(node).is_some() && state(node) == state((node + 1) % 3)
    });
    wait("it knows of the skipped entries", || {
        group.status(node).unwrap()["skipped_entries"] == skipped
    });
}

#[test]
fn command_that_panics_is_rolled_back_and_rejected() {
    crate::group::allow_errors!(SERVICE_PANICKED);
    let group = found(3);
    let mut engines = start(&group);
    let client = connect::<Fragile>(&group).unwrap();
    let [earlier, poison, later] = [(2, 3), POISON, (4, 5)].map(|order| client.execute(&order));
    assert_eq!(earlier.wait().unwrap(), 6);
    assert_eq!(rejection(poison.wait()), Rejection::SKIPPED);
    assert_eq!(later.wait().unwrap(), 26);
    assert_eq!(client.query(&()).wait().unwrap(), (26, 2));
    for node in 0..3 {
        assert_eq!(group.status(node).unwrap()["last_panic"]["message"], "the order is too large");
    }
    wait("the log shows the panic", || log(&group, "dump", &[]).contains("the order is too large"));
    replace_follower(&group, &mut engines, &client, 1);
}

#[test]
fn node_that_panics_alone_halts_and_the_command_is_applied() {
    crate::group::allow_errors!(SERVICE_PANICKED, PANICKED_ALONE, NODE_STOPPED);
    for odd in 0..2 {
        let group = found(3);
        let build = |node| if node == odd { fragile } else { fixed as fn() -> _ };
        let engines: Vec<_> = (0..3).map(|node| open(&group, node, build(node)).unwrap()).collect();
        let client = connect::<Fragile>(&group).unwrap();
        assert_eq!(client.execute(&POISON).wait().unwrap(), 0);
        wait("the node halts", || engines[odd].is_ended());
        assert_eq!(group.events_with(odd, "Q-1274"), 1);
        assert_eq!(client.query(&()).wait().unwrap(), (0, 1));
    }
}

#[test]
fn client_that_keeps_causing_panics_is_barred_and_others_are_not() {
    crate::group::allow_errors!(SERVICE_PANICKED);
    let group = found(3);
    let _engines = start(&group);
    let ordinary = connect::<Fragile>(&group).unwrap();
    let offender = connect::<Fragile>(&group).unwrap();
    let sent: Vec<_> = (0..200).map(|_| offender.execute(&POISON)).collect();
    assert_eq!(ordinary.execute(&(2, 3)).wait().unwrap(), 6);
    let results: Vec<_> = sent.into_iter().map(|pending| rejection(pending.wait())).collect();
    let count = |why| results.iter().filter(|it| **it == why).count();
    assert_eq!(count(Rejection::SKIPPED) + count(Rejection::TOO_MANY_PANICS), 200);
    assert!((8..50).contains(&count(Rejection::SKIPPED)), "{results:?}");
    assert_eq!(ordinary.query(&()).wait().unwrap(), (6, 1));
}

#[test]
fn new_member_learns_of_more_than_127_skipped_entries() {
    crate::group::allow_errors!(SERVICE_PANICKED);
    let group = Group::found(
        3,
        "echo",
        &[crate::group::STEADY, &["group.sessions_max=256", "node.anonymous_sessions_max=256"]]
            .concat(),
    );
    let mut engines = start(&group);
    let mut config = ClientConfig::of(&group.nodes[0].settings);
    config.timeout = PATIENCE;
    let gateway = SharedGateway::new(&config).unwrap();
    let ordinary = connect::<Fragile>(&group).unwrap();
    let clients: Vec<Client<Fragile>> =
        (0..130).map(|_| gateway.connect(config.clone()).wait().unwrap()).collect();
    for client in &clients {
        assert_eq!(rejection(client.execute(&POISON).wait()), Rejection::SKIPPED);
    }
    replace_follower(&group, &mut engines, &ordinary, 130);
}
