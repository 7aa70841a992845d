//! The library as its users see it, in this process.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/channel_feed.rs"]
mod channel_feed;
#[path = "../../support/datagram_feed.rs"]
mod datagram_feed;
#[path = "../../support/lane_feed.rs"]
mod lane_feed;
#[path = "../../support/memory_network.rs"]
mod memory_network;
#[path = "../../support/polling.rs"]
mod polling;
#[path = "../../support/ports.rs"]
mod ports;
#[path = "../../support/programs.rs"]
mod programs;
#[path = "../../repo/lib.rs"]
mod repo;
#[path = "../../support/stream_world.rs"]
mod stream_world;
#[path = "../../support/watched.rs"]
mod watched;

mod book_q1;
mod channel_garbage;
mod cli_config;
mod client_lanes;
mod client_sessions;
mod config;
mod conformance;
mod conformance_bites;
mod datagram_garbage;
mod disk_stall;
mod documented_formats;
mod engine;
mod environment;
mod events;
mod failing_snapshots;
mod golden_formats;
mod help;
mod lane_garbage;
mod limits;
mod loopback_net;
mod path_dependency;
mod quorums;
mod recovery_table;
mod service_rollback;
mod settings_tested;
mod shared_client;
mod stream_properties;
mod veth_net;

/// How long anything may take before the test fails: the host may be busy.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(60);
