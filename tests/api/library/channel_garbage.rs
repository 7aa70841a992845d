//! Damaged runs and gateway messages harm neither end, nor the log.

use proptest::prelude::*;

use crate::channel_feed::feed;

#[test]
fn undamaged_messages_are_answered() {
    assert!(feed(&[]).iter().all(|answers| *answers > 30));
}

proptest! {
    #[test]
    fn damaged_messages_cause_no_panic(changes in prop::collection::vec(any::<[u8; 3]>(), 1..24)) {
        feed(changes.as_flattened());
    }
}
