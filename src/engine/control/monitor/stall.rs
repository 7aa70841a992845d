//! Speaks for a core that is stalled in the service's code, so that one slow request stalls the
//! cluster only once.
//!
//! * A leader applies a command before its followers learn that it is committed. Each new leader
//!   would then stall on it in turn. The leader's control thread therefore sends the commit position.
//!   All nodes apply the command at the same time, and none can vote before it has finished.
//! * A client sends its query to the next node when the first one is silent. The stalled node's
//!   control thread therefore names the query, and the others reject it.
//!
//! Neither keeps a stalled leader in office, and a lost notice costs only time.

use zerocopy::{FromBytes, FromZeros};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::link::{ControlToCore, QueryId};
use quorate_base::types::{Generation, GroupId, Leadership, Nanos, NodeId, Position, Term};

const KIND_STALL: u8 = 32;
const FLAG_QUERY: u16 = 4;
const FLAG_LOCAL: u16 = 8;

/// The shortest time between two notices.
const REPEAT_NS: u64 = 5 * Nanos::MILLISECOND;
/// A reader waits half a second for a silent node, so a shorter local read is not sent elsewhere.
const LOCAL_READ_NS: u64 = 400 * Nanos::MILLISECOND;
/// How often the core hears again of a query that is still running.
const RENEW_NS: u64 = Nanos::SECOND;

/// What the driver sees of the core.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CoreSample {
    /// The time since it began a duty cycle.
    pub cycle_ns: u64,
    /// The query that it is running, and for how long.
    pub query: Option<(QueryId, u64)>,
}

/// What a node says about its stalled core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StallNotice {
    /// The sender leads this leadership, and has committed its log up to this position.
    committed: Option<(Leadership, Position)>,
    query: Option<QueryId>,
}

impl StallNotice {
    pub(crate) fn encode(&self, group: GroupId, from: NodeId) -> ControlDatagram {
        let mut wire = ControlDatagram::new_zeroed();
        (wire.magic, wire.version) = (CONTROL_MAGIC.into(), CONTROL_VERSION);
        (wire.group, wire.node, wire.kind) = (group.0.into(), from.0.into(), KIND_STALL);
        if let Some((leadership, commit)) = self.committed {
            wire.generation.set(leadership.generation.to_u64());
            wire.term.set(leadership.term.0);
            wire.first.set(commit.0);
        }
        if let Some(query) = self.query {
            wire.flags.set(FLAG_QUERY | if query.is_local { FLAG_LOCAL } else { 0 });
            wire.second.set(query.asker);
            wire.instance.set(query.number);
            wire.round.set(query.mark);
        }
        wire
    }

    /// The sender and its notice. `None` for other kinds, versions and groups.
    pub(crate) fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        let generation = Generation::from_u64(wire.generation.get());
        let leadership = Leadership { generation, term: Term(wire.term.get()) };
        let (commit, flags) = (Position(wire.first.get()), wire.flags.get());
        let query = QueryId {
            asker: wire.second.get(),
            number: wire.instance.get(),
            mark: wire.round.get(),
            is_local: flags & FLAG_LOCAL != 0,
        };
        let notice = Self {
            committed: (commit.0 > 0).then_some((leadership, commit)),
            query: (flags & FLAG_QUERY != 0).then_some(query),
        };
        (wire.kind == KIND_STALL && is_ours(bytes, group))
            .then_some((NodeId(wire.node.get()), notice))
    }
}

/// Sends and receives the notices.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    send_at: Nanos,
    /// What the core has heard already. It may be stalled too, and its mailbox is small.
    committed: Option<(Leadership, Position)>,
    queries: Vec<(NodeId, QueryId, Nanos)>,
}

impl Stalls {
    /// The notice to send to every member now. `unapplied` is a leader's commit position, if its core
    /// has not applied that far. A notice is due before the followers' timeout, with time to spare.
    pub(crate) fn notice(
        &mut self,
        now: Nanos,
        core: CoreSample,
        unapplied: Option<(Leadership, Position)>,
        leader_timeout_ns: u64,
    ) -> Option<StallNotice> {
        let is_long = |(query, ns): &(QueryId, u64)| {
            *ns >= if query.is_local { LOCAL_READ_NS } else { leader_timeout_ns / 3 * 2 }
        };
        let committed = unapplied.filter(|_| core.cycle_ns >= leader_timeout_ns / 3);
        let query = core.query.filter(is_long).map(|(query, _)| query);
        if now < self.send_at || (committed.is_none() && query.is_none()) {
            return None;
        }
        self.send_at = now.plus(REPEAT_NS);
        Some(StallNotice { committed, query })
    }

    /// What the core must hear of a member's notice. `led` is the leadership in which this node
    /// follows that member.
    pub(crate) fn receive(
        &mut self,
        now: Nanos,
        (from, led): (NodeId, Option<Leadership>),
        notice: StallNotice,
    ) -> impl Iterator<Item = ControlToCore> + use<> {
        let committed =
            notice.committed.filter(|it| Some(it.0) == led && Some(*it) > self.committed);
        self.committed = committed.or(self.committed);
        self.queries.retain(|(.., at)| now.since(*at) < RENEW_NS);
        let is_new = |query: &QueryId| self.queries.iter().all(|(_, known, _)| known != query);
        let query = notice.query.filter(is_new);
        if let Some(query) = query {
            self.queries.retain(|(node, ..)| *node != from);
            self.queries.push((from, query, now));
        }
        let committed = committed
            .map(|(leadership, commit)| ControlToCore::LeaderCommitted { leadership, commit });
        committed.into_iter().chain(query.map(ControlToCore::RejectQuery))
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;

    const MS: u64 = Nanos::MILLISECOND;
    const QUERY: QueryId = QueryId { asker: 3, number: 4, mark: 5, is_local: false };

    fn term(term: u32) -> Leadership {
        Leadership { term: Term(term), ..Leadership::default() }
    }

    fn notice(cycle_ms: u64, query: Option<QueryId>, commit: u64) -> Option<StallNotice> {
        let core =
            CoreSample { cycle_ns: cycle_ms * MS, query: query.map(|it| (it, cycle_ms * MS)) };
        let unapplied = (commit > 0).then_some((term(2), Position(commit)));
        Stalls::default().notice(Nanos(1), core, unapplied, 150 * MS)
    }

    #[test]
    fn only_a_long_stall_is_announced() {
        let local = Some(QueryId { is_local: true, ..QUERY });
        let quiet = [notice(49, None, 64), notice(900, None, 0), notice(99, Some(QUERY), 0)];
        assert_eq!((quiet, notice(399, local, 0)), ([None; 3], None));
        for sent in [notice(50, None, 64), notice(100, Some(QUERY), 0), notice(400, local, 64)] {
            let wire = sent.unwrap().encode(GroupId(7), NodeId(1));
            assert_eq!(
                StallNotice::decode(wire.as_bytes(), GroupId(7)),
                sent.map(|it| (NodeId(1), it))
            );
            assert_eq!(StallNotice::decode(wire.as_bytes(), GroupId(8)), None);
        }
    }

    #[test]
    fn core_hears_its_own_leader_once_and_a_running_query_each_second() {
        let (mut stalls, sent) = (Stalls::default(), notice(100, Some(QUERY), 64).unwrap());
        let mut receive =
            |ms, led| stalls.receive(Nanos(ms * MS), (NodeId(1), led), sent).collect::<Vec<_>>();
        let committed =
            ControlToCore::LeaderCommitted { leadership: term(2), commit: Position(64) };
        assert_eq!(receive(0, None), [ControlToCore::RejectQuery(QUERY)]);
        assert_eq!(receive(1, Some(term(3))), []);
        assert_eq!(receive(2, Some(term(2))), [committed]);
        assert_eq!(receive(999, Some(term(2))), []);
        assert_eq!(receive(1000, Some(term(2))), [ControlToCore::RejectQuery(QUERY)]);
    }
}
