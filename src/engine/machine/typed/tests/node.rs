//! The replicated state of one node, at a feature level and with a schema that the test chooses.

use zerocopy::{FromZeros, IntoBytes};

use crate::service::{Rejection, Service};
use crate::session::{Answer, Outcome, State, StateLimits};
use crate::typed::{Machine, Message, schema};
use quorate_base::frame::levels::LEVEL_5;
use quorate_base::frame::payload::{CommandPrefix, SessionOpen, TermStart};
use quorate_base::frame::schema::SchemaPart;
use quorate_base::frame::versions::switch_entry;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::types::{Term, Timestamp};

/// The entry that opens the only session.
const SESSION: u64 = 2;

/// Declares a machine whose `apply` evaluates `$apply`. Its query has no purpose.
macro_rules! machine {
    ($name:ident $fields:tt $command:ty, |$this:pat_param, $cx:pat_param, $input:pat_param| $apply:expr
     $(, $($item:tt)+)?) => {
        state! { struct $name $fields }
        impl Machine for $name {
            const NAME: &'static str = "subject";
            type Command = $command;
            type Reply = ();
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();
            fn apply(&mut self, $cx: &mut Cx<'_, Self>, $input: $command) -> Result<(), ()> {
                let $this = self;
                $apply;
                Ok(())
            }
            fn query(&self, (): ()) {}
            $($($item)+)?
        }
    };
}
pub(super) use machine;

pub(super) fn encode(message: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes).unwrap();
    bytes
}

pub(super) struct Node<M> {
    pub(super) state: State<M>,
    sent: u64,
}

impl<M: Service + Default> Node<M> {
    /// A new cluster at service version 1.
    pub(super) fn new() -> Self {
        Self::at_level(LEVEL_5)
    }

    pub(super) fn at_level(level: u64) -> Self {
        let mut node = Self { state: State::new(M::default(), StateLimits::default()), sent: 0 };
        node.start_term(level);
        let open = SessionOpen { nonce: 1.into(), timeout: u64::MAX.into() };
        node.append(Kind::SessionOpen, open.as_bytes());
        node
    }

    fn append(&mut self, kind: Kind, payload: &[u8]) -> Outcome {
        assert!(self.state.stopped().is_none(), "{:?}", self.state.stopped());
        let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
        let entry = self.state.sequence().next();
        let header = FrameHeader::new(length, kind, Term(1), entry, Timestamp(1));
        self.state.apply_frame(kind, &header, payload).outcome
    }

    pub(super) fn start_term(&mut self, level: u64) {
        let (service_version, reserved) = (1.into(), (level as u16).into());
        let start = TermStart { service_version, reserved, ..TermStart::new_zeroed() };
        self.append(Kind::TermStart, start.as_bytes());
    }

    /// Applies the schema of a leader that runs the build `L`.
    pub(super) fn record<L: Machine>(&mut self) {
        let (json, mut offset) = (schema::<L>().to_json(), 0);
        while let Some(part) = SchemaPart::of(json.as_bytes(), offset) {
            self.append(Kind::GroupSetting, &[part.setting().as_bytes(), part.bytes].concat());
            offset += part.bytes.len();
        }
    }

    pub(super) fn raise_version(&mut self, version: u32) {
        self.append(Kind::GroupSetting, switch_entry(version).as_bytes());
    }

    /// Returns `None` if the node stops instead of answering.
    pub(super) fn send(&mut self, command: &impl Message) -> Option<Result<(), Rejection>> {
        let prefix = CommandPrefix {
            session: SESSION.into(),
            client_sequence: (self.sent + 1).into(),
            received_through: self.sent.into(),
        };
        self.sent += 1;
        match self.append(Kind::Command, &[prefix.as_bytes(), &encode(command)].concat()) {
            Outcome::Replied { answer: Answer::Applied, .. } => Some(Ok(())),
            Outcome::Replied { answer: Answer::Rejected(code), .. } => Some(Err(code)),
            _ => None,
        }
    }

    /// Replaces the state by its snapshot, whose hash must match.
    pub(super) fn restart(&mut self) -> std::io::Result<()> {
        let mut image = Vec::new();
        self.state.snapshot(&mut image)?;
        let mut restored = State::new(M::default(), StateLimits::default());
        restored.restore(&mut &image[..])?;
        self.state = restored;
        Ok(())
    }
}
