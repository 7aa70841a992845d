//! Holds the calls of a history that may have lost entries, from feature level 7.
//!
//! The lost entries may have made calls that this history will make again under other keys: a timer
//! fires once more, or a client resends a command. Only an operator can find that out. So every
//! unfinished event is held, and so is every new one until the operator ends the hold. An event
//! whose key the service has chosen has that key in any history, and is never held.
//!
//! In a snapshot: `holding u64`, and for each event `standing u64`, with 16 bytes of key after a 2.

use std::io::{self, Read, Write};

use super::{ALL, Outbox};
use crate::service::hash::Fingerprint;
use crate::service::image::{ImageError, read_words, require, write_words};
use quorate_base::frame::held_calls::Decision;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    Free,
    Held,
    /// The service's own key, little-endian.
    Keyed([u8; 16]),
}

impl Standing {
    fn read(reader: &mut dyn Read, is_holding: bool) -> io::Result<Self> {
        match read_words(reader)? {
            [0] => Ok(Self::Free),
            [1] if is_holding => Ok(Self::Held),
            [2] => {
                let mut key = [0; 16];
                reader.read_exact(&mut key)?;
                Ok(Self::Keyed(key))
            }
            [found] => Err(ImageError::Field { name: "standing of an event", found }.into()),
        }
    }
}

impl Outbox {
    pub(crate) fn start_hold(&mut self) {
        self.is_holding = true;
        self.slots.retain(&ALL, |slot| {
            if slot.standing == Standing::Free {
                slot.standing = Standing::Held;
                self.held += 1;
            }
            true
        });
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.is_holding
    }

    #[doc(hidden)]
    #[must_use]
    pub fn held(&self) -> u64 {
        self.held
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_held(&self, number: u64) -> bool {
        self.held > 0 && self.slots.get(number).is_some_and(|slot| slot.standing == Standing::Held)
    }

    /// How many events `decision` would release or drop.
    #[doc(hidden)]
    #[must_use]
    pub fn held_under(&self, decision: Decision) -> u64 {
        let (first, last) = decision.numbers().into_inner();
        if first <= 1 && last >= self.last {
            return self.held;
        }
        let covered = self.slots.starting_at(first).take_while(|slot| slot.number <= last);
        covered.filter(|slot| slot.standing == Standing::Held).count() as u64
    }

    pub(crate) fn decide(&mut self, decision: Decision) {
        self.is_holding &= decision != Decision::EndHold;
        let drops = matches!(decision, Decision::Drop { .. });
        self.slots.retain(&decision.numbers(), |slot| {
            if slot.standing != Standing::Held {
                return true;
            }
            slot.standing = Standing::Free;
            self.held -= 1;
            self.hash = Fingerprint::new(self.hash).pair(slot.number, drops.into()).finish();
            if drops {
                self.senders.remove(slot.sender);
            }
            !drops
        });
    }

    pub(super) fn snapshot_hold(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.is_holding.into()])?;
        self.slots.starting_at(0).try_for_each(|slot| match slot.standing {
            Standing::Free => write_words(writer, &[0]),
            Standing::Held => write_words(writer, &[1]),
            Standing::Keyed(key) => write_words(writer, &[2]).and_then(|()| writer.write_all(&key)),
        })
    }

    pub(super) fn restore_hold(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [is_holding] = read_words(reader)?;
        require(is_holding <= 1, "hold on calls", is_holding)?;
        self.is_holding = is_holding == 1;
        let mut result = Ok(());
        self.slots.retain(&ALL, |slot| {
            if result.is_ok() {
                result = Standing::read(reader, self.is_holding).map(|it| slot.standing = it);
                self.held += u64::from(slot.standing == Standing::Held);
            }
            true
        });
        result
    }
}
