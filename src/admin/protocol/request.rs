//! The admin requests, each with its line, the role that it needs, and the node that answers it.

use serde_json::Value;

use super::argument::{Argument, ArgumentError, Words};
use crate::authorization::Role;
use crate::recovery::PlanRequest;
use crate::session_names::{RowIds, SessionName};
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::fix_operation::Ticket;
use quorate_base::frame::locations::RecordId;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::frame::names::ExpiredNames;
use quorate_base::frame::output::IdentityName;
use quorate_base::types::{Chain, NodeId, Position, Sequence};
use quorate_sdk::names::Endpoint;

/// Which node the caller wants an answer from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// The node that receives the request.
    Direct,
    /// The leader, to which another node forwards the request.
    Leader,
}

/// Which nodes answer a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// The node that receives it. It is never forwarded.
    Local,
    /// Any node. It can be forwarded to the leader.
    Any,
    /// Only the leader.
    Leader,
}

/// What is known of a request apart from its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Form {
    /// The words of the line in lower case, and then its arguments in upper case.
    pub usage: &'static str,
    /// The least role that may send it.
    pub role: Role,
    pub scope: Scope,
    pub is_audited: bool,
}

type Reader = fn(&mut Words<'_>) -> Result<Request, ArgumentError>;

macro_rules! requests {
    ($(
        $(#[$about:meta])*
        $variant:ident $(($($argument:ident: $type:ty),+))?
            = $usage:literal, $role:ident, $scope:ident $(, $audited:ident)?;
    )*) => {
        /// An admin command with its arguments.
        #[derive(Clone, PartialEq, Debug)]
        pub enum Request {
            $($(#[$about])* $variant $(($($type),+))?,)*
        }

        /// Each form, and the function that reads its arguments.
        #[allow(unused_variables)] // not every form has arguments
        pub(super) const FORMS: &[(Form, Reader)] = &[$((
            requests!(@form $usage $role $scope $($audited)?),
            |words| Ok(Request::$variant $(($(<$type>::read(words)?),+))?),
        ),)*];

        impl Request {
            pub const fn form(&self) -> Form {
                match self {
                    $(Self::$variant { .. } => requests!(@form $usage $role $scope $($audited)?),)*
                }
            }

            pub(super) fn arguments(&self) -> Vec<String> {
                match self {
                    $(Self::$variant $(($($argument),+))? => vec![$($($argument.write()),+)?],)*
                }
            }
        }
    };
    (@form $usage:literal $role:ident $scope:ident) => {
        Form { usage: $usage, role: Role::$role, scope: Scope::$scope, is_audited: false }
    };
    (@form $usage:literal $role:ident $scope:ident audited) => {
        Form { is_audited: true, ..requests!(@form $usage $role $scope) }
    };
}

// A line gets the first form that fits, so a longer form stands before its prefix.
requests! {
    /// The status. After `StopCluster`, it also keeps the node from exiting for a few seconds.
    AwaitStop = "status stopping", View, Any;
    /// The status. It also lets the node exit after `AwaitStop`.
    ConfirmStop = "status stopped", View, Any;
    /// The status after a duty cycle that began after the request. Only the admin socket waits for one.
    FreshStatus = "status fresh", View, Local;
    Status = "status", View, Any;
    Members = "members", View, Any;
    Group = "group", View, Local;
    Sites = "sites", View, Any;
    Upgrade = "upgrade", View, Any;
    /// Fetches the answer to a request that was sent to other nodes.
    Relayed(number: u64) = "relayed NUMBER", View, Local;
    Frame(node: NodeId, position: Position) = "frame NODE POSITION", View, Local;
    Stages(node: NodeId, entry: Sequence, checksum: Chain)
        = "stages NODE ENTRY CHECKSUM", View, Local;
    /// What `Stages` asks the other node.
    OwnStages(entry: Sequence, checksum: Chain) = "stages ENTRY CHECKSUM", View, Local;
    ProbeDisk = "probe-disk", View, Local;
    /// The HTTP thread answers this and the next two itself.
    Events(cursor: Option<String>) = "events [CURSOR]", View, Local;
    Outage = "outage", View, Local;
    /// The records of slow batches between two times, in hexadecimal.
    Slow(since_ns: u64, until_ns: u64) = "slow SINCE UNTIL", View, Local;

    ExportConfiguration = "export configuration", Operate, Local, audited;
    ExportTrust = "export trust", Operate, Local, audited;
    ExportGuardKey(location: RecordId) = "export guard-key LOCATION", Operate, Local, audited;
    ExportClientKey = "export client-key", Operate, Local, audited;
    Snapshot = "snapshot", Operate, Local, audited;
    /// Lets the cluster be created, if no voter has data.
    Bootstrap = "bootstrap", Unsafe, Local, audited;
    /// Records the time for the metrics.
    BackupDone = "backup-done", Operate, Local;
    ReloadKeys = "reload-keys", Operate, Local, audited;
    /// Reads the list of operators, and passes its changes to the members.
    SpreadOperators = "operators", Operate, Local;
    StopCluster = "stop group", Operate, Leader, audited;
    /// A leader first transfers its leadership.
    TransferAndStop = "stop after-transfer", Operate, Local, audited;
    Stop = "stop", Operate, Local, audited;
    /// Each new ticket starts a check. The node that receives this or `Restart` passes it to `NODE`.
    CheckRestart(node: NodeId, ticket: Hex) = "restart check NODE TICKET", Operate, Any;
    /// The same for the build that served before the installed one.
    CheckRollBack(node: NodeId, ticket: Hex) = "restart check-previous NODE TICKET", Operate, Any;
    /// The same after a snapshot, from which that build replays the log.
    CheckKeepResults(node: NodeId, ticket: Hex) = "restart check-snapshot NODE TICKET", Operate, Any;
    /// Each new ticket restarts the FIX gateway beside the node. It is answered like a check.
    RestartGateway(node: NodeId, ticket: Hex) = "restart gateway NODE TICKET", Operate, Any;
    /// Shows other callers for a few seconds that the node is next, or stops doing so.
    ClaimRestart(node: NodeId) = "restart claim NODE", Operate, Any;
    ReleaseRestart(node: NodeId) = "restart release NODE", Operate, Any;
    Restart(node: NodeId, instance: Hex) = "restart NODE INSTANCE", Operate, Any, audited;

    StepDown = "step-down", Operate, Leader, audited;
    Transfer(to: NodeId) = "transfer NODE", Operate, Leader, audited;
    Member(change: Box<MemberRequest>) = "member JSON", Operate, Leader, audited;
    SetServiceVersion(version: u32) = "set service-version VERSION", Operate, Leader, audited;
    SetExpiredNames(rule: ExpiredNames) = "set expired_names VALUE", Operate, Leader, audited;
    Set(setting: Setting) = "set NAME VALUE", Operate, Leader, audited;
    RaiseLimit(name: String, value: u64) = "raise-limit NAME VALUE", Operate, Leader, audited;
    FinalizeUpgrade = "upgrade-finalize", Operate, Leader, audited;
    Skip(entry: EntryId) = "skip ENTRY", Unsafe, Leader, audited;
    Resume(entry: EntryId) = "resume ENTRY", Operate, Leader, audited;
    SwitchSite(site: SiteName) = "site switch NAME", Operate, Leader, audited;
    RenameSite(old: SiteName, new: SiteName) = "site rename OLD NEW", Operate, Leader, audited;
    RejoinSite(site: SiteName) = "site-rejoin NAME", Unsafe, Leader, audited;

    PlanRecovery(request: PlanRequest) = "recover plan [JSON]", Unsafe, Local;
    PlanTakeOver(request: PlanRequest) = "recover take-over [JSON]", Unsafe, Local;
    ConfirmRecovery(token: String) = "recover confirm PLAN", Unsafe, Local, audited;
    RecoveryResult = "recover result", Unsafe, Local;
    Surplus = "recover surplus", Unsafe, Local;
    DiscardAll = "recover discard all", Unsafe, Local, audited;
    Discard = "recover discard", Unsafe, Local, audited;

    ListIdentities(after: Option<IdentityName>) = "identities list [AFTER]", View, Local;
    ShowIdentity(name: IdentityName, owner: Option<Owner>)
        = "identities show NAME [OWNER]", View, Local;
    /// The answer is secret, and any viewer can fetch a forwarded answer.
    DeriveCredential(name: IdentityName) = "credential NAME", Operate, Local, audited;
    Issue(name: IdentityName, id: Hex, key: Hex)
        = "identity issue NAME ID KEY", Operate, Leader, audited;
    Replace(name: IdentityName, id: Hex, key: Hex)
        = "identity replace NAME ID KEY", Operate, Leader, audited;
    Revoke(name: IdentityName) = "identity revoke NAME", Operate, Leader, audited;
    Grant(name: IdentityName, owner: Owner) = "identity grant NAME OWNER", Operate, Leader, audited;
    Withdraw(name: IdentityName, owner: Owner)
        = "identity withdraw NAME OWNER", Operate, Leader, audited;
    /// This and the next have their own first word, so that an older node calls them unknown.
    ReplaceAndHold(name: IdentityName, id: Hex, key: Hex)
        = "hold-names replace NAME ID KEY", Operate, Leader, audited;
    RevokeAndHold(name: IdentityName) = "hold-names revoke NAME", Operate, Leader, audited;
    /// As `DeriveCredential`, but the session names of the current credential can continue under the new one.
    DeriveRenewal(name: IdentityName) = "renewed-credential NAME", Operate, Local, audited;

    /// The caller repeats this and the next three requests until the answer has a page.
    ListNames(ticket: Hex, below: u64, identity: Option<IdentityName>)
        = "names list TICKET BELOW [IDENTITY]", View, Any;
    ListRetiredNames(ticket: Hex, below: u64) = "names retired TICKET BELOW", View, Any;
    ShowNames(ticket: Hex, rows: RowIds) = "names show TICKET ROWS", View, Any;
    /// It confirms a guessed name, which is all that protects the session of an anonymous client.
    FindName(
        ticket: Hex, name: SessionName, identity: Option<IdentityName>, id: Option<Hex>,
        key: Option<Hex>
    ) = "names find TICKET NAME [IDENTITY [ID KEY]]", Operate, Any;
    KeepName(row: u64, identity: IdentityName, name: SessionName)
        = "names keep ROW IDENTITY NAME", Operate, Leader, audited;
    EndNames(used_ns: u64, rows: RowIds) = "names end USED ROWS", Operate, Leader, audited;

    /// `CallReport` fetches the result of this and the next four requests, by their ticket.
    ListCalls(after: u64, ticket: Hex) = "calls list AFTER TICKET", Operate, Leader;
    EndHold(ticket: Hex) = "calls end-hold TICKET", Operate, Leader, audited;
    ReleaseCalls(first: u64, last: u64, ticket: Hex)
        = "calls release FIRST LAST TICKET", Operate, Leader, audited;
    DropCalls(first: u64, last: u64, ticket: Hex)
        = "calls drop FIRST LAST TICKET", Operate, Leader, audited;
    /// The command is hexadecimal. The service trusts it as it does the other system.
    AnswerCall(number: u64, ticket: Hex, command: Option<String>)
        = "calls answer NUMBER TICKET [COMMAND]", Unsafe, Leader, audited;
    CallReport(ticket: Hex) = "calls report TICKET", Operate, Leader;

    ListFix(after: Option<IdentityName>) = "fix list [AFTER]", View, Local;
    ShowFix(name: String) = "fix show NAME", View, Any;
    LogOutFix(name: IdentityName, ticket: Ticket)
        = "fix logout NAME TICKET", Operate, Leader, audited;
    SuspendFix(name: IdentityName, ticket: Ticket)
        = "fix suspend NAME TICKET", Operate, Leader, audited;
    ResumeFix(name: IdentityName, ticket: Ticket)
        = "fix resume NAME TICKET", Operate, Leader, audited;
    CancelFix(name: IdentityName, ticket: Ticket)
        = "fix cancel NAME TICKET", Operate, Leader, audited;
    KillFix(name: IdentityName, ticket: Ticket) = "fix kill NAME TICKET", Operate, Leader, audited;
    ReconcileFix(name: IdentityName, ticket: Ticket)
        = "fix reconciled NAME TICKET", Operate, Leader, audited;
    /// A number of 0 stays as it is. Other numbers can skip orders, or have them applied again.
    SetFixNumbers(name: IdentityName, inbound: u64, outbound: u64, ticket: Ticket)
        = "fix set-numbers NAME INBOUND OUTBOUND TICKET", Unsafe, Leader, audited;

    /// The node that receives this or another request with a `NODE` passes it to that member.
    ShowRotation(node: NodeId) = "rotate show NODE", View, Any;
    StartRotationWithIdentity = "rotate start identity", Operate, Local, audited;
    StartRotation = "rotate start", Operate, Local, audited;
    /// `group_key` names the waiting rotation, so that a repeated request has no effect.
    RestartRotationWithIdentity(group_key: u32) = "rotate again identity KEY", Operate, Local, audited;
    RestartRotation(group_key: u32) = "rotate again KEY", Operate, Local, audited;
    AbortRotation(group_key: u32) = "rotate abort KEY", Operate, Local, audited;
    FinishRotation(node: NodeId, client_key: u32) = "rotate finish NODE KEY", Operate, Any, audited;
    /// The holder of a trusted authority can act as a member, and so has every role.
    TrustAuthority(node: NodeId, authority: String)
        = "certificate trust NODE AUTHORITY", Unsafe, Any, audited;
    CertificateKey(node: NodeId) = "certificate request NODE", Operate, Any, audited;
    InstallCertificate(node: NodeId, certificate: String)
        = "certificate install NODE CERTIFICATE", Operate, Any, audited;
    PruneAuthorities(node: NodeId, kept: Hex)
        = "certificate prune NODE FINGERPRINT", Operate, Any, audited;

    /// One record, or else all of them.
    Locations(kind: Option<String>, id: Option<String>) = "locations [KIND ID]", View, Any;
    /// What the leader knows about the edge of one location, or of all.
    Edges(location: Option<String>) = "edges [LOCATION]", View, Any;
    /// Programs build this JSON themselves. Any node can tell that a repeated change is done.
    Location(change: Value) = "location JSON", Operate, Any, audited;
    Task(task: Value) = "task JSON", Operate, Leader, audited;
    /// Uploads a piece of a later `Task`.
    Part(task: Value) = "part JSON", Operate, Leader;
    /// A task that changes nothing.
    Look(task: Value) = "look JSON", View, Leader;
    TaskResult(number: u64) = "tasks NUMBER", View, Any;
}

/// A value for a cluster setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Setting {
    pub control: GroupControl,
    pub value: u64,
}

/// The id of a credential, or the fingerprint of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hex(pub u64);

/// The identity whose private stream a grant covers. `None` stands for all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner(pub Option<IdentityName>);

impl Owner {
    /// The streams, for messages.
    #[must_use]
    pub fn streams(self) -> String {
        self.0.map_or_else(|| "all streams".to_owned(), |owner| format!("@{owner}"))
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct MemberRequest {
    pub action: MemberAction,
    /// How long the leader keeps the change open.
    pub wait_ms: u64,
}

/// A change of the member list.
#[derive(Clone, PartialEq, Debug)]
pub enum MemberAction {
    /// The leader chooses what is `None`. `again` allows the id or name of a removed node.
    Add {
        node: Option<NodeId>,
        name: Option<String>,
        priority: Option<u8>,
        site: Option<SiteName>,
        at: Addresses,
        again: bool,
    },
    Move(NodeId, Addresses),
    Promote(NodeId, u8),
    Demote(NodeId),
    Remove(NodeId),
    Priority(NodeId, u8),
    Site(NodeId, SiteName),
    /// Lets the node continue alone after so many seconds, or ends that agreement.
    Solo(NodeId, Option<u16>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Addresses {
    pub data: Endpoint,
    pub control: Endpoint,
    pub catch_up: Endpoint,
}
