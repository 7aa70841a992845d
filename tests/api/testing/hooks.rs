//! A service with a recursive request, whose hook exceeds a limit.

use quorate::testing::{Cause, Harness, Rejected, Simulation};
use quorate::typed::UNKNOWN_MESSAGE;
use quorate::typed::prelude::*;

#[derive(Serialize, Deserialize)]
enum Tree {
    Leaf,
    Node(Box<Tree>),
}

state! {
    struct Loud {
        checks_failure: Cell<bool>,
    }
}

impl Machine for Loud {
    const NAME: &'static str = "loud";
    type Command = Tree;
    type Reply = ();
    type Error = ();
    type Query = Tree;
    type Answer = ();
    type Event = String;

    fn apply(&mut self, _: &mut Cx<'_, Self>, tree: Tree) -> Result<(), ()> {
        self.checks_failure.set(matches!(tree, Tree::Leaf));
        Ok(())
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        cx.emit(&"x".repeat(300));
        if *self.checks_failure.get() {
            assert!(cx.failure().is_some());
        }
    }

    fn query(&self, _: Tree) {}
}

#[test]
fn request_that_would_overflow_the_stack_is_rejected() {
    let mut loud = Harness::new(Loud::default());
    let session = loud.open(None);
    for (levels, is_accepted) in [(256, true), (257, false), (1_000_000, false)] {
        let request = [vec![1; levels - 1], vec![0]].concat();
        let expected = if is_accepted {
            Ok(Vec::new())
        } else {
            Err(Rejected::Code(UNKNOWN_MESSAGE, Vec::new()))
        };
        assert_eq!(loud.execute_raw(session, &request), expected);
        assert_eq!(loud.query_raw(session, &request), expected);
    }
}

#[test]
fn simulation_finds_a_hook_that_overlooks_a_refused_call() {
    let careless = Simulation::new(Loud::default).workload(|_| Tree::Node(Tree::Leaf.into()));
    assert_eq!(careless.run([0]).unwrap_err().cause, Cause::Hook);
    Simulation::new(Loud::default).workload(|_| Tree::Leaf).run([0]).unwrap();
}

#[test]
#[should_panic(expected = "a call in a hook was")]
fn harness_fails_a_hook_that_overlooks_a_refused_call() {
    let mut loud = Harness::new(Loud::default());
    let session = loud.open(None);
    loud.close(session, CloseReason::Silent);
}
