//! Ownership of a remote location by either its edge or the cluster.
//!
//! [`Master`] decides for the cluster and [`Site`] for the edge. Both are state machines without
//! I/O that say what to persist, send, start and stop. They agree through [`Situation::decide`]
//! whenever the edge connects. Every action carries a fencing [`Token`], and a [`Guard`] in front
//! of a device rejects all but the highest. [`Masters`] and [`Outpost`] add connections and timers.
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

mod agent;
mod call;
mod calls;
mod client;
mod cluster_locations;
mod cluster_side;
mod copier;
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
mod reception;
mod site;
mod supervisor;
mod task;
mod token;
mod watch;
#[cfg(feature = "io")]
mod window;
mod wire;

pub use agent::{Outpost, OutpostOutput, next_life};
pub use call::{CALL_MS, CallFrame, ModuleCall};
pub use calls::{
    CALLS_MAX, CallId, Calls, End, Life, Request, Response, Served, Verdict as Serving,
};
pub use client::{
    Ask, AskFrame, Change, ChangeFrame, Hail, HailFrame, Pointed, Pointer, PointerFrame,
};
pub use cluster_locations::{FORMER_NS, Masters, MastersOutput, Sight, Wish};
pub use cluster_side::{Master, MasterInput, MasterOutput, MasterRecord, MasterRules};
pub use copier::Copier;
pub use guard::{Admission, Guard, Refusal};
pub use guard_wire::{
    AnswerFrame, GuardAnswer, GuardQuestion, QuestionFrame, answer_text, question_text,
};
pub use journal::{JOURNAL_MAX, Journal};
pub use ledger::{Ledger, spans};
pub use log_wire::{Here, LOG_START_BYTES, LogFrame, LogPiece, LogWant, WantFrame};
pub use message::{LinkId, Word};
pub use negotiation::{Facts, Hello, Rule, Situation, Verdict};
pub use profile::{Assignment, Profile};
pub use reception::{Reception, Refused, Route, Step};
pub use site::{Site, SiteInput, SiteOutput, SiteRecord};
pub use supervisor::{Crew, CrewOutput, Job, ModuleState, Terms};
pub use task::{
    Act, Charge, EndFrame, TASK_TEXT_BYTES_MAX, Task, TaskEnd, TaskFrame, Told, is_task_text,
};
pub use token::{Claim, Epoch, Side, Token};
pub use watch::{
    BEAT_NS, RETRY_NS, RETRY_SPREAD_NS, SILENCE_NS, SiteWatch, TIMEOUT_MIN_NS, WatchOutput,
};
#[cfg(feature = "io")]
pub use window::{Window, WindowError};
pub use wire::{
    EDGE_FRAME_BYTES_MAX, EdgeFrame, EdgeFrameError, Knock, KnockFrame, Turned, WordFrame,
};
