//! Damaged runs and gateway messages, in both directions: see `tests/support/channel_feed.rs`.

#![no_main]

#[path = "../../tests/support/channel_feed.rs"]
mod channel_feed;
#[path = "../../tests/support/memory_network.rs"]
mod memory_network;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    channel_feed::feed(input);
});
