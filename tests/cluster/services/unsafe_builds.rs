//! Builds that would give wrong results in silence.

use std::io::{self, Read, Write};

use quorate::typed::Replicated;
use quorate::typed::prelude::*;
use quorate::{Engine, Service};

use super::schema::{assert_refused, connect, found, open};
use crate::group::polling::wait;

macro_rules! service {
    ($name:ident $(, $more:item)*) => {
        impl Machine for $name {
            const NAME: &'static str = "account";
            type Command = ();
            type Reply = ();
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();

            fn apply(&mut self, _: &mut Cx<'_, Self>, (): ()) -> Result<(), ()> {
                Ok(())
            }
            fn query(&self, (): ()) {}
            $($more)*
        }
    };
}

#[derive(Serialize, Deserialize, Clone, Default)]
struct Account {
    cash: u64,
    #[serde(skip)]
    _reserved: u64,
}

state! { struct Forgetful { account: Cell<Account> } }
state! { struct Caching { account: Cell<Account> } }
state! { struct Unordered { accounts: Cell<std::collections::HashMap<u64, u64>> } }
service!(Forgetful);
service!(Unordered);
service!(
    Caching,
    fn declare(types: &mut Types) {
        types.cache::<Account>();
    }
);

/// What `state!` makes in a crate without overflow checks.
#[derive(Default)]
struct Unchecked<const WRAPS: bool>;

impl<const WRAPS: bool> Replicated for Unchecked<WRAPS> {
    fn overflow_probe() -> Option<fn(u8) -> u8> {
        Some(|number| number.wrapping_add(1))
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn is_empty(&self) -> bool {
        true
    }
    fn state_hash(&self) -> u64 {
        0
    }
    fn snapshot(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }
    fn restore(&mut self, _: Option<&mut dyn Read>) -> io::Result<()> {
        Ok(())
    }
}

type Silent = Unchecked<false>;
type Deliberate = Unchecked<true>;
service!(Silent);
service!(Deliberate, const WRAPS: bool = true;);

fn new<S: Service + Default + 'static>() -> Box<dyn Service> {
    Box::new(S::default())
}

#[test]
fn new_cluster_refuses_a_build_that_wraps_or_forgets() {
    crate::group::allow_errors!(NODE_STOPPED, SCHEMA_REFUSED);
    for (build, cause) in [
        (new::<Silent> as fn() -> _, "overflow-checks = true"),
        (new::<Forgetful>, "Account has a #[serde(skip)] field"),
        (new::<Unordered>, "HashMap"),
    ] {
        let alone = found(1);
        assert_refused(&alone, 0, open(&alone, 0, build), cause);
        let group = found(3);
        let engines: Vec<_> = (0..3).map(|node| open(&group, node, build).unwrap()).collect();
        wait("the leader stops", || engines.iter().any(Engine::is_ended));
        let (node, engine) = engines.into_iter().enumerate().find(|(_, it)| it.is_ended()).unwrap();
        assert_refused(&group, node, Ok(engine), cause);
    }
}

#[test]
fn declared_cache_and_deliberate_wrapping_run_and_cannot_be_undeclared() {
    crate::group::allow_errors!(NODE_STOPPED, SCHEMA_REFUSED);
    for (declared, undeclared, cause) in [
        (new::<Caching> as fn() -> _, new::<Forgetful> as fn() -> _, "types.cache"),
        (new::<Deliberate>, new::<Silent>, "Machine::WRAPS"),
    ] {
        let group = found(1);
        let engine = open(&group, 0, declared).unwrap();
        connect::<Caching>(&group).unwrap().execute(&()).wait().unwrap();
        engine.stop();
        assert_eq!(group.events_with(0, "Q-1481") + group.events_with(0, "Q-1483"), 0);
        assert_refused(&group, 0, open(&group, 0, undeclared), cause);
    }
}
