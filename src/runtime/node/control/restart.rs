//! A node that starts again by itself: with a snapshot of another node, because the log that it needs has left them all; or as
//! another one, in a generation that a person has opened.

use std::sync::atomic::Ordering;

use crate::control::event::Event;
use crate::control::lane::LaneInput;
use crate::journal::incoming::adopt;
use crate::journal::loss::count_log;
use crate::journal::parting::Parting;
use crate::link::{CoreEvent, CoreToControl};
use crate::runtime::environment::Storage;
use crate::runtime::node::control::{ControlThread, Ended};
use crate::types::{Nanos, Position};

/// What the control thread needs for it.
pub(crate) struct Renewal<D> {
    disk: D,
    segment_bytes: u64,
    /// Position of the snapshot, all of which is here.
    pub(crate) asked: Option<Position>,
    /// The node has left its generation.
    pub(crate) leaves: bool,
    /// It goes on alone, as two have agreed.
    pub(crate) alone: bool,
    /// A [`Parting`] is noted.
    parted: bool,
}

impl<D> Renewal<D> {
    /// Nothing is asked for.
    pub(crate) fn new(disk: D, segment_bytes: u64) -> Self {
        Self { disk, segment_bytes, asked: None, leaves: false, alone: false, parted: false }
    }
}

impl<E: Storage> ControlThread<E> {
    /// This node gives nothing up for its leader's log: where the two part is noted for whoever decides that it should.
    pub(crate) fn note_parting(&mut self, fact: &CoreToControl) {
        let Renewal { disk, parted, .. } = &mut self.renewal;
        let noted = match *fact {
            CoreToControl::Event(CoreEvent::KeepsLog { position, sequence, bound }) => {
                *parted = true;
                Parting { sequence, position, bound }.note(disk)
            }
            // It follows after all.
            CoreToControl::Entered { .. } if core::mem::take(parted) => Parting::forget(disk),
            _ => Ok(()),
        };
        if let Err(error) = noted {
            let text = format!("where the logs part was not noted: {error}");
            self.events.line(1192, &text);
        }
    }

    /// Stops to start again, if there is a reason.
    pub(crate) fn renew(&mut self, now: Nanos) -> Option<Ended> {
        if self.renewal.alone {
            let ended = self.stop_core(now);
            return Some(if ended == Ended::Orderly { Ended::Alone } else { ended });
        }
        if self.renewal.leaves {
            let ended = self.stop_core(now);
            return Some(if ended == Ended::Orderly { Ended::Renewed } else { ended });
        }
        self.renew_log(now)
    }

    /// Stops for a snapshot that goes further than all that this node has. None: there is none, or the node goes on.
    ///
    /// It is stopped first, and what it said is on its disk, before the snapshot is decided upon: from then on its log does not
    /// grow, so that nothing it acknowledges is replaced.
    fn renew_log(&mut self, now: Nanos) -> Option<Ended> {
        let position = self.renewal.asked.take()?;
        let words = self.shared.words();
        let reaches = [&words.commit, &words.verified].map(|word| word.load(Ordering::Acquire));
        if reaches.into_iter().any(|end| end >= position.0) {
            self.lane.machine.handle(now, LaneInput::NotInstalled);
            return None;
        }
        let ended = self.stop_core(now);
        if ended != Ended::Orderly {
            return Some(ended);
        }
        let end = self.shared.words().verified.load(Ordering::Acquire);
        if end < position.0 {
            match adopt(&self.renewal.disk, self.renewal.segment_bytes, position) {
                Ok(()) => {
                    let text = format!(
                        "the snapshot at {position} takes the place of this log, which ends at {end}"
                    );
                    self.events.line(1154, &text);
                    self.tell_replaced(Position(end));
                }
                Err(error) => {
                    let text = format!("the snapshot at {position} was not put in place: {error}");
                    self.events.line(1155, &text);
                }
            }
        }
        Some(Ended::Renewed)
    }

    /// Says what of the log that a snapshot replaces was not known as committed.
    fn tell_replaced(&mut self, end: Position) {
        let known = Position(self.shared.words().commit.load(Ordering::Acquire));
        let Renewal { disk, segment_bytes, .. } = &self.renewal;
        match count_log(disk, *segment_bytes, known, end) {
            Ok(loss) if loss.entries == 0 => {}
            Ok(loss) => self.events.event(&Event::Replaced { loss }),
            Err(error) => {
                let text = format!("what stood from {known} to {end} was not counted: {error}");
                self.events.line(1123, &text);
            }
        }
    }
}
