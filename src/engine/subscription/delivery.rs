//! Decides which messages an accepted subscriber gets, and when it must leave.
//!
//! `applied` is always the last entry that the node applied before the caller polled the output.

use super::all_streams::AllStreams;
use super::currency::{Currency, Stale};
use super::notice::{Reason, Refusal};
use super::server::{Connection, Phase};
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::output::StreamName;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Generation, Nanos, Sequence};
use quorate_journal::output::{Cursor, OutputReader, ReadError};

/// A subscriber's buffer holds at most this much and one more message or entry. It is refilled only
/// when the socket has taken all of it.
const BATCH_BYTES: usize = 64 * 1024;

/// Reads the committed log for one subscriber.
pub trait LogFeed: Send {
    /// The sequence number of the oldest entry.
    fn oldest(&self) -> u64;
    fn seek(&mut self, first: u64);
    fn has_more(&self, applied: u64) -> bool;
    /// Passes entries to `push` until they have `budget` bytes. Returns their number.
    fn read(
        &mut self,
        applied: u64,
        budget: usize,
        push: &mut dyn FnMut(Stamp, &[u8]),
    ) -> Result<usize, Refusal>;
}

/// The server's copy of the identities, and how far it trails the core's.
pub trait Rights {
    type User;

    /// Whether the user may read the stream. For [`StreamName::ALL`], whether its login is valid.
    fn may_read(&self, user: &Self::User, stream: StreamName) -> bool;
    /// The last change against which all subscribers were checked.
    fn checked(&self) -> Sequence;
    /// The last change that the core has applied. It rises before any later message is readable.
    fn last_applied(&self) -> Sequence;
}

pub(super) enum Source {
    Stream(Cursor),
    All(Box<AllStreams>),
    Log(Box<dyn LogFeed>),
}

pub struct Subscription<U> {
    pub user: U,
    pub stream: StreamName,
    /// Whether a log entry can end its right to read.
    pub(super) is_revocable: bool,
    /// The generation in the session's name.
    pub(super) generation: Generation,
    pub(super) source: Source,
    /// Set if the node was not current at the login, which then covers only the stored messages.
    pub(super) stale: Option<Stale>,
    pub(super) mutants: Mutants,
}

/// Checks a connection's deadlines. Sends its subscriber away if this node may serve it no further.
pub fn tick<U>(
    connection: &mut Connection,
    subscription: Option<&Subscription<U>>,
    node: (&OutputReader, u64),
    currency: &Currency,
    now: Nanos,
) {
    if let Some(subscription) = subscription.filter(|it| it.stale.or(currency.stale()).is_some()) {
        if subscription.mutants.has(Mutant::ServeStale) {
            return connection.tick(now, true);
        }
        // A refusal has a short deadline, so it must not queue behind messages.
        let at_end = connection.pending().is_empty() && !subscription.has_more(node);
        let stale = currency.dismissal(at_end, now).or(subscription.stale.filter(|_| at_end));
        if let Some(stale) = stale {
            connection.refuse(Refusal::unavailable(stale.to_string()), now);
        }
    }
    connection.tick(now, currency.stale().is_none());
}

fn is_unchecked(rights: &impl Rights) -> bool {
    rights.checked() < rights.last_applied()
}

fn has_room(connection: &Connection) -> bool {
    connection.phase() == Phase::Streaming && connection.pending().is_empty()
}

impl<U> Subscription<U> {
    fn has_more(&self, (output, applied): (&OutputReader, u64)) -> bool {
        match &self.source {
            Source::Stream(cursor) => cursor.next_number() < output.next(self.stream),
            Source::All(all) => all.next_number() < output.next(self.stream),
            Source::Log(log) => log.has_more(applied),
        }
    }

    /// The number of the first message that is not sent yet; unknown for the log.
    pub fn next_number(&self) -> Option<u64> {
        match &self.source {
            Source::Stream(cursor) => Some(cursor.next_number()),
            Source::All(all) => Some(all.resumes_at()),
            Source::Log(_) => None,
        }
    }

    /// The number of messages that are not sent yet; unknown for the log.
    pub fn unsent(&self, output: &OutputReader) -> Option<u64> {
        Some(output.next(self.stream).saturating_sub(self.next_number()?))
    }

    /// Whether messages are held back until a change of the identities has been checked.
    pub fn awaits_rights(&self, rights: &impl Rights) -> bool {
        self.is_revocable && is_unchecked(rights)
    }

    pub fn can_fill(&self, connection: &Connection, node: (&OutputReader, u64)) -> bool {
        has_room(connection) && self.has_more(node)
    }

    /// Queues the next batch of messages, and returns their number.
    pub fn fill(
        &mut self,
        connection: &mut Connection,
        (output, applied): (&mut OutputReader, u64),
        rights: &impl Rights<User = U>,
        now: Nanos,
    ) -> usize {
        let owes_progress = matches!(&self.source, Source::All(all) if all.owes_progress(now));
        let has_work = has_room(connection) && (owes_progress || self.has_more((output, applied)));
        if !has_work || self.awaits_rights(rights) {
            return 0;
        }
        let (lineage, _) = output.lineage();
        let mut push =
            |stamp, message: &[u8]| connection.push_with(lineage.fingerprint(stamp), message);
        // Unlike the log, a stream has no bound that was fixed before the first check.
        let is_outdated = |output: &OutputReader| {
            output.lineage().0.term_id() != lineage.term_id()
                || self.is_revocable && is_unchecked(rights)
        };
        let read = match &mut self.source {
            Source::Stream(cursor) => {
                let before = cursor.clone();
                let read = output
                    .read_stamped(cursor, BATCH_BYTES, |_, stamp, message| push(stamp, message));
                if is_outdated(output) {
                    *cursor = before;
                    connection.discard();
                    return 0;
                }
                read.map_err(|error| explain_hole(refusal(error), output, self.stream))
            }
            Source::All(all) => {
                let before = all.resumes_at();
                let may_read = |stream| rights.may_read(&self.user, stream);
                let source = (&mut *output, &*lineage, BATCH_BYTES);
                let read = all.read(connection, source, (rights.checked(), may_read), now);
                // An invalid login may read nothing, and its position must not pass its own messages.
                if is_outdated(output) || !may_read(StreamName::ALL) {
                    all.rewind(before);
                    connection.discard();
                    return 0;
                }
                read.map_err(|error| explain_hole(refusal(error), output, self.stream))
            }
            Source::Log(log) => log.read(applied, BATCH_BYTES, &mut push),
        };
        // Checked after reading, because the generation changes before its first message appears.
        if output.generation() != self.generation {
            connection.discard();
            connection
                .refuse(Refusal::unavailable("a new generation has begun; log in again"), now);
            return 0;
        }
        read.unwrap_or_else(|refusal| {
            connection.refuse(refusal, now);
            0
        })
    }
}

/// Rewords the refusal of a missing message if the node may yet restore it.
pub(super) fn explain_hole(
    refusal: Refusal,
    output: &mut OutputReader,
    stream: StreamName,
) -> Refusal {
    let Reason::TooOld { oldest } = refusal.reason else { return refusal };
    let is_restoring = output.is_restoring_before(stream, oldest).unwrap_or(false);
    if is_restoring { Refusal::restoring(oldest) } else { refusal }
}

pub(super) fn refusal(error: ReadError) -> Refusal {
    match error {
        ReadError::TooOld { oldest } => Refusal::too_old(oldest),
        ReadError::Io(error) => {
            Refusal::unavailable(format!("the node cannot read its output: {error}"))
        }
    }
}
