//! What the conformance suites say about a typed service's mistakes.

use core::sync::atomic::{AtomicU64, Ordering};
use std::collections::HashSet;

use crate::conformance::{service, upgrade};
use crate::testing::Harness;
use crate::typed::prelude::*;

/// A machine whose only command evaluates `$apply` with the state as `$this`.
macro_rules! machine {
    ({$($item:item)*} $fields:tt |$this:pat_param| $apply:expr) => {{
        $(#[derive(Serialize, Deserialize, Clone, Default)] #[allow(dead_code)] $item)*
        state! { struct Subject $fields }
        impl Machine for Subject {
            const NAME: &'static str = "subject";
            type Command = ();
            type Reply = u64;
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();
            fn apply(&mut self, _: &mut Cx<'_, Self>, (): ()) -> Result<u64, ()> {
                let $this = self;
                Ok($apply)
            }
            fn query(&self, (): ()) {}
        }
        Subject::default
    }};
}

const COMMANDS: &[Vec<u8>] = &[Vec::new(), Vec::new()];

#[test]
fn conformance_names_the_real_cause() {
    static CLOCK: AtomicU64 = AtomicU64::new(0);
    let clock = machine!({} { now: Cell<u64> } |this| {
        this.now.set(CLOCK.fetch_add(1, Ordering::Relaxed));
        *this.now.get()
    });
    assert_eq!(service::check(clock, COMMANDS), Err(service::Failure::Differs { command: 0 }));

    let cached = machine!({ struct Cached { price: u64, #[serde(skip)] cache: u64 } } { all: Queue<Cached> } |this| {
        this.all.push_back(Cached::default());
        0
    });
    let failure = service::check(cached, COMMANDS).unwrap_err().to_string();
    assert!(failure.starts_with("state.all: Cached has a #[serde(skip)] field"), "{failure}");

    let unused =
        machine!({ #[serde(tag = "t")] enum Tagged { #[default] A } } { all: Queue<Tagged> } |_| 0);
    let failure = service::check(unused, COMMANDS).unwrap_err().to_string();
    assert!(failure.starts_with("state.all: Tagged needs a self-describing"), "{failure}");
}

#[test]
fn harness_names_the_hash_set_that_fails_a_restart() {
    let new = machine!({} { all: Queue<HashSet<u8>> } |this| {
        this.all.push_back((0..100).collect());
        0
    });
    let mut harness = Harness::new(new());
    let session = harness.open(None);
    harness.execute(session, &()).unwrap();
    let failure = harness.restart().unwrap_err().to_string();
    assert!(failure.contains("state.all: HashSet<u8"), "{failure}");
}

#[test]
fn upgrade_check_refuses_changed_types_and_allows_dropping_an_empty_collection() {
    let old = machine!({ struct Order { price: u8, size: u8 } } { all: Queue<Order>, n: Cell<u8> } |this| {
        this.n.set(1);
        0
    });
    let swapped = machine!({ struct Order { size: u8, price: u8 } } { all: Queue<Order>, n: Cell<u8> } |this| {
        this.n.set(1);
        0
    });
    let change = "Order: field 0 was price, and is now size".to_owned();
    assert_eq!(upgrade::check(old, swapped, COMMANDS), Err(upgrade::Failure::Schema(change)));
    let without_empty = machine!({} { n: Cell<u8> } |this| {
        this.n.set(1);
        0
    });
    upgrade::check(old, without_empty, COMMANDS).unwrap();
    let without_used = machine!({} { all: Queue<(u8, u8)> } |_| 0);
    let failure = upgrade::check(old, without_used, COMMANDS).unwrap_err().to_string();
    assert!(failure.contains("state: field n was removed"), "{failure}");
}
