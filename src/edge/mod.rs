//! Who is in charge of a location: the group, or the edge there.
//!
//! A location is a remote place whose devices one side drives at a time. [`Master`] decides for the group and [`Site`] for the
//! edge; both are state machines without I/O, which say what is to be written down, said, started and stopped. They agree by
//! [`Situation::decide`] whenever the edge connects. What either does carries a [`Token`], and a [`Guard`] before a device lets
//! the higher one through, so that two who cannot ask each other never count as equals. [`Masters`] and [`Outpost`] are these
//! with their links and times.
//!
//! `docs/EDGE.md` has the rules and what happens in each fault; `tests/model/edge_main.rs` explores every schedule within small
//! bounds.

mod call;
mod calls;
mod client;
mod copier;
mod crew;
mod guard;
mod guard_wire;
mod journal;
mod ledger;
mod log_wire;
mod master;
mod masters;
mod negotiation;
mod outpost;
mod profile;
#[cfg(test)]
mod random;
mod reception;
mod site;
mod task;
mod token;
mod watch;
#[cfg(feature = "io")]
mod window;
mod wire;
mod word;

pub use call::{CALL_MS, CallFrame, ModuleCall};
pub use calls::{
    CALLS_MAX, CallId, Calls, End, Life, Request, Response, Served, Verdict as Serving,
};
pub use client::{
    Ask, AskFrame, Change, ChangeFrame, Hail, HailFrame, Pointed, Pointer, PointerFrame,
};
pub use copier::Copier;
pub use crew::{Crew, CrewOutput, Job, ModuleState, Terms};
pub use guard::{Admission, Guard, Refusal};
pub use guard_wire::{
    AnswerFrame, GuardAnswer, GuardQuestion, QuestionFrame, answer_text, question_text,
};
pub use journal::{JOURNAL_MAX, Journal};
pub use ledger::{Ledger, spans};
pub use log_wire::{Here, LOG_START_BYTES, LogFrame, LogPiece, LogWant, WantFrame};
pub use master::{Master, MasterInput, MasterOutput, MasterRecord, MasterRules};
pub use masters::{FORMER_NS, Masters, MastersOutput, Sight, Wish};
pub use negotiation::{Facts, Hello, Rule, Situation, Verdict};
pub use outpost::{Outpost, OutpostOutput, next_life};
pub use profile::{Assignment, Profile};
pub use reception::{Reception, Refused, Route, Step};
pub use site::{Site, SiteInput, SiteOutput, SiteRecord};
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
pub use word::{LinkId, Word};
