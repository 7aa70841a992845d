//! A node's replicated state without the node, with limits that a short input can reach.

use quorate::frame::{FrameHeader, Kind};
use quorate::limits::FRAME_HEADER_BYTES;
use quorate::service::Service;
use quorate::session::{Outcome, SessionLimits, State, StateLimits};
use quorate::types::{Nanos, Term, Timestamp};

/// 2026-01-02 03:04:05 UTC, the sending time of the FIX seeds.
const START: Timestamp = Timestamp(1_767_323_045 * Nanos::SECOND);

pub(crate) struct Replica<S> {
    pub(crate) state: State<S>,
    pub(crate) now: Timestamp,
}

impl<S: Service + Default> Replica<S> {
    pub(crate) fn new() -> Self {
        let sessions = SessionLimits {
            sessions_max: 6,
            in_flight_max: 8,
            reply_bytes_total: 4096,
            session_reply_bytes: 1024,
        };
        let limits = StateLimits { sessions, reply_bytes_max: 256, timers_max: 8, events_max: 4 };
        let mut state = State::new(S::default(), limits);
        // As on a node, a raised limit must fit the room and cannot allocate more.
        state.fix_room(4096, |_| Some(16));
        Self { state, now: START }
    }

    pub(crate) fn append(&mut self, kind: Kind, payload: &[u8]) -> Outcome {
        let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
        let header =
            FrameHeader::new(length, kind, Term(1), self.state.sequence().next(), self.now);
        self.now.0 += Nanos::MILLISECOND;
        self.state.apply_frame(kind, &header, payload).outcome
    }

    /// Checks that a node can start from the image of this state. `restore` compares the hashes.
    pub(crate) fn check_restart(&self) {
        let mut image = Vec::new();
        self.state.snapshot(&mut image).expect("a vector has room");
        let mut rest = &image[..];
        Self::new().state.restore(&mut rest).expect("its own image");
        assert!(rest.is_empty());
    }
}
