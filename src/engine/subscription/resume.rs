//! Decides whether a subscriber has read this node's history, and where the two diverge.
//!
//! A fingerprint is checked against the replicated lineage, so the answer does not depend on which
//! messages the node stores. They are needed only to turn the last shared entry into a number.
//! Without a fingerprint, the subscriber's generation or session name decides.
//!
//! # Invariants
//!
//! * A resume is accepted only if all earlier messages are those of this history.
//! * The number in a cut is certainly shared. It is lower than necessary where the node cannot tell.
//!   A node that is still restoring the deciding messages reports no cut.
//! * A subscriber that retention has overtaken is too old, unless it has certainly diverged.
//! * Only a current node reports a cut, and never because it lags.
//! * A node that is not current serves nobody who may know of a later history.
//! * No node serves or cuts a subscriber that states a generation which supersedes the node's.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use super::history::{Claim, History, NOT_STARTED, NoStart, Start, tag_digits};
use super::notice::{Reason, Refusal};
use super::sessions;
use super::soup::SESSION_BYTES;
use quorate_base::frame::lineage::{Fingerprint, Lineage, Stamp, TERMS_KEPT, derived_tag};
use quorate_base::frame::output::StreamName;
use quorate_base::generations;
use quorate_base::types::{Generation, Sequence};

/// Finds the first stored message from a number on, and returns its number and stamp.
pub(crate) type Stamps<'a> = &'a mut dyn FnMut(u64) -> io::Result<Option<(u64, Stamp)>>;

/// How sure a node is that its history is the cluster's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Certainty {
    Stale,
    Current,
    /// Current, and it has had the time to apply the start of any generation that the login names.
    Settled,
}

/// What a node knows of one stream.
#[derive(Clone, Debug)]
pub struct View {
    pub history: History,
    pub(crate) lineage: Arc<Lineage>,
    /// An entry that the lineage covers, and that is not before any message of `history`.
    pub(crate) applied: Sequence,
    /// The node lacks messages that it may still get from its log or its peers.
    pub(crate) is_restoring: bool,
}

/// How the messages that a subscriber has read compare with the node's.
enum Comparison {
    /// One history is a prefix of the other.
    Same,
    /// The histories are equal up to this number, and may differ after it.
    SharedTo(u64),
    /// As `SharedTo`, but all that is known of the subscriber is that it read this earlier generation.
    Ended(Generation, u64),
    /// The subscriber's history is either another one, or ahead of the node.
    Unknown,
}

impl View {
    /// The stream's current session name.
    pub(crate) fn session(&self) -> [u8; SESSION_BYTES] {
        sessions::name(self.history.stream, self.history.generation, &self.lineage)
    }

    /// Returns the number of the first message to send, and a fingerprint that covers the earlier ones.
    pub(crate) fn resume(
        &self,
        start: Start,
        claim: Claim,
        fingerprint: Fingerprint,
        standing: Certainty,
        stamps: Stamps<'_>,
    ) -> Result<(u64, Fingerprint), NoStart> {
        let generation = self.history.generation;
        if standing == Certainty::Stale
            && generation != NOT_STARTED
            && self.may_be_superseded(claim, fingerprint)
        {
            return Err(NoStart::NotYet(Refusal::unavailable(format!(
                "the node is not current, and its generation {generation} may not have the \
                 requested history"
            ))));
        }
        if let Claim::Generation(claimed) = claim
            && self.is_superseded_by(claimed, fingerprint.stamp)
        {
            return Err(NoStart::NotYet(Refusal::unavailable(format!(
                "the node is still in generation {generation}, which is older than the \
                 subscriber's generation {claimed}"
            ))));
        }
        if let Start::At(wanted @ 2..) = start
            && generation != NOT_STARTED
        {
            let compared = self.compare(claim, fingerprint, standing, stamps).map_err(|error| {
                Refusal::unavailable(format!("the node cannot read its output: {error}"))
            })?;
            match compared {
                Comparison::Same if fingerprint.term != 0 => {
                    return Ok((self.history.resolve(start, Claim::Current)?, fingerprint));
                }
                Comparison::Same => {}
                Comparison::SharedTo(last) | Comparison::Ended(_, last) if wanted - 1 <= last => {}
                Comparison::Ended(ended, _) if self.has_overtaken(ended, wanted) => {
                    return Err(Refusal::too_old(self.history.oldest).into());
                }
                Comparison::SharedTo(last) | Comparison::Ended(_, last)
                    if standing != Certainty::Stale =>
                {
                    return Err(self.cut(last, claim).into());
                }
                Comparison::SharedTo(_) | Comparison::Ended(..) | Comparison::Unknown => {
                    return Err(NoStart::NotYet(Refusal::unavailable(format!(
                        "the node may lag, and cannot tell yet whether message {} is of its \
                         history; it is in generation {generation}",
                        wanted - 1
                    ))));
                }
            }
        }
        let next = self.history.resolve(start, Claim::Current)?;
        Ok((next, self.fingerprint_of(next - 1, stamps)))
    }

    /// Whether retention has deleted message `wanted`, and a reader of `generation` may have read only
    /// messages of this history before it. The deleted messages would have shown that.
    fn has_overtaken(&self, generation: Generation, wanted: u64) -> bool {
        let survived = self.history.last_valid(Claim::Generation(generation)).unwrap_or(0);
        wanted < self.history.oldest && wanted - 1 <= survived
    }

    /// The last message that a request in the session of `generation` may ask for. It covers the
    /// deleted messages of that generation, so that a request for one of them is too old.
    pub fn last_requestable(&self, generation: Generation, stamps: Stamps<'_>) -> io::Result<u64> {
        let survived = self.history.last_valid(Claim::Generation(generation)).unwrap_or(0);
        let deleted = survived.min(self.history.oldest.saturating_sub(1));
        Ok(self.last_in(generation, stamps)?.max(deleted))
    }

    /// Whether `claimed`, whose last message read has the stamp `read`, supersedes this history.
    ///
    /// A restored cluster cannot know the generations after its backup, and may have a lower one. It
    /// began after their messages, which a superseded history did not. The streams also start a
    /// generation after a power loss, with the same counter and an arbitrary second part.
    fn is_superseded_by(&self, claimed: Generation, read: Stamp) -> bool {
        let terms = self.lineage.terms();
        let own = terms.last().map_or(self.history.generation, |term| term.generation);
        let began = terms.iter().find(|term| term.generation == own).map(|term| term.time);
        let began_later = began.is_none_or(|began| began > read.time);
        // A restore by 0.1.2 can keep the counter, but its terms then begin in the backup's generation.
        let may_be_restored = own.counter > 1 || terms.iter().any(|term| term.generation != own);
        claimed.outranks(own)
            && (claimed.counter > own.counter || generations::may_be_chosen_by(read.time, claimed))
            && own != NOT_STARTED
            && self.generation_of(Claim::Generation(claimed)).is_none()
            && !(may_be_restored && began_later)
    }

    /// Whether the subscriber may mean a history that has discarded messages of this one.
    fn may_be_superseded(&self, claim: Claim, fingerprint: Fingerprint) -> bool {
        self.is_foreign(fingerprint)
            || match claim {
                Claim::Unstated => false,
                Claim::Current => true,
                Claim::Generation(_) | Claim::Tag(_) => self.generation_of(claim).is_none(),
            }
    }

    /// Whether the lineage lacks the term, and has not merely forgotten it.
    fn is_foreign(&self, Fingerprint { term, stamp }: Fingerprint) -> bool {
        let terms = self.lineage.terms();
        let is_forgotten = terms.len() == TERMS_KEPT && stamp.sequence < terms[0].first;
        term != 0 && !is_forgotten && terms.iter().all(|known| known.id != term)
    }

    fn cut(&self, last: u64, claim: Claim) -> Refusal {
        let session = self.session();
        let session = String::from_utf8_lossy(&session);
        let advice = match claim {
            Claim::Unstated => ", so a later resume must state its position or session",
            _ => "",
        };
        let text = format!(
            "the numbers after {last} may have been reused{advice}; the current session is {session}"
        );
        Refusal::new(Reason::Cut { last, generation: self.history.generation }, text)
    }

    fn compare(
        &self,
        claim: Claim,
        Fingerprint { term, stamp }: Fingerprint,
        standing: Certainty,
        stamps: Stamps<'_>,
    ) -> io::Result<Comparison> {
        let terms = self.lineage.terms();
        if let Some(at) = terms.iter().rposition(|known| known.id == term) {
            return Ok(match terms.get(at + 1).filter(|next| next.first <= stamp.sequence) {
                None => Comparison::Same,
                Some(next) => {
                    let end = Sequence(next.first.0.saturating_sub(1));
                    Comparison::SharedTo(self.last_at(end, stamps)?)
                }
            });
        }
        let is_foreign = self.is_foreign(Fingerprint { term, stamp });
        // A log that is a prefix of the subscriber's has neither that entry nor a later time.
        let has_passed = self.applied >= stamp.sequence
            || terms.last().is_some_and(|newest| newest.time > stamp.time);
        let Some(generation) = self.generation_of(claim) else {
            let may_be_ahead = match claim {
                Claim::Generation(claimed) => claimed.counter >= self.history.generation.counter,
                _ => claim != Claim::Unstated,
            };
            let is_sure =
                !may_be_ahead || is_foreign && has_passed || standing == Certainty::Settled;
            return Ok(if is_sure { Comparison::SharedTo(0) } else { Comparison::Unknown });
        };
        let is_current = generation == self.history.generation;
        let fork = self.lineage.end_of(generation);
        let precedes_fork = stamp.is_known() && fork.is_some_and(|at| stamp.sequence <= at.shared);
        Ok(match (is_current || precedes_fork, is_foreign) {
            (false, true) => Comparison::SharedTo(self.last_in(generation, stamps)?),
            (false, false) => Comparison::Ended(generation, self.last_in(generation, stamps)?),
            (true, false) => Comparison::Same,
            // Files were rolled back unnoticed, so the generation proves nothing.
            (true, true) if has_passed => Comparison::SharedTo(0),
            (true, true) => Comparison::Unknown,
        })
    }

    /// The generation of this history that a claim stands for.
    pub fn generation_of(&self, claim: Claim) -> Option<Generation> {
        let History { generation: current, cuts, .. } = &self.history;
        let mut known = cuts.iter().map(|&(generation, _)| generation).chain([*current]);
        let start = |generation| self.lineage.start_of(generation);
        match claim {
            // The first cut is unknown if it was forgotten, or came before streams started.
            Claim::Unstated => known.next().filter(|&oldest| {
                oldest.counter <= 1 && start(oldest).is_none_or(|fork| fork.ended == NOT_STARTED)
            }),
            Claim::Current => Some(*current),
            Claim::Generation(claimed) => known.find(|&generation| generation == claimed),
            Claim::Tag(claimed) => known.rfind(|&generation| {
                let tag = start(generation).map_or(derived_tag(generation), |fork| fork.tag);
                tag_digits(tag) == claimed
            }),
        }
    }

    /// The last number that certainly has the same message here and wherever `generation` was read.
    pub fn last_in(&self, generation: Generation, stamps: Stamps<'_>) -> io::Result<u64> {
        let last = self.history.last_valid(Claim::Generation(generation)).unwrap_or(0);
        match self.lineage.end_of(generation) {
            Some(fork) if fork.shared < fork.last_entry => self.last_at(fork.shared, stamps),
            _ => Ok(last),
        }
    }

    /// The last message that is known to come from `entry` or an earlier one.
    fn last_at(&self, entry: Sequence, stamps: Stamps<'_>) -> io::Result<u64> {
        if self.history.stream == StreamName::LOG {
            return Ok(entry.0);
        }
        let (mut low, mut high) = (0, self.history.next - 1);
        for &(generation, last) in &self.history.cuts {
            let Some(fork) = self.lineage.end_of(generation) else { continue };
            if fork.last_entry <= entry {
                low = last;
            }
            if fork.last_entry >= entry {
                high = high.min(last);
            }
        }
        // Messages without a stamp precede the lineage.
        let unstamped = self.lineage.terms().first().map_or(self.applied, |oldest| oldest.first);
        let latest = |stamp: Stamp| if stamp.is_known() { stamp.sequence } else { unstamped };
        let possible = high;
        while low < high {
            let middle = low.midpoint(high) + 1;
            match stamps(middle)? {
                Some((number, stamp)) if latest(stamp) <= entry => low = number,
                _ => high = middle - 1,
            }
        }
        if self.is_restoring
            && low < possible
            && stamps(low + 1)?.is_none_or(|(stored, _)| stored > low + 1)
        {
            return Err(io::Error::other(
                "it is restoring missing messages, which show where a forced recovery ended the stream",
            ));
        }
        Ok(low)
    }

    /// The fingerprint of a message's entry or, if the node lacks that, of a later one.
    fn fingerprint_of(&self, number: u64, stamps: Stamps<'_>) -> Fingerprint {
        let entry = |sequence| Stamp { sequence, ..Stamp::default() };
        let stamp = if number == 0 || self.history.stream == StreamName::LOG {
            entry(Sequence(number))
        } else {
            stamps(number).ok().flatten().map_or(entry(self.applied), |(_, stamp)| stamp)
        };
        self.lineage.fingerprint(stamp)
    }
}
