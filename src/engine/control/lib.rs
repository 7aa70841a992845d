//! The state machines of the control thread: elections, membership, catch-up and repair. They do no I/O.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! A caller passes an input to `handle(now, input)`, then calls `poll()` until it returns `None`. `deadline()` says when to
//! tick again. Start with `controller/`, which runs the others.
//!
//! | Module | Decides | Raft |
//! |---|---|---|
//! | `controller/` | the order of the decisions, and which datagrams count | none |
//! | `election/` | votes, leadership and its transfer | §5.2, §5.4.1 |
//! | `membership/` | single-server membership changes | thesis §4.1 |
//! | `sites/` | which site votes, and the steps of a switch | none |
//! | `catch_up/` | catch-up and snapshot transfer, from any node | §7 |
//! | `repair/` | repair of corrupt segments from peers | none |
//! | `forced_recovery/` | a new generation after the loss of a quorum | none |
//! | `history/` | which of two histories continues | none |
//! | `cluster/` | settings, feature level, service version, skipped entries and cluster stop | none |
//! | `monitor/` | disk health, clocks, state hashes, peer progress and snapshot backlog | none |
//! | `admission` | whether a peer has this node's settings | none |
//!
//! `message` and `datagram` have what control threads exchange, `output` what the controller asks of its driver, and
//! `event/` the events for operators.
//!
//! # The path of a vote
//!
//! | Step | Node | File in `election/` | Function |
//! |---|---|---|---|
//! | Poll the voters without changing the term | candidate | `pre_vote.rs` | `start_pre_vote`, `evaluate_pre_vote` |
//! | Fence the core, persist the own vote and request the others | candidate | `vote.rs` | `start_campaign`, `become_candidate` |
//! | Check the term and the earlier vote | voter | `rules.rs` | `screen` |
//! | Fence the core, and compare the logs | voter | `vote.rs`, `rules.rs` | `on_vote_request`, `is_up_to_date` |
//! | Grant the vote once it is durable | voter | `vote.rs` | `on_vote_persisted` |
//! | Count the votes | candidate | `vote.rs`, `rules.rs` | `on_vote`, `outcome` |
//! | Become leader | candidate | `leader.rs` | `become_leader` |
//!
//! # Invariants
//!
//! * A state machine never reads a clock, sends, writes or sleeps. The same inputs give the same outputs.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

// Only the runtime uses all of the controller.

pub mod admission;
pub mod catch_up;
pub mod cluster;
pub mod controller;
pub mod datagram;
pub mod election;
pub mod event;
pub mod forced_recovery;
pub mod history;
pub mod membership;
pub mod message;
pub mod monitor;
pub mod output;
pub mod program_message;
pub mod repair;
pub mod rollback;
pub mod sites;
