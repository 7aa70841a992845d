//! The kinds of log entry.

/// The kind of a log entry. The numbers are part of the stored format; 0 is unused, so zeroed
/// memory is never a valid frame.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Kind {
    /// Fills the rest of a segment. It repeats the previous entry's sequence number.
    Padding = 1,
    /// The first entry of a leadership term.
    TermStart = 2,
    /// Opens a client's session.
    SessionOpen = 3,
    /// Closes a client's session.
    SessionClose = 4,
    /// One client command.
    Command = 5,
    /// Several client commands that are applied atomically.
    CommandBatch = 6,
    /// A service timer has fired.
    Timer = 7,
    /// Records how far the service's events have been delivered.
    EventCursor = 8,
    /// A snapshot was taken.
    SnapshotMark = 9,
    /// The member list.
    Membership = 10,
    /// A location, system or module record, or a change of ownership.
    Location = 11,
    /// A dynamic cluster setting, or another record of the engine. The module `setting_key` lists them.
    GroupSetting = 12,
}

impl Kind {
    /// All kinds, in numeric order.
    pub const ALL: [Self; 12] = [
        Self::Padding,
        Self::TermStart,
        Self::SessionOpen,
        Self::SessionClose,
        Self::Command,
        Self::CommandBatch,
        Self::Timer,
        Self::EventCursor,
        Self::SnapshotMark,
        Self::Membership,
        Self::Location,
        Self::GroupSetting,
    ];

    /// The kind with this number.
    #[inline]
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        match number {
            1..=12 => Some(Self::ALL[number as usize - 1]),
            _ => None,
        }
    }

    /// The name that the tools print.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Padding => "padding",
            Self::TermStart => "term-start",
            Self::SessionOpen => "session-open",
            Self::SessionClose => "session-close",
            Self::Command => "command",
            Self::CommandBatch => "command-batch",
            Self::Timer => "timer",
            Self::EventCursor => "event-cursor",
            Self::SnapshotMark => "snapshot-mark",
            Self::Membership => "membership",
            Self::Location => "location",
            Self::GroupSetting => "group-setting",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip_and_nothing_else_is_a_kind() {
        for number in 0..=u8::MAX {
            match Kind::from_u8(number) {
                Some(kind) => assert_eq!(kind as u8, number),
                None => assert!(number == 0 || number > 12),
            }
        }
    }
}
