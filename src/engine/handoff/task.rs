//! Tasks: operations on modules and on a location's Git repository, with their results and wire format.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::calls::{Request, Response};
use super::token::{Claim, Epoch, Token};
use super::wire::{EdgeFrameError, HandoffFrame};
use quorate_base::frame::locations::{RecordId, is_id};

/// Maximum length of a task's argument or reply, in bytes.
pub const TASK_TEXT_BYTES_MAX: usize = 2048;

/// An operation on a module or on a location's Git repository.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Act {
    /// Run a method that the module defines.
    Exec = 0,
    /// Return the module's state as JSON.
    Status = 1,
    /// Return the module's output after a cursor.
    Output = 2,
    /// Upload part of a replacement file.
    Part = 3,
    /// Install the uploaded files, if any, and restart the module.
    Reload = 4,
    /// Resend the module its name, index and address.
    Update = 5,
    /// Tell the module to clear its caches.
    Expire = 6,
    /// Return the repository's current commit.
    Commit = 7,
    /// Fast-forward the repository from its upstream.
    Pull = 8,
    /// Reset the repository to a commit, discarding local changes.
    Reset = 9,
    /// Run a method on behalf of a module at another location.
    Call = 10,
    /// Cancel the task with the same ID.
    Cancel = 11,
}

impl Act {
    /// All operations, in numeric order.
    pub const ALL: [Self; 12] = [
        Self::Exec,
        Self::Status,
        Self::Output,
        Self::Part,
        Self::Reload,
        Self::Update,
        Self::Expire,
        Self::Commit,
        Self::Pull,
        Self::Reset,
        Self::Call,
        Self::Cancel,
    ];

    /// The operation with this wire number.
    #[must_use]
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// The name used in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::Status => "status",
            Self::Output => "output",
            Self::Part => "part",
            Self::Reload => "reload",
            Self::Update => "update",
            Self::Expire => "expire",
            Self::Commit => "commit",
            Self::Pull => "pull",
            Self::Reset => "reset",
            Self::Call => "call",
            Self::Cancel => "cancel",
        }
    }

    /// Whether the target is a location rather than a module.
    #[must_use]
    pub const fn is_of_location(self) -> bool {
        matches!(self, Self::Commit | Self::Pull | Self::Reset)
    }

    /// Whether the operation takes a method name.
    #[must_use]
    pub const fn has_method(self) -> bool {
        matches!(self, Self::Exec | Self::Call)
    }

    /// Whether the operation is read-only.
    #[must_use]
    pub const fn only_tells(self) -> bool {
        matches!(self, Self::Status | Self::Output | Self::Commit)
    }
}

/// A request to perform an operation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Task {
    /// The operation.
    pub act: Act,
    /// The id of the module, or of the location for a repository operation.
    pub target: RecordId,
    /// The name of a module-defined method. Empty if the operation takes none.
    pub method: RecordId,
    /// The argument: one line of text.
    pub text: String,
}

/// The outcome of a task.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum TaskEnd {
    /// The task succeeded, with this reply.
    Done(String),
    /// The task failed, with this error message.
    Failed(String),
    /// No module accepted the task, for this reason. Nothing was executed.
    Untaken(String),
}

/// The authority under which a side executed a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Ownership {
    /// The side's fencing token. Its claim says whether the side acted by agreement or alone.
    pub token: Token,
    /// Milliseconds since the side last heard from the other side.
    pub age_ms: u64,
}

/// The outcome of a task, and the authority under which it ran.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TaskReport {
    /// The outcome.
    pub end: TaskEnd,
    /// The authority of the side that took the task. `None` if it was not the owner, or no side was asked.
    pub charge: Option<Ownership>,
}

impl TaskReport {
    /// The reply for a task that was not executed.
    pub fn untaken(why: impl Into<String>) -> Self {
        Self { end: TaskEnd::Untaken(why.into()), charge: None }
    }
}

/// The fixed part of a task frame. The argument text follows it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct TaskFrame {
    /// The common header. `number` is the task's id.
    pub head: HandoffFrame,
    /// The leadership that sends the task. Ids restart with each leadership.
    pub asker: U64,
    /// All tasks with lower numbers have ended.
    pub ended_below: U64,
    /// The edge instance to which the task was first sent. Another instance cannot know whether it ran.
    pub sent_to: U64,
    /// The module, or the location.
    pub target: RecordId,
    /// The method to run.
    pub method: RecordId,
}

const _: () = assert!(size_of::<TaskFrame>() == 104);

/// Whether `text` is within the length limit and has no control characters.
#[must_use]
pub fn is_task_text(text: &str) -> bool {
    text.len() <= TASK_TEXT_BYTES_MAX && !text.chars().any(char::is_control)
}

pub(super) fn text_of(bytes: &[u8]) -> Result<String, EdgeFrameError> {
    let text = core::str::from_utf8(bytes).ok().filter(|text| is_task_text(text));
    text.map(ToOwned::to_owned).ok_or(EdgeFrameError("text"))
}

/// Appends a task frame that starts with `head`.
pub(super) fn append_task(head: HandoffFrame, asker: u64, of: &Request<Task>, to: &mut Vec<u8>) {
    let Request { ended_below, sent_to, body: Task { target, method, text, .. }, .. } = of;
    let [asker, ended_below, sent_to] = [asker, *ended_below, *sent_to].map(U64::new);
    let (target, method) = (*target, *method);
    let frame = TaskFrame { head, asker, ended_below, sent_to, target, method };
    to.extend_from_slice(frame.as_bytes());
    to.extend_from_slice(text.as_bytes());
}

/// Parses a complete task frame. Also returns the sender's leadership.
pub(super) fn read_task(bytes: &[u8]) -> Result<(u64, Request<Task>), EdgeFrameError> {
    let (frame, text) = TaskFrame::read_from_prefix(bytes).map_err(|_| EdgeFrameError("length"))?;
    let TaskFrame { head, asker, ended_below, sent_to, target, method } = frame;
    let act = Act::of(head.facts).ok_or(EdgeFrameError("facts"))?;
    let clean = |text: &RecordId| RecordId::new(text.as_str()) == Some(*text);
    let has_method = is_id(&method);
    if !clean(&target) || !is_id(&target) {
        return Err(EdgeFrameError("target"));
    }
    if !clean(&method) || has_method != act.has_method() || method.is_empty() == has_method {
        return Err(EdgeFrameError("method"));
    }
    let body = Task { act, target, method, text: text_of(text)? };
    let (ended_below, sent_to) = (ended_below.get(), sent_to.get());
    Ok((asker.get(), Request { id: head.number.get(), ended_below, sent_to, body }))
}

/// The fixed part of a reply frame. The reply text follows it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct EndFrame {
    /// The common header. `number` is the task's id.
    pub head: HandoffFrame,
    /// The epoch of the replying side's token, or 0 if it was not the owner.
    pub epoch: U64,
    /// The incarnation of that token, or 0.
    pub incarnation: U64,
    /// The milliseconds since that side last heard the other one, or 0.
    pub age: U64,
}

const _: () = assert!(size_of::<EndFrame>() == 40);

const DONE: u8 = 1;
const FAILED: u8 = 2;
const UNTAKEN: u8 = 3;
/// In a reply, `facts % CLAIM` is the outcome, and `facts / CLAIM` is the claim plus 1, or 0 for none.
const CLAIM: u8 = 4;

/// The `facts` field of a reply's header.
pub(super) fn answer_flags(answer: &Response<TaskReport>) -> u8 {
    let Some(TaskReport { end, charge }) = &answer.result else { return 0 };
    let end = match end {
        TaskEnd::Done(_) => DONE,
        TaskEnd::Failed(_) => FAILED,
        TaskEnd::Untaken(_) => UNTAKEN,
    };
    end + CLAIM * charge.map_or(0, |charge| charge.token.claim as u8 + 1)
}

/// Appends a reply frame that starts with `head`.
pub(super) fn append_answer(head: HandoffFrame, answer: &Response<TaskReport>, to: &mut Vec<u8>) {
    let charge = answer.result.as_ref().and_then(|told| told.charge);
    let words = |Ownership { token, age_ms }| [token.epoch.0, token.incarnation, age_ms];
    let [epoch, incarnation, age] = charge.map_or([0; 3], words).map(U64::new);
    to.extend_from_slice(EndFrame { head, epoch, incarnation, age }.as_bytes());
    if let Some(TaskReport { end, .. }) = &answer.result {
        let (TaskEnd::Done(text) | TaskEnd::Failed(text) | TaskEnd::Untaken(text)) = end;
        to.extend_from_slice(text.as_bytes());
    }
}

/// Parses a complete reply frame.
pub(super) fn read_answer(bytes: &[u8]) -> Result<Response<TaskReport>, EdgeFrameError> {
    let (frame, text) = EndFrame::read_from_prefix(bytes).map_err(|_| EdgeFrameError("length"))?;
    let (head, text) = (frame.head, text_of(text)?);
    let (epoch, incarnation) = (Epoch(frame.epoch.get()), frame.incarnation.get());
    let age_ms = frame.age.get();
    let charge = match usize::from(head.facts / CLAIM) {
        0 if (epoch, incarnation, age_ms) == (Epoch(0), 0, 0) => None,
        claim => {
            let claim = Claim::ALL.get(claim.wrapping_sub(1)).ok_or(EdgeFrameError("token"))?;
            Some(Ownership { token: Token { epoch, claim: *claim, incarnation }, age_ms })
        }
    };
    let end = match head.facts % CLAIM {
        DONE => Some(TaskEnd::Done(text)),
        FAILED => Some(TaskEnd::Failed(text)),
        UNTAKEN => Some(TaskEnd::Untaken(text)),
        _ if text.is_empty() && charge.is_none() => None,
        _ => return Err(EdgeFrameError("facts")),
    };
    Ok(Response { id: head.number.get(), result: end.map(|end| TaskReport { end, charge }) })
}
