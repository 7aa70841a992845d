//! Client settings and their validation.

use core::net::SocketAddr;

use super::ticket::SessionTicket;
use quorate_base::limits::{
    LANE_MESSAGE_BYTES_MAX, LANE_WINDOW_BYTES_DEFAULT, PIPELINE_MAX, SESSION_IN_FLIGHT_MAX,
};
use quorate_base::types::{GroupId, Nanos};
use quorate_transport::EndSettings;

/// Longest name of a client, in bytes of UTF-8.
pub const CLIENT_NAME_BYTES_MAX: usize = 64;

/// Default of [`ClientSettings::session_timeout_ns`].
pub const SESSION_TIMEOUT_NS_DEFAULT: u64 = 10 * Nanos::SECOND;
/// Default of [`ClientSettings::forward_after_ns`].
pub const FORWARD_AFTER_NS_DEFAULT: u64 = 100 * Nanos::MILLISECOND;

/// The settings of a [`Client`](super::Client).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientSettings {
    /// The group's id.
    pub group: GroupId,
    /// The members' data addresses. One running member is enough.
    pub members: Vec<SocketAddr>,
    /// A name shown by tools, up to [`CLIENT_NAME_BYTES_MAX`] bytes.
    pub name: String,
    /// Seeds the session nonce and the channel epochs. It must differ between the clients of a group,
    /// so take it from the operating system's random source.
    pub seed: u64,
    /// Resumes an earlier client's session. First resend its unanswered commands in their original
    /// order: they get the same numbers and the stored replies. A different command under a used number
    /// is rejected: see [`Client::mismatch`](super::Client::mismatch). If you cannot know exactly
    /// what the earlier client sent, use [`Client::take_over`](super::Client::take_over).
    pub resume: Option<SessionTicket>,
    /// Silence after which the group may close the session, in nanoseconds.
    pub session_timeout_ns: u64,
    /// Nanoseconds of silence, with requests in flight, after which the client gives up its channel.
    /// A failover does not wait for this: the client leaves as soon as a member names a newer leader.
    /// This and the next two timeouts grow with the measured round trip, if that needs more time.
    pub reconnect_ns: u64,
    /// Nanoseconds that a request waits on a live channel before the client looks for the leader.
    pub answer_timeout_ns: u64,
    /// Nanoseconds that the leader may be unreachable before the client asks a follower to forward
    /// its traffic. 0 asks after the first failed redirect; `u64::MAX` disables forwarding.
    pub forward_after_ns: u64,
    /// Requests that may be unanswered at once, at most [`PIPELINE_MAX`]. Their replies must fit in
    /// `group.session_reply_bytes`.
    pub in_flight_max: usize,
    /// Memory for unanswered requests, in bytes; at least twice the largest message.
    pub buffer_bytes: usize,
    /// The settings of the client's channel. The window must equal the nodes'.
    pub end: EndSettings,
}

impl ClientSettings {
    /// Creates settings with default timeouts and limits.
    #[must_use]
    pub fn new(group: GroupId, members: Vec<SocketAddr>, seed: u64) -> Self {
        Self {
            group,
            members,
            name: String::new(),
            seed,
            resume: None,
            session_timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            reconnect_ns: 150 * Nanos::MILLISECOND,
            answer_timeout_ns: Nanos::SECOND,
            forward_after_ns: FORWARD_AFTER_NS_DEFAULT,
            in_flight_max: SESSION_IN_FLIGHT_MAX,
            buffer_bytes: 4 * 1024 * 1024,
            end: EndSettings {
                window_bytes: LANE_WINDOW_BYTES_DEFAULT,
                status_delay_ns: 50 * Nanos::MICROSECOND,
                heartbeat_ns: 20 * Nanos::MILLISECOND,
                keep_alive_ns: Nanos::SECOND,
                round_trip_ns: 200 * Nanos::MICROSECOND,
            },
        }
    }
    /// Validates the settings.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn check(&self) -> Result<(), ClientSettingsError> {
        let bytes = self.name.len();
        if self.members.is_empty() {
            Err(ClientSettingsError::NoMembers)
        } else if bytes > CLIENT_NAME_BYTES_MAX {
            Err(ClientSettingsError::NameTooLong { bytes })
        } else if self.buffer_bytes < 2 * LANE_MESSAGE_BYTES_MAX {
            Err(ClientSettingsError::BufferTooSmall { bytes: self.buffer_bytes })
        } else if !(1..=PIPELINE_MAX).contains(&self.in_flight_max) {
            Err(ClientSettingsError::InFlight { in_flight: self.in_flight_max })
        } else if self.end.keep_alive_ns > self.session_timeout_ns / 2 {
            Err(ClientSettingsError::KeepAlive { keep_alive_ns: self.end.keep_alive_ns })
        } else if self.end.heartbeat_ns == 0 || self.end.window_bytes == 0 {
            Err(ClientSettingsError::Zero)
        } else {
            Ok(())
        }
    }
}

/// Why client settings are invalid.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientSettingsError {
    /// The member list is empty.
    #[error("the member list is empty; give at least one address")]
    NoMembers,
    /// The name is longer than [`CLIENT_NAME_BYTES_MAX`].
    #[error("the client's name has {bytes} bytes; the limit is {CLIENT_NAME_BYTES_MAX}")]
    NameTooLong {
        /// Its length, in bytes.
        bytes: usize,
    },
    /// The buffer holds fewer than two of the largest messages.
    #[error("a buffer of {bytes} bytes is too small; the minimum is {}", 2 * LANE_MESSAGE_BYTES_MAX)]
    BufferTooSmall {
        /// As given, in bytes.
        bytes: usize,
    },
    /// `in_flight_max` is 0 or exceeds [`PIPELINE_MAX`].
    #[error("in_flight_max is {in_flight}; it must be from 1 to {PIPELINE_MAX}")]
    InFlight {
        /// As given.
        in_flight: usize,
    },
    /// The client would be silent for more than half of the session's time-out.
    #[error("a keep-alive interval of {keep_alive_ns} ns is more than half of the session timeout")]
    KeepAlive {
        /// As given, in nanoseconds.
        keep_alive_ns: u64,
    },
    /// The heartbeat or the window is 0.
    #[error("the heartbeat interval and the window must not be 0")]
    Zero,
    /// The name of a named session is empty, or longer than [`CLIENT_NAME_BYTES_MAX`].
    #[error("the session's name has {bytes} bytes; it must have 1 to {CLIENT_NAME_BYTES_MAX}")]
    SessionName {
        /// Its length, in bytes.
        bytes: usize,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_is_named() {
        let member = SocketAddr::from(([127, 0, 0, 1], 1));
        let good = ClientSettings::new(GroupId(1), vec![member], 1);
        assert_eq!(good.check(), Ok(()));
        let broken = |change: &dyn Fn(&mut ClientSettings)| {
            let mut settings = good.clone();
            change(&mut settings);
            settings.check().expect_err("broken")
        };
        assert_eq!(broken(&|s| s.members.clear()), ClientSettingsError::NoMembers);
        let bytes = 65;
        assert_eq!(
            broken(&|s| s.name = "x".repeat(bytes)),
            ClientSettingsError::NameTooLong { bytes }
        );
        assert_eq!(
            broken(&|s| s.buffer_bytes = 5),
            ClientSettingsError::BufferTooSmall { bytes: 5 }
        );
        assert_eq!(
            broken(&|s| s.in_flight_max = 0),
            ClientSettingsError::InFlight { in_flight: 0 }
        );
        assert_eq!(
            broken(&|s| s.end.keep_alive_ns = u64::MAX),
            ClientSettingsError::KeepAlive { keep_alive_ns: u64::MAX }
        );
        assert_eq!(broken(&|s| s.end.heartbeat_ns = 0), ClientSettingsError::Zero);
        let text = ClientSettingsError::NameTooLong { bytes }.to_string();
        assert!(text.contains("65") && text.contains("64"), "{text}");
    }
}
