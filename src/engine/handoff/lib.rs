//! Ownership of a remote location by either its edge or the cluster.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! [`ClusterSide`] decides for the cluster and [`Site`] for the edge. Both are state machines without
//! I/O that say what to persist, send, start and stop. They agree through [`Situation::decide`]
//! whenever the edge connects. Every action carries a fencing [`Token`], and a [`Guard`] in front
//! of a device rejects all but the highest. [`ClusterLocations`] and [`Agent`] add connections and timers.
//!
//! This protocol is not part of Raft: the edge does not vote, and ownership is an ordinary log entry.
//! `docs/edges/edge-handoff.md` gives the rules and the behaviour under each fault.
//!
//! # Invariants
//!
//! * Each side persists an assignment, or its decision to act alone, before it acts on it.
//! * In an agreed handoff, the old owner's modules stop before the new owner's start.
//! * Within an epoch, the token of an edge that acts alone outranks the cluster's.
//! * A guard never accepts a token below the highest that it has seen.
//!
//! During a partition both sides may run modules, unless the profile is `strict`.

#![forbid(unsafe_code)]

mod agent;
mod call;
mod calls;
mod client;
mod cluster_locations;
mod cluster_side;
mod code;
mod copier;
mod edge_tasks;
mod guard;
mod guard_wire;
mod journal;
mod ledger;
mod log_wire;
mod message;
mod negotiation;
mod profile;
#[cfg(test)]
mod random;
mod readiness;
mod reception;
mod report;
mod site;
mod snapshot_wire;
mod supervisor;
mod task;
mod token;
mod watch;
#[cfg(feature = "windows")]
mod window;
mod wire;

pub use agent::{Agent, AgentOutput, next_life};
pub use call::{CALL_MS, CallFrame, ModuleCall};
pub use calls::{
    CALLS_MAX, CallId, Calls, End, Instance, Request, Response, Served, Verdict as Serving,
};
pub use client::{
    Ask, AskFrame, Change, ChangeFrame, ClientHello, ClientHelloFrame, Pointed, Pointer,
    PointerFrame,
};
pub use cluster_locations::{
    ClusterLocations, FORMER_NS, LiveStatus, LocationRequest, LocationsOutput,
};
pub use cluster_side::{ClusterInput, ClusterOutput, ClusterRecord, ClusterRules, ClusterSide};
pub use code::{EdgeCode, ModuleStart, Reload};
pub use copier::Copier;
#[doc(hidden)]
pub use edge_tasks::{CANCELLED, Dispatch, EdgeTasks};
pub use guard::{Admission, Guard, Refusal};
pub use guard_wire::{
    AnswerFrame, GuardAnswer, GuardQuestion, QuestionFrame, answer_text, question_text,
};
pub use journal::{JOURNAL_MAX, Journal};
pub use ledger::{Ledger, spans};
pub use log_wire::{Here, LOG_START_BYTES, LogFrame, LogPiece, LogWant, WantFrame};
pub use message::{HandoffMessage, LinkId};
pub use negotiation::{Hello, LeaderReport, Rule, Situation, Verdict};
pub use profile::{Assignment, Profile};
pub use readiness::RESTORE_WAIT_NS;
pub use reception::{Refused, Route, Routing, Step};
pub use report::{CertificateProblem, Checkout, CheckoutState, Commit, EdgeReport, ModuleCounts};
pub use site::{Site, SiteInput, SiteOutput, SiteRecord};
pub use snapshot_wire::SnapshotMessage;
pub use supervisor::{Job, ModuleState, Supervisor, SupervisorOutput, Terms};
pub use task::{
    Act, EndFrame, Ownership, TASK_TEXT_BYTES_MAX, Task, TaskEnd, TaskFrame, TaskReport,
    is_task_text,
};
pub use token::{Claim, Epoch, Side, Token};
pub use watch::{
    BEAT_NS, RETRY_NS, RETRY_SPREAD_NS, SILENCE_NS, SiteWatch, TIMEOUT_MIN_NS, WatchOutput,
};
#[cfg(feature = "windows")]
pub use window::{Window, WindowError};
pub use wire::{
    EDGE_FRAME_BYTES_MAX, EdgeFrame, EdgeFrameError, EdgeHello, EdgeHelloFrame, HandoffFrame,
    Rejected,
};
