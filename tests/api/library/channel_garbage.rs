//! Damaged runs and gateway messages harm neither end, nor the log.

use proptest::prelude::*;

use crate::channel_feed::feed;

#[test]
fn undamaged_messages_are_answered() {
    let [client, gateway, expired] = feed(&[]);
    assert!(client > 30 && gateway > 30 && expired > 10, "{client} {gateway} {expired}");
}

proptest! {
    #[test]
    fn damaged_messages_cause_no_panic(changes in prop::collection::vec(any::<[u8; 3]>(), 1..24)) {
        feed(changes.as_flattened());
    }
}
