//! The log entry of an operator's command for a FIX session. It needs feature level 5.
//!
//! Only a leader writes it, for an authorized admin request. It is not a client's command, so no
//! client can imitate it.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::controls::Who;
use super::output::IdentityName;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use crate::limits::WHO_BYTES_MAX;

/// The [`GroupSetting::key`] of an [`Operation`].
const SETTING_FIX_OPERATION: u32 = SettingKey::FixOperation.number();

/// An operator's command for the session of one counterparty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The counterparty's identity.
    pub party: IdentityName,
    /// What to do.
    pub action: Action,
    /// Keeps a repeated or delayed entry from taking effect.
    pub ticket: Ticket,
    /// The operator.
    pub by: Who,
}

/// Identifies an operation, and the state of the session for which it is meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// A random number, by which the operator's program recognises its outcome.
    pub id: u64,
    /// How many operations the session has had. With any other count, the entry has no effect.
    pub revision: u64,
    /// The next inbound number that the operator saw. Only [`Action::SetNumbers`] compares it.
    pub next_inbound: u64,
}

/// The kinds of [`Operation`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Ends the connection.
    LogOut,
    /// Ends the connection, and refuses orders and Logons.
    Suspend,
    /// Ends a suspension.
    Resume,
    /// Cancels all orders.
    Cancel,
    /// Suspends the session and cancels all orders.
    Kill,
    /// Sets the next sequence numbers.
    SetNumbers {
        /// The number that is expected next from the counterparty; 0 keeps it.
        inbound: u64,
        /// The number of the next message to the counterparty; 0 keeps it.
        outbound: u64,
    },
}

impl Action {
    /// States that the orders at a dialled counterparty are known again after a loss of entries. It
    /// needs feature level 8. Programs match on this enum, so it is the value that sets neither number.
    pub const RECONCILED: Self = Self::SetNumbers { inbound: 0, outbound: 0 };

    /// The name of its subcommand.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::LogOut => "logout",
            Self::Suspend => "suspend",
            Self::Resume => "resume",
            Self::Cancel => "cancel",
            Self::Kill => "kill",
            Self::RECONCILED => "reconciled",
            Self::SetNumbers { .. } => "set-numbers",
        }
    }
}

/// The payload. It begins like every other setting, whose value is the ticket's id.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Payload {
    setting: GroupSetting,
    by: [u8; WHO_BYTES_MAX],
    party: [u8; 32],
    revision: U64,
    next_inbound: U64,
    action: [U64; 3],
}

impl Operation {
    /// Decodes the payload of a group-setting entry, if it is a valid operation.
    #[must_use]
    pub fn read(payload: &[u8]) -> Option<Self> {
        let payload = Payload::ref_from_bytes(payload).ok();
        let payload = payload.filter(|it| it.setting.key.get() == SETTING_FIX_OPERATION)?;
        let action = match payload.action.map(U64::get) {
            [1, 0, 0] => Action::LogOut,
            [2, 0, 0] => Action::Suspend,
            [3, 0, 0] => Action::Resume,
            [4, 0, 0] => Action::Cancel,
            [5, 0, 0] => Action::Kill,
            [6, inbound, outbound] => Action::SetNumbers { inbound, outbound },
            _ => return None,
        };
        let ticket = Ticket {
            id: payload.setting.value.get(),
            revision: payload.revision.get(),
            next_inbound: payload.next_inbound.get(),
        };
        let party = IdentityName::from_bytes(payload.party)?;
        Some(Self { party, action, ticket, by: Who::new(&payload.by) })
    }

    pub fn payload(&self) -> [u8; size_of::<Payload>()] {
        let mut payload = Payload::new_zeroed();
        payload.setting.key.set(SETTING_FIX_OPERATION);
        payload.setting.value.set(self.ticket.id);
        payload.by[..self.by.bytes().len()].copy_from_slice(self.by.bytes());
        payload.party = self.party.to_bytes();
        payload.revision.set(self.ticket.revision);
        payload.next_inbound.set(self.ticket.next_inbound);
        let action = match self.action {
            Action::LogOut => [1, 0, 0],
            Action::Suspend => [2, 0, 0],
            Action::Resume => [3, 0, 0],
            Action::Cancel => [4, 0, 0],
            Action::Kill => [5, 0, 0],
            Action::SetNumbers { inbound, outbound } => [6, inbound, outbound],
        };
        payload.action = action.map(U64::new);
        zerocopy::transmute!(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_round_trips_and_keeps_its_stored_number() {
        let numbers = Action::SetNumbers { inbound: 7, outbound: 9 };
        let actions = [
            Action::LogOut,
            Action::Suspend,
            Action::Resume,
            Action::Cancel,
            Action::Kill,
            numbers,
        ];
        for (action, number) in actions.into_iter().zip(1..) {
            let ticket = Ticket { id: 1, revision: 2, next_inbound: 3 };
            let (party, by) = ("alice".parse().unwrap(), Who::new(b"ann"));
            let operation = Operation { party, action, ticket, by };
            let payload = operation.payload();
            assert_eq!((payload.len(), payload[96]), (120, number));
            assert_eq!(Operation::read(&payload), Some(operation));
            assert_eq!(Operation::read(&payload[..119]), None);
        }
    }
}
