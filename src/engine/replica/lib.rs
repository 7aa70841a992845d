//! Log replication within one term: append, acknowledge, commit, apply and reply (Raft §5.3, §5.4).
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! [`Core`] is the state machine that the core thread runs. Each `step(now)` is one duty cycle with
//! a bounded amount of work. Elections are in `control`: the control thread gives the core its
//! *leadership* (a generation and a term) and its role. Bootstrap and each forced recovery open a
//! new generation. The core does no I/O of its own. It uses
//! [`quorate_transport::stream::network::Network`] for datagrams, [`quorate_journal::SegmentMemory`] for the
//! in-memory (*hot*) log, and the channels of [`quorate_base::link`] for everything else.
//!
//! A *position* is a byte offset in the log. The leader streams log bytes instead of sending
//! `AppendEntries`, and a follower acknowledges them with *status* datagrams. Every datagram enters
//! at `Core::on_datagram`, and every message from another thread at `Core::receive_messages` (`core.rs`).
//!
//! # The path of a command
//!
//! By default, a client packs the commands that it has queued into one request.
//!
//! | Step | Node | File | Function |
//! |---|---|---|---|
//! | Receive it on the client's channel | leader | `clients/mod.rs` | `Clients::on_channel_datagram` |
//! | Decode the request | leader | `leader/requests.rs` | `take_front` |
//! | Check it; that file lists all reasons to refuse it or to make it wait | leader | `leader/requests.rs` | `admit` |
//! | Make it wait, if the service is slow | leader | `leader/admission/mod.rs` | `Admission::allow` |
//! | Append packed commands as one frame, a *run* | leader | `leader/packed.rs` | `take_packed`, `append_packed` |
//! | Or append single commands, one frame each | leader | `leader/requests.rs` | `append_commands` |
//! | Stream the new log bytes | leader | `leader/mod.rs` | `transmit` |
//! | Store the bytes at their position | follower | `follower/mod.rs` | `Following::on_data` |
//! | Check the checksum chain, and advance the tail | follower | `follower/mod.rs` | `verify` |
//! | Acknowledge and commit it | both | | see the next table |
//! | Apply it to the service | both | `apply/mod.rs` | `apply_committed`, then `State::apply_run` or `State::apply_entry` |
//! | Queue the reply, or the packed replies of a run | leader | `clients/replies.rs` | `reply`, `write_run` |
//! | Send the reply | leader | `clients/replies.rs` | `transmit_channels` |
//!
//! # The path of an acknowledgement
//!
//! | Step | Node | File | Function |
//! |---|---|---|---|
//! | Learn what the sync thread has made durable | both | `core.rs` | `on_sync` |
//! | Choose the position to acknowledge | both | `core.rs` | `acked_position` |
//! | Send it in a status | follower | `follower/mod.rs` | `send_status` |
//! | Drop a status of another leadership | leader | `core.rs` | `on_datagram` |
//! | Validate the status and record it | leader | `leader/mod.rs` | `on_status` |
//! | Advance the commit position | leader | `leader/mod.rs` | `advance_commit` |
//! | Adopt the commit position from a leader's header | follower | `follower/mod.rs` | `advance_follower_commit` |
//!
//! **An entry commits** when a majority of the voters has acknowledged, in the current leadership,
//! both the entry and the leader's term start entry. Unless the followers sync, the leader must be one of them.
//! A node acknowledges an entry once it holds it at its durability level, `memory` or `disk`. A node that may have lost
//! entries counts only with synced ones, and one that lost all its state never counts.
//! `leader/quorum.rs` has the rule.
//!
//! # The path of a truncation
//!
//! | Step | Node | File | Function |
//! |---|---|---|---|
//! | Enter a leadership, acknowledging nothing | follower | `follower/mod.rs` | `start_following` |
//! | Search for the divergence point | both | `follower/matching.rs` | `question`, `answer`, `judge` |
//! | Accept the answer to the open request, once | follower | `follower/entering.rs` | `Entering::on_answer` |
//! | Decide: follow, truncate or refuse | follower | `follower/truncation_rule.rs` | `judge` |
//! | Report the truncation and freeze the log | follower | `follower/truncation.rs` | `start_truncation` |
//! | Quarantine the suffix and truncate the files | follower | `follower/truncation.rs` | `FollowerPart::continue_truncation` |
//! | Truncate the hot log | follower | `follower/truncation.rs` | `finish_truncation` |
//! | Accept the stream and start to acknowledge | follower | `follower/mod.rs` | `Following::enter_stream` |
//!
//! **A follower truncates** only at the end of a divergence search, and only if its log extends
//! beyond the *match point*, the end of the prefix that both logs share. It searches when it enters
//! a leadership, and again after a catch-up. It refuses to truncate below its commit position or,
//! for a newer generation, below anything that it may have reported as committed. A node that
//! copies another node's log over TCP (`follower/transfer.rs`, `follower/transfer_state.rs`) uses the same search, decision
//! and truncation, under further conditions.
//!
//! # Invariants
//!
//! Tests and the simulator assert these after every duty cycle (`invariants.rs`).
//!
//! * The core accepts and acknowledges nothing from a leadership older than its *fence*. Control
//!   raises the fence before the node votes (`core.rs`).
//! * The commit position never decreases. Neither it nor the durable position passes the tail.
//! * Only committed entries are applied, in log order and once each.
//! * A follower acknowledges only a prefix of its current leader's log.
//! * A leader never truncates its log, and no node truncates below its commit position. Only a
//!   stopped node discards committed entries, for an operator or a start-up overwrite.
//!
//! # Names in the code
//!
//! Some fields and variants have other words than the manual.
//!
//! | Name | Standard term |
//! |---|---|
//! | `promised` | acknowledged position; in `control`, the durable current term |
//! | `cut` | truncation |
//! | lane, as in `from_lane` | catch-up over TCP; in `FLAG_LANE`, a client's channel |
//! | `LogTransfer` | log transfer: a follower's catch-up, or a log sync before a campaign |
//! | `HandOver` | leadership transfer |
//! | `controls` | replicated cluster settings |
//!
//! # Parts
//!
//! A part's methods take the few things that they need as arguments. `Core` has the steps that join
//! several parts, such as those that append an entry.
//!
//! | Place | Job | State in `Core` |
//! |---|---|---|
//! | `leader/` | Append commands, stream the log, count acknowledgements and commit | `LeaderPart`, `Leading` |
//! | `follower/` | Match, truncate, receive and acknowledge; copy another node's log | `FollowerPart`, `Following` |
//! | `clients/` | Client channels, sessions, identities, replies, reads and forwarding | `Clients`, `Serving` |
//! | `apply/` | Apply committed entries; output, state hashes and service versions | `Applier` |
//! | `cluster/` | Replicated configuration: members, settings, feature level and locations | `ClusterConfig` |
//! | `notify.rs` | Notify control, and wake the other threads | `Notifier` |
//! | `stages.rs` | Sample the latency of entries | `Stages` |
//! | `maintenance/` | Outside the core thread: replay, snapshots, retention and checkpoints | none |
//! | `waits/` | Between duty cycles: find the slow entries and their causes | none |
//! | `tests/` | Clusters of cores on a simulated network | none |

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod apply;
pub mod clients;
pub mod cluster;
mod core;
pub mod core_parts;
mod counters;
pub mod follower;
mod invariants;
pub mod leader;
pub mod maintenance;
mod notify;
mod observe;
#[cfg(any(test, feature = "rigs"))]
pub mod rig;
mod settings;
mod stages;
#[cfg(test)]
pub(crate) mod tests;
pub mod waits;

pub use self::core::{Core, Deadlines, Now, Start};
pub use self::counters::publish_all_counters;
pub use self::maintenance::replay::stop_in;
pub use self::maintenance::replay::{Place, ReplayLog, Replayed};
pub use self::observe::{Observation, RoleState};
pub use self::settings::{CoreSettings, Peer};
