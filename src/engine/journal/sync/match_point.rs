//! Continues the search for the point where two logs diverge (Raft §5.3) in the segment files.
//!
//! The core knows only the checksums in the hot tier and the most recent term starts. For anything
//! older, each segment header gives the leadership of the frame before it. A binary search over the
//! headers finds the segment in which a leadership ends, and that segment is then scanned.

use crate::segment::files::{LogFiles, Presence, gone_below};
use crate::segment::reader::{ChainEnd, follow_chain};
use crate::storage::{Disk, parse_segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::link::MatchReply;
use quorate_base::types::{GroupId, Leadership, Position};

/// The newest leadership at or below the requested one, and the position where its frames end.
type End = (Leadership, Position);

impl<D: Disk> LogFiles<'_, D> {
    /// Completes this node's reply to a divergence query with data from the segment files. Data that
    /// cannot be read counts as unknown.
    #[must_use]
    pub fn filed(&self, group: GroupId, reply: MatchReply) -> MatchReply {
        match reply {
            MatchReply::Filed(position) => self.agreed(group, position),
            MatchReply::Older { next: Some(next), below, .. }
                if matches!(
                    self.latest_at_or_below(group, next, below),
                    Ok(Some((found, _))) if found == next
                ) =>
            {
                MatchReply::AskBelow(next)
            }
            MatchReply::Older { leadership, end, below, .. } => {
                match self.latest_at_or_below(group, leadership, below) {
                    Ok(Some((found, ends))) if found == leadership => {
                        self.agreed(group, ends.min(end))
                    }
                    Ok(Some((found, _))) => MatchReply::AskBelow(found),
                    Ok(None) => MatchReply::Unknown,
                    Err(first) => MatchReply::Gone(first),
                }
            }
            known => known,
        }
    }

    /// Completes a peer's reply with data from this node's segment files, which end at `durable`. The
    /// core needs it for positions below `hot_base` and for leaderships evicted from its term table.
    #[must_use]
    pub fn own(
        &self,
        group: GroupId,
        (hot_base, durable): (Position, Position),
        reply: MatchReply,
    ) -> MatchReply {
        let at = |position| self.predecessor_at(group, position).ok().flatten();
        let is_inside_frame = |position| {
            position < durable && matches!(self.look_at(group, position), Ok(Presence::Nothing))
        };
        let known = match reply {
            // A restore can end a term inside a frame of this log, which cannot be truncated there.
            MatchReply::Agreed { position, .. } if is_inside_frame(position) => {
                Some(MatchReply::BelowOwn)
            }
            MatchReply::Agreed { position, chain } if position < hot_base => {
                let has_left = matches!(gone_below(self.disk, position), Ok(Some(_)));
                let filed = at(position).map(|own| MatchReply::AgreedFiled { own, chain });
                filed.or(has_left.then_some(MatchReply::BelowOwn))
            }
            MatchReply::AskBelow(limit) => match self.latest_at_or_below(group, limit, durable) {
                Ok(found) => found.and_then(|(last, end)| {
                    at(end).map(|own| MatchReply::AskFiled { limit, last, own })
                }),
                Err(first) => (first <= hot_base).then_some(MatchReply::BelowOwn),
            },
            _ => None,
        };
        known.unwrap_or(reply)
    }

    fn agreed(&self, group: GroupId, position: Position) -> MatchReply {
        match self.chain_at(group, position) {
            Ok(Some(chain)) => MatchReply::Agreed { position, chain },
            Ok(None) => MatchReply::Unknown,
            Err(first) => MatchReply::Gone(first),
        }
    }

    /// The newest leadership at or below `leadership` that has frames below `below`, and where they
    /// end. A newer leadership starts at `below`. Returns `None` if the files cannot answer.
    ///
    /// # Errors
    /// The start of the log, if retention has deleted that leadership's frames.
    fn latest_at_or_below(
        &self,
        group: GroupId,
        leadership: Leadership,
        below: Position,
    ) -> Result<Option<End>, Position> {
        let names = self.disk.list().unwrap_or_default();
        let mut bases: Vec<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
        bases.sort_unstable();
        let Some(&first) = bases.first() else { return Ok(None) };
        if first >= below && first > Position(0) {
            return Err(first); // retention has deleted everything that old
        }
        bases.truncate(bases.partition_point(|&base| base < below));
        // Leaderships increase along the log. Find the last segment whose predecessor is old enough.
        let (mut old, mut new) = (None, bases.len());
        let mut next = 0;
        while next < new {
            let Some(before) = self.before(group, bases[next]) else { return Ok(None) };
            if before.0 <= leadership {
                old = Some((next, before));
            } else {
                new = next;
            }
            let done = old.as_ref().map_or(0, |(index, _)| index + 1);
            next = done + (new - done) / 2;
        }
        let Some((_, (before, at))) = old else { return Err(first) };
        Ok(self.end_of(leadership, below, before, at))
    }

    /// The leadership and identity of the frame before the segment at `base`.
    fn before(&self, group: GroupId, base: Position) -> Option<(Leadership, Predecessor)> {
        if base == Position(0) {
            return Some((Leadership::default(), Predecessor::genesis(group)));
        }
        let header = self.header(group, base).ok().flatten()?;
        let term = header.before.term;
        Some((Leadership { generation: header.generation, term }, header.before))
    }

    /// Finishes [`LogFiles::latest_at_or_below`] by scanning from `at`, a frame of leadership `before`.
    /// The leadership ends in the segment that follows `at`, or in the padding at its end.
    fn end_of(
        &self,
        leadership: Leadership,
        below: Position,
        before: Leadership,
        at: Predecessor,
    ) -> Option<End> {
        let limit = below.min(at.position.plus(2 * self.segment_bytes));
        let ChainEnd { tail, terms, .. } =
            follow_chain(self, self.segment_bytes, at, before.generation, limit);
        let newer = terms.iter().find(|start| start.leadership > leadership);
        let older = terms.iter().rev().find(|start| start.leadership <= leadership);
        let found = older.map_or(before, |start| start.leadership);
        let whole = (tail.position == below).then_some(below);
        Some((found, newer.map(|start| start.base).or(whole)?))
    }
}

#[cfg(test)]
mod tests;
