//! The wire format between edges, cluster nodes and location clients: short, length-prefixed frames.

use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::call::{CallFrame, ModuleCall, append_call, read_call};
use super::calls::{Instance, Request, Response};
use super::client::{
    Ask, AskFrame, Change, ChangeFrame, ClientHello, ClientHelloFrame, Pointer, PointerFrame,
};
use super::log_wire::{LOG_FRAME_BYTES_MAX, LogFrame, LogPiece, LogWant, WantFrame};
use super::message::HandoffMessage;
use super::negotiation::{Hello, LeaderReport};
use super::profile::{Assignment, Profile};
use super::report::{EdgeReport, ModuleCounts};
use super::snapshot_wire::SnapshotMessage;
use super::task::{
    EndFrame, TASK_TEXT_BYTES_MAX, Task, TaskFrame, TaskReport, answer_flags, append_answer,
    append_task, read_answer, read_task,
};
use super::token::{Epoch, Side};
use quorate_base::frame::locations::{Record, RecordId, is_id};
use quorate_base::limits::LOCATION_RECORDS_MAX;

/// The protocol version.
const VERSION: u8 = 2;
/// The maximum frame length, except for frames that carry a piece of the log.
pub const EDGE_FRAME_BYTES_MAX: usize = size_of::<CallFrame>() + TASK_TEXT_BYTES_MAX;
const _: () = assert!(size_of::<TaskFrame>() <= size_of::<CallFrame>());
const _: () = assert!(size_of::<ClientHelloFrame>() <= EDGE_FRAME_BYTES_MAX);
const _: () = assert!(size_of::<AskFrame>() <= size_of::<CallFrame>());
const _: () = assert!(size_of::<ChangeFrame>() <= size_of::<CallFrame>());
const _: () = assert!(size_of::<HandoffFrame>() + size_of::<Record>() <= EDGE_FRAME_BYTES_MAX);
/// Larger epochs are invalid. An assignment uses only one, so real epochs never get near this.
const EPOCH_MAX: u64 = 1 << 62;

const EDGE_HELLO: u8 = 1;
const WELCOME: u8 = 2;
const TURNED: u8 = 3;
const BEAT: u8 = 4;
const GREET: u8 = 5;
const OFFER: u8 = 6;
const AGREE: u8 = 7;
const REPLACED: u8 = 8;
const LIST: u8 = 9;
const RECORD: u8 = 10;
const TASK: u8 = 11;
const ANSWER: u8 = 12;
const CALL: u8 = 13;
const CLIENT_HELLO: u8 = 14;
const ASK: u8 = 15;
const POINTER: u8 = 16;
const CHANGE: u8 = 17;
const FACTS: u8 = 18;
const WANT: u8 = 19;
const LOG: u8 = 20;
const SNAPSHOT: u8 = 21;
const INVITE: u8 = 22;
const REPORT: u8 = 23;
const COUNTS: u8 = 24;

/// The header of every frame. Most frame types consist of nothing else. In a record frame, the
/// record follows as it is encoded in its log entry.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct HandoffFrame {
    /// Bytes of the whole frame.
    pub length: U16,
    /// The protocol version: 2.
    pub version: u8,
    /// The frame type.
    pub kind: u8,
    /// Flags or a small value, depending on `kind`.
    pub facts: u8,
    /// Reserved, 0.
    pub reserved: u8,
    /// In an offer, the encoded profile. Otherwise 0.
    pub profile: U16,
    /// Depending on `kind`: an epoch, an instance, a request id, a count, a position or a time.
    pub number: U64,
}

/// The edge hello on the wire: the first frame that an edge sends.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct EdgeHelloFrame {
    /// The common header. `number` is the edge's instance.
    pub head: HandoffFrame,
    /// Id of the location.
    pub location: RecordId,
    /// Signature by the location's secret.
    pub proof: [u8; 64],
}

const _: () = assert!(size_of::<HandoffFrame>() == 16 && size_of::<EdgeHelloFrame>() == 112);

/// The edge hello, which authenticates an edge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EdgeHello {
    /// Its location.
    pub location: RecordId,
    /// Identifies this start of the edge. Later starts are higher.
    pub life: u64,
    /// The edge's signature over this connection.
    pub proof: [u8; 64],
}

impl EdgeHello {
    fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let frame = EdgeHelloFrame::read_from_bytes(bytes).map_err(|_| EdgeFrameError("length"))?;
        let EdgeHelloFrame { head, location, proof } = frame;
        let clean = RecordId::new(location.as_str()) == Some(location) && is_id(&location);
        if !clean || head.facts != 0 {
            return Err(EdgeFrameError("location"));
        }
        Ok(Self { location, life: head.number.get(), proof })
    }
}

/// Why a node rejects a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejected {
    /// The node is not the leader. Try another one.
    Elsewhere,
    /// There is no such location, or the proof is wrong.
    Refused,
}

/// A decoded frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EdgeFrame {
    /// From the edge, as its first frame.
    Knock(EdgeHello),
    /// From the node: the connection is accepted by this leadership.
    Welcome(Instance),
    /// From the node: the connection is rejected.
    Turned(Rejected),
    /// From either side: a heartbeat or handoff message.
    Word(HandoffMessage),
    /// From the node: this many records follow, and they are the location's complete set.
    List(usize),
    /// From the node: one of those records. From the edge: its ledger.
    Record(Box<Record>),
    /// From the node: a task, with the sender's leadership.
    Task(u64, Box<Request<Task>>),
    /// From the edge: the result of a task. From the node: the result of a call.
    Answer(Response<TaskReport>),
    /// From the edge: a local module or client calls a module that runs elsewhere.
    Call(Box<Request<ModuleCall>>),
    /// From a location client, as its first frame.
    Hail(Box<ClientHello>),
    /// From a client: run a method of a module.
    Ask(Box<Ask>),
    /// To a client: a redirect. From the edge to the node: the edge's address for clients.
    Pointer(Pointer),
    /// From a client, or from the edge on its behalf: change a module's configuration.
    Change(Box<Change>),
    /// From the edge: a request for a piece of the cluster's log.
    Want(LogWant),
    /// From the node: the requested piece.
    Log(Box<LogPiece>),
    /// From either side: a step in the transfer of a snapshot.
    Snapshot(SnapshotMessage),
    /// From the node: the edge may send reports on this connection.
    Invite,
    /// From the edge: the state of its code and of its copy.
    Report(Box<EdgeReport>),
    /// From the node: the edge may send its counts on this connection.
    InviteCounts,
    /// From the edge: the state of its modules.
    Counts(ModuleCounts),
}

/// An invalid frame. Holds the name of the bad field.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid edge frame: bad value for {0}")]
pub struct EdgeFrameError(pub &'static str);

/// The bits of the `facts` field. The first group encodes a [`Hello`] and an assignment's owner.
mod flag {
    pub(super) const EDGE: u8 = 1;
    pub(super) const GROUP: u8 = 2;
    pub(super) const AUTONOMOUS: u8 = 4;
    pub(super) const RUNS: u8 = 8;
    pub(super) const FORGOT: u8 = 16;
    pub(super) const LEASED: u8 = 32;
    // The bits of the leader's `Facts`.
    pub(super) const NEITHER: u8 = 1;
    pub(super) const HOLDS: u8 = 2;
    pub(super) const LOADS: u8 = 4;
    pub(super) const WINDOW: u8 = 8;
    pub(super) const PINNED: u8 = 16;
}

/// Combines the bits whose condition is true.
fn bits<const N: usize>(facts: [(bool, u8); N]) -> u8 {
    facts.iter().filter(|(is, _)| *is).map(|(_, flag)| flag).sum()
}

const fn owner_flags(owner: Option<Side>) -> u8 {
    match owner {
        None => 0,
        Some(Side::Edge) => flag::EDGE,
        Some(Side::Master) => flag::GROUP,
    }
}

fn owner_of(facts: u8) -> Result<Option<Side>, EdgeFrameError> {
    match facts & (flag::EDGE | flag::GROUP) {
        0 => Ok(None),
        flag::EDGE => Ok(Some(Side::Edge)),
        flag::GROUP => Ok(Some(Side::Master)),
        _ => Err(EdgeFrameError("owner")),
    }
}

impl EdgeFrame {
    /// The `kind`, `facts` and `number` fields of the header.
    fn header_fields(&self) -> (u8, u8, u64) {
        match self {
            Self::Knock(edge_hello) => (EDGE_HELLO, 0, edge_hello.life),
            Self::Welcome(leadership) => (WELCOME, 0, *leadership),
            Self::Turned(Rejected::Elsewhere) => (TURNED, 0, 0),
            Self::Turned(Rejected::Refused) => (TURNED, 1, 0),
            Self::Word(HandoffMessage::Beat(said)) => (BEAT, 0, *said),
            Self::Word(HandoffMessage::Greet(hello)) => {
                let Hello { epoch, owner, alone, runs, forgot, leased } = *hello;
                let flags = bits([
                    (alone, flag::AUTONOMOUS),
                    (runs, flag::RUNS),
                    (forgot, flag::FORGOT),
                    (leased, flag::LEASED),
                ]);
                (GREET, owner_flags(owner) | flags, epoch.0)
            }
            Self::Word(HandoffMessage::Facts(group)) => {
                let facts = bits([
                    (group.neither == Side::Master, flag::NEITHER),
                    (group.master_holds, flag::HOLDS),
                    (group.master_loads, flag::LOADS),
                    (group.window_open, flag::WINDOW),
                    (group.pinned, flag::PINNED),
                ]);
                (FACTS, facts, group.epoch.0)
            }
            Self::Word(HandoffMessage::Offer(next)) => {
                (OFFER, owner_flags(Some(next.owner)), next.epoch.0)
            }
            Self::Word(HandoffMessage::Agree(epoch)) => (AGREE, 0, epoch.0),
            Self::Word(HandoffMessage::Replaced) => (REPLACED, 0, 0),
            Self::List(count) => (LIST, 0, *count as u64),
            Self::Record(_) => (RECORD, 0, 0),
            Self::Task(_, request) => (TASK, request.body.act as u8, request.id),
            Self::Answer(answer) => (ANSWER, answer_flags(answer), answer.id),
            Self::Call(request) => (CALL, 0, request.id),
            Self::Hail(client_hello) => {
                (CLIENT_HELLO, client_hello.changes.into(), client_hello.until_s)
            }
            Self::Ask(ask) => (ASK, ask.pass_on.into(), ask.id),
            Self::Pointer(pointer) => (POINTER, pointer.facts(), pointer.id),
            Self::Change(change) => (CHANGE, 0, change.order),
            Self::Want(want) => {
                let (facts, from) = want.facts();
                (WANT, facts, from)
            }
            Self::Snapshot(message) => {
                let (facts, at) = message.facts();
                (SNAPSHOT, facts, at)
            }
            Self::Log(piece) => (LOG, piece.begins.into(), piece.from.0),
            Self::Invite => (INVITE, 0, 0),
            Self::InviteCounts => (INVITE, 1, 0),
            Self::Counts(ModuleCounts { failing, edited }) => {
                (COUNTS, 0, u64::from(*edited) << 16 | u64::from(*failing))
            }
            Self::Report(report) => {
                let (facts, copied) = report.facts();
                (REPORT, facts, copied)
            }
        }
    }

    /// Appends the encoded frame to `to`.
    pub fn append(&self, to: &mut Vec<u8>) {
        let (kind, facts, number) = self.header_fields();
        let (begin, length, number) = (to.len(), U16::new(0), number.into());
        let profile = match self {
            Self::Word(HandoffMessage::Offer(next)) => next.profile.number().into(),
            _ => U16::new(0),
        };
        let head =
            HandoffFrame { length, version: VERSION, kind, facts, reserved: 0, profile, number };
        match self {
            Self::Knock(EdgeHello { location, proof, .. }) => {
                let (location, proof) = (*location, *proof);
                to.extend_from_slice(EdgeHelloFrame { head, location, proof }.as_bytes());
            }
            Self::Record(record) => {
                to.extend_from_slice(head.as_bytes());
                to.extend_from_slice(record.payload());
            }
            Self::Task(asker, request) => append_task(head, *asker, request, to),
            Self::Call(request) => append_call(head, request, to),
            Self::Answer(answer) => append_answer(head, answer, to),
            Self::Hail(client_hello) => client_hello.append(head, to),
            Self::Ask(ask) => ask.append(head, to),
            Self::Pointer(pointer) => pointer.append(head, to),
            Self::Change(change) => change.append(head, to),
            Self::Want(want) => want.append(head, to),
            Self::Snapshot(message) => message.append(head, to),
            Self::Log(piece) => piece.append(head, to),
            Self::Report(report) => report.append(head, to),
            _ => to.extend_from_slice(head.as_bytes()),
        }
        let length = (to.len() - begin) as u16;
        to[begin..begin + 2].copy_from_slice(&length.to_le_bytes());
    }

    /// Decodes the first frame in `bytes`, and returns it with its length. `None` if it is incomplete.
    ///
    /// # Errors
    /// The frame is invalid. Nothing after it can be decoded.
    pub fn read(bytes: &[u8]) -> Result<Option<(Self, usize)>, EdgeFrameError> {
        let Ok((head, behind)) = HandoffFrame::read_from_prefix(bytes) else { return Ok(None) };
        let whole = usize::from(head.length.get());
        let (least, has_more) = match head.kind {
            EDGE_HELLO => (size_of::<EdgeHelloFrame>(), false),
            CLIENT_HELLO => (size_of::<ClientHelloFrame>(), false),
            RECORD | REPORT => (size_of::<HandoffFrame>(), true),
            ANSWER => (size_of::<EndFrame>(), true),
            TASK => (size_of::<TaskFrame>(), true),
            CALL => (size_of::<CallFrame>(), true),
            ASK => (size_of::<AskFrame>(), true),
            POINTER => (size_of::<PointerFrame>(), true),
            CHANGE => (size_of::<ChangeFrame>(), true),
            WANT => (size_of::<WantFrame>(), false),
            LOG | SNAPSHOT => (size_of::<LogFrame>(), true),
            _ => (size_of::<HandoffFrame>(), false),
        };
        let most = match head.kind {
            LOG | SNAPSHOT => LOG_FRAME_BYTES_MAX,
            _ if has_more => EDGE_FRAME_BYTES_MAX,
            _ => least,
        };
        let rules = [
            ("version", head.version == VERSION),
            ("length", (least..=most).contains(&whole)),
            ("reserved", head.reserved == 0),
            ("profile", head.profile.get() == 0 || head.kind == OFFER),
        ];
        if let Some((field, _)) = rules.iter().find(|(_, holds)| !holds) {
            return Err(EdgeFrameError(field));
        }
        let Some(all) = bytes.get(..whole) else { return Ok(None) };
        let frame = match head.kind {
            EDGE_HELLO => Self::Knock(EdgeHello::read(all)?),
            RECORD => {
                let record = Record::read(&behind[..whole - size_of::<HandoffFrame>()]);
                let record = record.map_err(|error| EdgeFrameError(error.0))?;
                if (head.facts, head.number.get()) != (0, 0) {
                    return Err(EdgeFrameError("facts"));
                }
                Self::Record(Box::new(record))
            }
            TASK => {
                let (asker, request) = read_task(all)?;
                Self::Task(asker, Box::new(request))
            }
            CALL => Self::Call(Box::new(read_call(all)?)),
            ANSWER => Self::Answer(read_answer(all)?),
            CLIENT_HELLO => Self::Hail(Box::new(ClientHello::read(all)?)),
            ASK => Self::Ask(Box::new(Ask::read(all)?)),
            POINTER => Self::Pointer(Pointer::read(all)?),
            CHANGE => Self::Change(Box::new(Change::read(all)?)),
            WANT => Self::Want(LogWant::read(all)?),
            LOG => Self::Log(Box::new(LogPiece::read(all)?)),
            SNAPSHOT => {
                Self::Snapshot(SnapshotMessage::read(&head, &all[size_of::<HandoffFrame>()..])?)
            }
            REPORT => {
                Self::Report(Box::new(EdgeReport::read(&head, &all[size_of::<HandoffFrame>()..])?))
            }
            _ => Self::read_message(&head)?,
        };
        Ok(Some((frame, whole)))
    }

    fn read_message(head: &HandoffFrame) -> Result<Self, EdgeFrameError> {
        let (facts, number) = (head.facts, head.number.get());
        if number > EPOCH_MAX && head.kind != WELCOME {
            return Err(EdgeFrameError("epoch"));
        }
        let epoch = Epoch(number);
        let frame = match head.kind {
            WELCOME => Self::Welcome(number),
            INVITE if facts == 1 => Self::InviteCounts,
            INVITE => Self::Invite,
            COUNTS => {
                Self::Counts(ModuleCounts { failing: number as u16, edited: (number >> 16) as u16 })
            }
            TURNED if facts == 1 => Self::Turned(Rejected::Refused),
            TURNED => Self::Turned(Rejected::Elsewhere),
            BEAT => Self::Word(HandoffMessage::Beat(number)),
            GREET => Self::Word(HandoffMessage::Greet(Hello {
                epoch,
                owner: owner_of(facts)?,
                alone: facts & flag::AUTONOMOUS != 0,
                runs: facts & flag::RUNS != 0,
                forgot: facts & flag::FORGOT != 0,
                leased: facts & flag::LEASED != 0,
            })),
            FACTS => Self::Word(HandoffMessage::Facts(LeaderReport {
                epoch,
                master_holds: facts & flag::HOLDS != 0,
                master_loads: facts & flag::LOADS != 0,
                window_open: facts & flag::WINDOW != 0,
                pinned: facts & flag::PINNED != 0,
                neither: if facts & flag::NEITHER == 0 { Side::Edge } else { Side::Master },
            })),
            OFFER => {
                let owner = owner_of(facts)?.ok_or(EdgeFrameError("owner"))?;
                let profile = Profile::numbered(head.profile.get());
                Self::Word(HandoffMessage::Offer(Assignment { epoch, owner, profile }))
            }
            AGREE => Self::Word(HandoffMessage::Agree(epoch)),
            REPLACED => Self::Word(HandoffMessage::Replaced),
            LIST if number <= LOCATION_RECORDS_MAX as u64 => Self::List(number as usize),
            _ => return Err(EdgeFrameError("kind")),
        };
        // Accept only the canonical encoding, in which unused bits and fields are zero.
        let mut again = Vec::with_capacity(size_of::<HandoffFrame>());
        frame.append(&mut again);
        if again == head.as_bytes() { Ok(frame) } else { Err(EdgeFrameError("facts")) }
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use crate::{
        Act, Checkout, CheckoutState, Claim, Here, LOG_START_BYTES, Ownership, Pointed, TaskEnd,
        Token,
    };
    use quorate_base::frame::locations::{Body, ModuleRecord, Ordered, Text};
    use quorate_base::types::{Chain, Position};

    fn text<const N: usize>(text: &str) -> Text<N> {
        Text::new(text).expect("short")
    }

    fn all() -> Vec<EdgeFrame> {
        let hello = |bits: u8| Hello {
            epoch: Epoch(7),
            owner: [None, Some(Side::Edge), Some(Side::Master)][usize::from(bits) % 3],
            alone: bits & 1 != 0,
            runs: bits & 2 != 0,
            forgot: bits & 4 != 0,
            leased: bits & 8 != 0,
        };
        let offer =
            |epoch, owner, profile| HandoffMessage::Offer(Assignment { epoch, owner, profile });
        let location = RecordId::new("london").expect("short");
        let mut all = vec![
            EdgeFrame::Knock(EdgeHello { location, life: 5 << 32, proof: [9; 64] }),
            EdgeFrame::Welcome(u64::MAX),
            EdgeFrame::Turned(Rejected::Elsewhere),
            EdgeFrame::Turned(Rejected::Refused),
        ];
        let words = [
            HandoffMessage::Beat(0),
            HandoffMessage::Beat(EPOCH_MAX),
            offer(Epoch(8), Side::Edge, Profile::Seed),
            offer(Epoch(8), Side::Edge, Profile::Strict(u16::MAX)),
            offer(Epoch(EPOCH_MAX), Side::Master, Profile::Sticky),
            HandoffMessage::Agree(Epoch(8)),
            HandoffMessage::Replaced,
        ];
        all.extend(words.map(EdgeFrame::Word));
        let module = ModuleRecord {
            system: text("room-1"),
            name: text("Display"),
            index: 1.into(),
            stage: 1,
            ..ModuleRecord::new_zeroed()
        };
        let body = Body::Module(&module);
        let record = Record::new(text("screen"), Ordered::default(), &body).expect("a record");
        all.extend([EdgeFrame::List(1), EdgeFrame::Record(Box::new(record))]);
        for act in Act::ALL {
            let method = if act.has_method() { text("dim") } else { text("") };
            let body = Task { act, target: text("lamp"), method, text: "{\"to\": 3}".into() };
            let request = Request { id: 9, ended_below: 7, sent_to: 5 << 32, body };
            all.push(EdgeFrame::Task(4, Box::new(request)));
        }
        let body = ModuleCall {
            system: text("room-1"),
            name: text("Display 2"),
            index: 7,
            method: text("dim"),
            text: "{}".into(),
            within_ms: 300,
        };
        let request = Request { id: 9, ended_below: 7, sent_to: 5 << 32, body };
        all.push(EdgeFrame::Call(Box::new(request)));
        let said = || "it is \u{e9}".to_owned();
        let token = |claim| Token { epoch: Epoch(7), claim, incarnation: 5 << 32 };
        let charge = |claim| Some(Ownership { token: token(claim), age_ms: 4321 });
        for result in [
            None,
            Some(TaskReport { end: TaskEnd::Done(String::new()), charge: charge(Claim::Granted) }),
            Some(TaskReport { end: TaskEnd::Failed(said()), charge: charge(Claim::Failover) }),
            Some(TaskReport { end: TaskEnd::Done(said()), charge: charge(Claim::Autonomous) }),
            Some(TaskReport::untaken(said())),
        ] {
            all.push(EdgeFrame::Answer(Response { id: 9, result }));
        }
        all.extend((0..48).map(|bits| EdgeFrame::Word(HandoffMessage::Greet(hello(bits)))));
        all.extend((0..32).map(|bits: u8| {
            EdgeFrame::Word(HandoffMessage::Facts(LeaderReport {
                epoch: Epoch(9),
                master_holds: bits & 1 != 0,
                master_loads: bits & 2 != 0,
                window_open: bits & 4 != 0,
                pinned: bits & 8 != 0,
                neither: if bits & 16 == 0 { Side::Edge } else { Side::Master },
            }))
        }));
        all.extend(of_clients());
        all.extend(of_the_log());
        all.extend(of_reports());
        all.push(EdgeFrame::InviteCounts);
        all.push(EdgeFrame::Counts(ModuleCounts { failing: 300, edited: 2 }));
        all
    }

    fn of_reports() -> [EdgeFrame; 3] {
        let report = EdgeReport {
            checkout: Checkout {
                commit: text("ab"),
                state: CheckoutState::Present,
                error: "no".into(),
            },
            running: vec![text("cd"), text("ef")],
            without_code: 1,
            certificate: Some(crate::CertificateProblem::new(true, "old")),
            awaiting_reload: 2,
            copied: Some(Position(0)),
        };
        [EdgeFrame::Invite, EdgeFrame::Report(Box::default()), EdgeFrame::Report(Box::new(report))]
    }

    fn of_the_log() -> Vec<EdgeFrame> {
        let at = Position(77 << 32);
        let wants = [Here::Nothing, Here::Entry(at, Chain(9)), Here::Piece(at)];
        let wants = wants.map(|here| EdgeFrame::Want(LogWant { here, at_most: 5000 }));
        let pieces = [(false, 0), (false, 300), (true, LOG_START_BYTES)];
        let pieces = pieces.map(|(begins, length)| {
            let bytes = vec![7; length];
            EdgeFrame::Log(Box::new(LogPiece { from: at, end: at.plus(9), begins, bytes }))
        });
        wants.into_iter().chain(pieces).collect()
    }

    fn of_clients() -> Vec<EdgeFrame> {
        let (location, name) = (text("london"), text("panel-1"));
        let (key, voucher, proof) = ([7; 32], [8; 64], [9; 64]);
        let until_s = u64::MAX;
        let hello = |changes| ClientHello { location, name, until_s, changes, key, voucher, proof };
        let hails = [false, true].map(|changes| EdgeFrame::Hail(Box::new(hello(changes))));
        let fields = "{\"index\": 3}".to_owned();
        let change = Change { order: 9, target: text("lamp"), by: name, base: 7, fields };
        let ask = |pass_on| Ask {
            id: 9,
            target: text("lamp"),
            method: text("dim"),
            text: "{\"to\": 3}".into(),
            within_ms: 300,
            pass_on,
        };
        let asks = [false, true].map(|pass_on| EdgeFrame::Ask(Box::new(ask(pass_on))));
        let place = || "10.0.0.1:7600".to_owned();
        let pointers = [Pointed::Served, Pointed::There, Pointed::Offline(300)];
        let pointers =
            pointers.map(|why| EdgeFrame::Pointer(Pointer { id: 9, why, place: place() }));
        [EdgeFrame::Change(Box::new(change))]
            .into_iter()
            .chain(hails)
            .chain(asks)
            .chain(pointers)
            .collect()
    }

    #[test]
    fn concatenated_frames_round_trip() {
        let mut bytes = Vec::new();
        for frame in all() {
            frame.append(&mut bytes);
        }
        let mut rest = &bytes[..];
        for frame in all() {
            let (read, length) = EdgeFrame::read(rest).expect("good").expect("all of it");
            assert_eq!(read, frame);
            for short in 0..length {
                assert_eq!(EdgeFrame::read(&rest[..short]), Ok(None), "{short} bytes");
            }
            rest = &rest[length..];
        }
        assert!(rest.is_empty());
    }

    /// After any single-byte change, a frame that still decodes encodes to the changed bytes.
    #[test]
    fn frames_have_one_canonical_encoding() {
        for frame in all() {
            let mut bytes = Vec::new();
            frame.append(&mut bytes);
            for at in 0..bytes.len() {
                for other in 0..=u8::MAX {
                    let mut changed = bytes.clone();
                    changed[at] = other;
                    if let Ok(Some((read, length))) = EdgeFrame::read(&changed) {
                        let mut again = Vec::new();
                        read.append(&mut again);
                        assert_eq!(again, changed[..length], "byte {at} is {other}");
                    }
                }
            }
        }
        assert_eq!(EdgeFrame::read(&[0xFF; 200]), Err(EdgeFrameError("version")));
    }

    #[test]
    fn seeds_of_the_fuzz_target_are_frames() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/edge_frame");
        let mut kinds = std::collections::BTreeSet::new();
        for seed in std::fs::read_dir(folder).expect("it is there") {
            let path = seed.expect("a file").path();
            let bytes = std::fs::read(&path).expect("it may be read");
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let read = EdgeFrame::read(rest).expect("good").expect("all of it");
                kinds.insert(rest[3]);
                rest = &rest[read.1..];
            }
        }
        assert!(kinds.into_iter().eq(EDGE_HELLO..=COUNTS), "each kind has one");
    }
}
