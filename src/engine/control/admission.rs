//! The settings that all members must share, and the validation of peers against them.
//!
//! Every election message carries the sender's constants. The peer validator ([`PeerValidator`]) checks them before
//! any state machine sees the message, so a differently configured node cannot vote, lead or compare state hashes.

use core::fmt;

use crate::event::{Event, IntruderReason};
use crate::message::Envelope;
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::InitialDurability;
use quorate_base::types::NodeId;

macro_rules! constants {
    ($($(#[$doc:meta])* $variant:ident = $key:literal, $form:ident;)*) => {
        /// A setting that must have the same value on all nodes.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Constant { $($(#[$doc])* $variant,)* }

        impl Constant {
            /// All constants, in wire order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];
            /// The configuration key.
            #[must_use]
            pub const fn key(self) -> &'static str {
                match self { $(Self::$variant => $key,)* }
            }
            /// How the value is encoded.
            #[must_use]
            pub const fn form(self) -> Form {
                match self { $(Self::$variant => Form::$form,)* }
            }
        }
    };
}

constants! {
    /// Name of the service.
    Service = "group.service", Digest;
    /// Orders that a book holds.
    BookOrders = "group.book.orders_max", Number;
    /// Price levels of a side of a book.
    BookLevels = "group.book.levels_max", Number;
    /// Orders that one command may change.
    BookChanges = "group.book.changes_max", Number;
    /// Payload of a segment.
    SegmentBytes = "group.segment_bytes", Number;
    /// Window of the replication stream.
    WindowBytes = "group.window_bytes", Number;
    /// Largest command.
    CommandBytes = "group.command_bytes_max", Number;
    /// The leader's durability level.
    LeaderRung = "group.durability.leader", Rung;
    /// A follower's durability level.
    FollowerRung = "group.durability.follower", Rung;
    /// Entries between two comparisons of state hashes.
    HashInterval = "group.state_hash_interval", Number;
    /// Sessions open at once.
    Sessions = "group.sessions_max", Number;
    /// Commands of a session unanswered at once.
    InFlight = "group.session_in_flight_max", Number;
    /// Total size of the cached replies.
    ReplyBytes = "group.reply_bytes_total", Number;
    /// Size of one session's cached replies.
    SessionReplyBytes = "group.session_reply_bytes", Number;
    /// The members' data addresses, in list order.
    DataAddresses = "members.*.data", Digest;
    /// The members' control addresses, in list order.
    ControlAddresses = "members.*.control", Digest;
    /// The members' priorities, in list order.
    Priorities = "members.*.priority", Digest;
    /// The members' observer flags, in list order.
    Observers = "members.*.observer", Digest;
}

impl Constant {
    /// Whether the constant is the initial value of a limit that the log can raise.
    const fn is_initial_limit(self) -> bool {
        matches!(self.form(), Form::Number)
            && !matches!(self, Self::SegmentBytes | Self::WindowBytes | Self::HashInterval)
    }

    /// Whether the constant describes the member list, which can change at run time.
    const fn is_of_members(self) -> bool {
        matches!(
            self,
            Self::DataAddresses | Self::ControlAddresses | Self::Priorities | Self::Observers
        )
    }
}

/// How the value of a [`Constant`] is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// As a plain number.
    Number,
    /// As a durability level: 0 memory, 1 disk.
    Rung,
    /// As the CRC-32C of a text. In a list, each item is followed by a newline.
    Digest,
}

/// The values of all constants on one node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct GroupConstants([u64; GroupConstants::COUNT]);

/// The first constant that differs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Difference {
    /// The differing constant.
    pub constant: Constant,
    /// The peer's value.
    pub theirs: u64,
    /// This node's value.
    pub ours: u64,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { constant, theirs, ours } = self;
        let key = constant.key();
        let level = |value: u64| if value == 0 { "memory" } else { "disk" };
        match constant.form() {
            Form::Number if constant.is_initial_limit() => write!(
                f,
                "{key} = {theirs}, but this node has {ours} (a limit is raised with [capacity] and \
                 `quorate restart --cluster`, not in [group])"
            ),
            Form::Number => write!(f, "{key} = {theirs}, but this node has {ours}"),
            Form::Rung => {
                write!(f, "{key} = {}, but this node has {}", level(*theirs), level(*ours))
            }
            Form::Digest => write!(f, "a different {key} than this node"),
        }
    }
}

impl GroupConstants {
    /// The number of constants.
    pub const COUNT: usize = Constant::ALL.len();
    /// Replaces a value that the log overrides. No CRC-32C is this large.
    pub const BY_LOG: u64 = u64::MAX;

    /// Builds the set by calling `value` for each constant.
    #[must_use]
    pub fn from_fn(mut value: impl FnMut(Constant) -> u64) -> Self {
        Self(core::array::from_fn(|place| value(Constant::ALL[place])))
    }

    /// Builds the set from wire values, in the order of [`Constant::ALL`].
    #[must_use]
    pub const fn from_numbers(numbers: [u64; Self::COUNT]) -> Self {
        Self(numbers)
    }

    /// The wire values.
    #[must_use]
    pub const fn numbers(&self) -> &[u64; Self::COUNT] {
        &self.0
    }

    /// The first constant in which `theirs` differs, if any.
    #[must_use]
    pub fn difference(&self, theirs: &Self) -> Option<Difference> {
        let place = (0..Self::COUNT).find(|&place| {
            let (theirs, ours) = (theirs.0[place], self.0[place]);
            let constant = Constant::ALL[place];
            let by_log = (constant.is_of_members() || constant.form() == Form::Rung)
                && [theirs, ours].contains(&Self::BY_LOG);
            theirs != ours && !by_log
        })?;
        let (theirs, ours) = (theirs.0[place], self.0[place]);
        Some(Difference { constant: Constant::ALL[place], theirs, ours })
    }

    /// Excludes the member list from comparisons. A list in the log supersedes the configured one.
    #[must_use]
    pub fn listed_by_log(mut self) -> Self {
        for constant in Constant::ALL.iter().filter(|constant| constant.is_of_members()) {
            self.0[*constant as usize] = Self::BY_LOG;
        }
        self
    }

    /// Excludes the durability levels from comparisons.
    #[must_use]
    pub const fn durability_by_log(mut self) -> Self {
        self.0[Constant::LeaderRung as usize] = Self::BY_LOG;
        self.0[Constant::FollowerRung as usize] = Self::BY_LOG;
        self
    }

    /// Fills in the followers' default level, once the log's feature level is known.
    pub(crate) const fn with_default_durability(
        mut self,
        initial: InitialDurability,
        level: u64,
    ) -> Self {
        let is_open = self.0[Constant::FollowerRung as usize] == Self::BY_LOG
            && self.0[Constant::LeaderRung as usize] != Self::BY_LOG;
        if is_open && level > 0 {
            self.0[Constant::FollowerRung as usize] = initial.at(level).follower as u64;
        }
        self
    }

    /// The wire value of a text: its CRC-32C.
    #[must_use]
    pub fn digest(text: &str) -> u64 {
        crc32c(0, text.as_bytes()).into()
    }
}

/// The peer validator. It accepts peers that have this node's constants and send from their listed address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerValidator {
    constants: GroupConstants,
    /// Each peer's last rejection, so that it is reported once. All out-of-range ids share the last slot.
    reported: [Option<IntruderReason>; NODES_MAX + 1],
}

/// The rejection of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// The event to report, unless this rejection was reported already.
    pub event: Option<Event>,
}

impl PeerValidator {
    /// Creates the validator of a node with these constants.
    #[must_use]
    pub const fn new(constants: GroupConstants) -> Self {
        Self { constants, reported: [None; NODES_MAX + 1] }
    }

    /// The constants of this node.
    #[must_use]
    pub const fn constants(&self) -> &GroupConstants {
        &self.constants
    }

    /// Replaces this node's constants.
    pub fn set_constants(&mut self, constants: GroupConstants) {
        self.constants = constants;
    }

    /// Validates a message and the constants that came with it. `listed` says whether it came from the address
    /// that the member list has for its sender.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn admit(
        &mut self,
        envelope: &Envelope,
        theirs: &GroupConstants,
        listed: bool,
    ) -> Result<(), Refused> {
        let place = usize::from(envelope.from.0).min(NODES_MAX);
        let why = match self.constants.difference(theirs) {
            Some(difference) => IntruderReason::Constant(difference),
            None if !listed => IntruderReason::Unknown,
            None => {
                self.reported[place] = None;
                return Ok(());
            }
        };
        let before = self.reported[place].replace(why);
        let event = Event::Intruder { node: NodeId(envelope.from.0), why };
        Err(Refused { event: (before != Some(why)).then_some(event) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;
    use quorate_base::types::Leadership;

    fn envelope(node: u16) -> Envelope {
        Envelope { from: NodeId(node), leadership: Leadership::default(), message: Message::Stand }
    }

    fn ours() -> GroupConstants {
        GroupConstants::from_fn(|constant| constant as u64 + 100)
    }

    #[test]
    fn every_constant_that_differs_is_named_with_both_values() {
        for &constant in Constant::ALL {
            let theirs =
                GroupConstants::from_fn(|other| other as u64 + 100 + u64::from(other == constant));
            let found = ours().difference(&theirs).unwrap();
            let value = constant as u64 + 100;
            assert_eq!(found, Difference { constant, theirs: value + 1, ours: value });
            let mut validator = PeerValidator::new(ours());
            let text = validator.admit(&envelope(2), &theirs, true).unwrap_err().event.unwrap();
            let text = text.to_string();
            assert!(
                text.starts_with("Q-1008 node 2 has ") && text.contains(constant.key()),
                "{text}"
            );
        }
        assert_eq!(ours().difference(&ours()), None);
    }

    #[test]
    fn logged_member_list_is_excluded_from_the_comparison() {
        let listed = ours().listed_by_log();
        let other_list = GroupConstants::from_fn(|constant| {
            constant as u64 + 100 + u64::from(constant.is_of_members())
        });
        assert!(ours().difference(&other_list).is_some());
        assert_eq!((listed.difference(&other_list), other_list.difference(&listed)), (None, None));
        let other = GroupConstants::from_fn(|_| 7);
        assert!(listed.difference(&other).is_some());
    }

    #[test]
    fn rejection_is_reported_once_until_the_peer_is_accepted() {
        let mut validator = PeerValidator::new(ours());
        let other = GroupConstants::from_fn(|_| 7);
        let mut reported =
            |node, theirs, listed| match validator.admit(&envelope(node), &theirs, listed) {
                Ok(()) => None,
                Err(refused) => Some(refused.event.is_some()),
            };
        assert_eq!(reported(1, other, true), Some(true));
        assert_eq!(reported(1, other, true), Some(false));
        assert_eq!(reported(2, other, true), Some(true), "of each node by itself");
        assert_eq!(reported(1, ours(), false), Some(true), "another reason");
        assert_eq!(reported(1, ours(), true), None);
        assert_eq!(reported(1, other, true), Some(true));
        assert_eq!(reported(99, ours(), false), Some(true));
        assert_eq!(
            reported(999, ours(), false),
            Some(false),
            "numbers that no list holds share a place"
        );
    }
}
