//! What a node answers to an admin request.

use core::fmt::Display;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::edges::Edges;
use super::locations::{Fields, LocationList, Lookup};
use super::request::{Hex, Setting};
use super::views::Verbatim;
use crate::calls::CallAnswer;
use crate::fix_sessions::FixPage;
use crate::group::GroupStatus;
use crate::members::{ChangeAccepted, Members};
use crate::operators::Spread;
use crate::recovery::{Plan, Progress, SurplusState};
use crate::rotation::MemberKeys;
use crate::session_names::NameAnswer;
use crate::sites::SiteList;
use crate::status::{Health, Status};
use crate::telemetry::event_sink::AuditOutcome;
use crate::telemetry::stages::Trace;
use crate::upgrade::UpgradeStatus;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{NodeId, Sequence};

/// What a handler returns.
pub type Answer = Result<Response, Refusal>;

/// What a caller gets: the response `T` that belongs to its request, or a refusal.
pub type Reply<T> = Result<T, Refusal>;

/// How the audit trail records this answer.
pub fn audit_outcome(answer: &Answer) -> AuditOutcome<'_> {
    match answer {
        Ok(Response::Relayed(_)) => AuditOutcome::Forwarded,
        Ok(_) => AuditOutcome::Accepted,
        Err(refusal) => AuditOutcome::Refused(refusal),
    }
}

/// The answer to an accepted request. For a change it confirms only that the change has begun.
#[derive(Clone, Debug)]
pub enum Response {
    Status(Box<Status>),
    Members(Members),
    Group(Box<GroupStatus>),
    Sites(SiteList),
    Upgrade(Box<UpgradeStatus>),
    /// Other nodes have been asked. `Request::Relayed` with this number fetches the answer.
    Relayed(u64),
    /// There is no answer yet, so the caller repeats the request.
    Waiting,
    Exported(Exported),
    Queued(Queued),
    KeysReloaded(KeysInUse),
    Spread(Spread),
    Stopping,
    StoppingCluster,
    RestartCheck(RestartCheck),
    Transferring(Transferring),
    ChangeAccepted(ChangeAccepted),
    SettingAccepted(Setting),
    ServiceVersionAccepted(u32),
    LimitAccepted(&'static str, u64),
    Finalizing {
        feature_level: u64,
    },
    Resolving(Resolving),
    /// The leader checks whether it can switch to this site.
    CheckingSite(String),
    Plan(Box<OfferedPlan>),
    Recovering,
    RecoveryResult(Progress),
    Surplus(SurplusState),
    Discarding,
    Identities(IdentityPage),
    Identity(IdentityState),
    Credential(DerivedCredential),
    IdentityAccepted(IdentityAccepted),
    Names(NameAnswer),
    FixSessions(FixPage),
    Calls(CallAnswer),
    MemberKeys(Box<MemberKeys>),
    TaskResult(TaskResult),
    /// A task, a change of a location's owner, of a FIX session or of names, a restart or a step of a rotation has begun.
    Started,
    LocationProposed {
        warnings: Vec<String>,
    },
    /// This entry has already made the change.
    LocationChanged(Sequence),
    Locations(LocationList),
    Edges(Edges),
    LocationRecord(Box<Lookup<Fields>>),
    Frame(RemoteFrame),
    Stages(Trace),
    RotationProgress(RotationProgress),
    /// The answer of another node, which is passed on unread. It may be a refusal.
    RelayedAnswer(Value),
}

/// Why a node has not run a request. It displays as the text for the operator.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The node's release does not have the command.
    #[error("{0}")]
    UnknownCommand(String),
    /// The request is malformed, or it failed.
    #[error("{0}")]
    Invalid(String),
    /// The request is valid, but the node declines it.
    #[error("{0}")]
    Declined(String),
    #[error("this node does not lead")]
    NotLeader,
    /// The node is not the leader, and hears none.
    #[error(
        "this node does not lead and has no quorum: it hears no leader that a majority of the \
         voters follow. Try again if an election is under way, or check `quorate status --cluster`"
    )]
    NoQuorum,
    /// The request was forwarded to this node, and may have run there.
    #[error("node {0} did not answer")]
    NoAnswer(NodeId),
    #[error("node {0} runs with DELTACONTROL_ALWAYS_SLAVE=YES and cannot become leader")]
    AlwaysFollows(NodeId),
    #[error("{why}")]
    CannotSkip { why: String, is_temporary: bool },
    #[error("{why}")]
    CannotFinalize { why: String, is_temporary: bool },
    /// The control thread has not answered the HTTP thread.
    #[error("{why}")]
    Unavailable { why: String, may_have_run: bool },
}

impl Refusal {
    pub fn invalid(why: impl Display) -> Self {
        Self::Invalid(why.to_string())
    }

    pub fn declined(why: impl Display) -> Self {
        Self::Declined(why.to_string())
    }
}

/// Declares the small responses that a caller reads. The field names are the JSON keys.
macro_rules! objects {
    ($($(#[$about:meta])* $name:ident { $($field:ident: $type:ty),* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Debug, Serialize, Deserialize)]
        pub struct $name {
            $(pub $field: $type,)*
        }
    )*};
}

objects! {
    /// `text` is `None` for a guard key if the node has none.
    Exported { text: Option<String> }
    /// The status reports this number when the snapshot, or the probe of the disk, is done.
    Queued { request: u64 }
    /// The numbers of the keys.
    KeysInUse {
        group: Vec<u8>, client: Vec<u8>, certificate_until: Option<String>,
        encryption: Option<String>
    }
    Transferring { handing_to: u16 }
    /// Whether the entry has been skipped.
    Resolving { done: bool }
    /// `health` is present if the node runs but cannot answer commands.
    Outage { health: Option<Health> }
    /// `end` is `None` while the task is open. Otherwise it is what `ClientEnd::json` returns.
    TaskResult { end: Option<Value> }
    IdentityPage { identities: Vec<Verbatim<IdentityRow>>, more: bool }
    /// `changed` is the entry that last changed any identity.
    IdentityState { changed: u64, id: Option<Hex>, granted: Option<bool> }
    IdentityAccepted { id: Hex, changed: u64 }
    /// `file` is the secret text of the credential file.
    DerivedCredential { id: Hex, key: Hex, file: String }
}

/// The state of the check before a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub struct RestartCheck {
    pub passed: bool,
    /// Always true after a check. The command line of release 0.1.8 requires this key.
    pub forwards: bool,
    /// The next program is the build that the node runs.
    #[serde(default)]
    pub same_build: bool,
    /// A checksum of the build that the node runs.
    #[serde(default)]
    pub running: Option<u32>,
    /// The same for the next program.
    #[serde(default)]
    pub next: Option<u32>,
    /// The node has a FIX gateway, which has restarted as requested.
    #[serde(default)]
    pub gateway_restarted: bool,
}

/// A member's answer to an offer of keys: the text of its progress, or `None` if it has no keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RotationProgress(pub Option<String>);

/// The answer to `frame`: what another member's log has at a position.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum RemoteFrame {
    /// Retention has deleted the position. The log now begins at `begins`.
    Purged { begins: u64 },
    /// `frame` is `None` if no committed frame starts there.
    Retained { frame: Option<FrameSummary>, end: u64 },
}

/// A frame's header without its flags and version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrameSummary {
    pub length: u32,
    /// `None` if the node that relays the answer does not know the kind.
    pub kind: Option<String>,
    pub term: u32,
    pub sequence: u64,
    pub time_ns: u64,
    pub chain: u32,
}

impl From<FrameHeader> for FrameSummary {
    fn from(header: FrameHeader) -> Self {
        Self {
            length: header.length(),
            kind: header.kind().map(Kind::name).map(str::to_owned),
            term: header.term().0,
            sequence: header.sequence().0,
            time_ns: header.timestamp().0,
            chain: header.chain().0,
        }
    }
}

/// One credential in the answer to `identity list`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IdentityRow {
    pub name: String,
    /// The credential's id, as 16 hexadecimal digits.
    pub id: String,
    pub soup_user: String,
    /// The number of the key that the credential derives from, or `None` if the node lacks that key.
    pub key: Option<u8>,
    pub issued: String,
    /// The identities whose private streams it may read. `*` stands for all.
    pub reads: Vec<String>,
}

/// The plan of a forced recovery, its text for people, and the token that confirms it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OfferedPlan {
    #[serde(flatten)]
    pub plan: Plan,
    pub text: String,
    #[serde(rename = "plan")]
    pub token: String,
}
