//! The commands of a frame, whichever way it stores them.

use zerocopy::{FromBytes, FromZeros};

use super::Items;
use crate::frame::payload::CommandPrefix;
use crate::frame::{FrameHeader, Kind};

/// Iterates over the entries of a verified frame that clients sent: each one's own prefix, and the
/// bytes that follow it. A batch is one entry, and other kinds of frame have none.
///
/// Use this wherever a frame may be a run. The prefix at the start of a run's payload does not
/// describe all of its commands.
#[inline]
#[must_use]
pub fn commands<'a>(header: &FrameHeader, payload: &'a [u8]) -> Commands<'a> {
    let is_command = matches!(header.kind(), Some(Kind::Command | Kind::CommandBatch));
    let Some((prefix, rest)) = CommandPrefix::read_from_prefix(payload).ok().filter(|_| is_command)
    else {
        return Commands { form: Form::Ended, prefix: FromZeros::new_zeroed(), rest: Items(&[]) };
    };
    let form = if header.is_mixed_run() {
        Form::Mixed
    } else if header.is_run() {
        Form::OneSession
    } else {
        Form::Single
    };
    Commands { form, prefix, rest: Items(rest) }
}

/// See [`commands`].
#[derive(Clone, Debug)]
pub struct Commands<'a> {
    form: Form,
    /// The next command's prefix, unless the run is mixed.
    prefix: CommandPrefix,
    rest: Items<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Form {
    Ended,
    Single,
    OneSession,
    Mixed,
}

impl<'a> Iterator for Commands<'a> {
    type Item = (CommandPrefix, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let prefix = self.prefix;
        match self.form {
            Form::Ended => None,
            Form::Single => {
                self.form = Form::Ended;
                Some((prefix, self.rest.0))
            }
            Form::OneSession => {
                self.prefix.client_sequence.set(prefix.client_sequence.get().wrapping_add(1));
                Some((prefix, self.rest.next()?))
            }
            Form::Mixed => CommandPrefix::read_from_prefix(self.rest.next()?).ok(),
        }
    }
}
