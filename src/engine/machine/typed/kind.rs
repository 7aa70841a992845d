//! Names the kind of a typed command, for [`Service::command_kind`](crate::service::Service::command_kind).
//!
//! The command is not decoded, because that may allocate, and runs code of the service that may panic.
//! A kind has these bytes, from the lowest: the variant, two for a FIX message's type, and the version.

/// The head of a FIX field, and two bytes of its value.
const FIELD_BYTES: usize = 10;

/// The first byte is the variant of an enum.
pub(super) fn of_encoding(start: &[u8]) -> u32 {
    let variant = start.first().copied().unwrap_or(0);
    let [first, second] = start.windows(FIELD_BYTES).find_map(fix_message_type).unwrap_or_default();
    u32::from_le_bytes([variant, first, second, 0])
}

/// Tells the new form of a [`Changed`](super::Changed) command from the older ones.
pub(super) fn in_version(kind: u32, version: u32) -> u32 {
    kind ^ version << 24
}

/// Recognises `MsgType`, the first field of a FIX message, in the layout of `fix/message.rs`. Other bytes
/// that look like it only split a kind in two.
fn fix_message_type(field: &[u8]) -> Option<[u8; 2]> {
    match *field {
        [35, 0, 0, 0, 1, 0, _, 0, first, _] if first.is_ascii_alphanumeric() => Some([first, 0]),
        [35, 0, 0, 0, 2..=255, 0, _, 0, first, second] if first.is_ascii_alphanumeric() => {
            Some([first, second])
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::service::COMMAND_START_BYTES;
    use crate::typed::{Changed, Message};

    type Form = Result<u64, u64>;
    type Command = Changed<3, Changed<2, Form, Form>, Form>;

    fn kinds(value: u64) -> Vec<u32> {
        let commands = [Ok(value), Err(value)].into_iter().flat_map(|form| {
            [Command::Old(Changed::Old(form)), Command::Old(Changed::New(form)), Command::New(form)]
        });
        let kind_of = |command: Command| {
            let mut start = [0; COMMAND_START_BYTES];
            command.encode(&mut start[..]).unwrap();
            Command::kind_of_encoding(&start)
        };
        commands.map(kind_of).collect()
    }

    #[test]
    fn each_variant_of_each_changed_form_is_one_kind() {
        assert_eq!(kinds(1), kinds(u64::MAX));
        assert_eq!(kinds(1).into_iter().collect::<BTreeSet<_>>().len(), 6);
    }
}
