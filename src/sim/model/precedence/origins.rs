//! The histories of the model, each with the log that its operator's commands have left.
//!
//! Nodes 0 to 2 are the first site, and vote by the configuration. Nodes 3 and 4 are the second.

use quorate_base::frame::lineage::Succession;
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::generations::{chosen, restored};
use quorate_base::types::{Generation, NodeId, Timestamp};
use quorate_control::forced_recovery::ancestry::Ancestry;
use quorate_control::forced_recovery::online::overwrite_list;
use quorate_control::forced_recovery::precedence::{Decisions, Record};
use quorate_control::forced_recovery::rules::alone;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    /// The bootstrapped cluster.
    First,
    /// The same after a switch to the second site.
    Switched,
    /// The same after it has removed node 4.
    Shrunk,
    /// Another bootstrap with the same files: a rebuilt site, or a test cluster.
    Emptied,
    /// A bootstrap from a backup of the first generation.
    Restored,
    /// Node 2 has gone on alone.
    Recovered,
    /// The same, and it has removed nodes 0 and 1.
    Replaced,
    /// Node 2 has gone on alone with the force flag, or from a backup.
    Overwrite,
    /// Node 3 has taken over.
    TakeOver,
    /// Node 4 has taken over, and knows of no other take-over or removal.
    SecondRecovery,
    /// One host of a rehearsed take-over, which lacks a quorum.
    ForgottenHost,
    /// A take-over in a test cluster with the same files.
    StaleTakeOver,
}

#[derive(Clone, Debug)]
pub(super) struct History {
    pub(super) origin: Origin,
    pub(super) generation: Generation,
    pub(super) leader: NodeId,
    ancestry: Ancestry,
    list: MemberList,
}

fn configured() -> MemberList {
    let [first, second] = ["first", "second"].map(|name| SiteName::new(name).unwrap());
    let mut sites = Sites::new(first);
    let members = (0..5).map(|node| {
        let (site, role) =
            if node < 3 { (first, MemberRole::Voter) } else { (second, MemberRole::Observer) };
        sites = sites.with_member(NodeId(node), site, true).unwrap();
        ListedMember::new(NodeId(node), role, 1, "")
    });
    MemberList::of(members).unwrap().with_sites(Some(sites))
}

impl Origin {
    /// Each real history, and those that can meet it.
    pub(super) const PAIRS: [(Self, &[Self]); 6] = [
        (
            Self::First,
            &[
                Self::Emptied,
                Self::Restored,
                Self::Recovered,
                Self::Overwrite,
                Self::TakeOver,
                Self::ForgottenHost,
                Self::StaleTakeOver,
            ],
        ),
        (Self::Switched, &[Self::Emptied, Self::Restored]),
        (Self::Shrunk, &[Self::SecondRecovery]),
        (Self::Recovered, &[Self::First, Self::SecondRecovery]),
        (Self::Replaced, &[Self::First, Self::Emptied]),
        (Self::TakeOver, &[Self::First, Self::Emptied, Self::Restored, Self::SecondRecovery]),
    ];

    pub(super) fn history(self) -> History {
        let leader = NodeId(match self {
            Self::First | Self::Shrunk => 0,
            Self::Emptied | Self::Restored => 1,
            Self::Recovered | Self::Replaced | Self::Overwrite => 2,
            Self::Switched | Self::TakeOver | Self::StaleTakeOver => 3,
            Self::SecondRecovery | Self::ForgottenHost => 4,
        });
        let is_unrelated = matches!(self, Self::Emptied | Self::StaleTakeOver);
        let first = Generation { counter: 1, random: if is_unrelated { self as u32 } else { 0 } };
        let generation = match self {
            Self::First | Self::Switched | Self::Shrunk | Self::Emptied => first,
            Self::Restored => Generation { counter: 2, random: restored(Timestamp(0), 99) },
            _ => Generation { counter: 2, random: chosen(leader, Timestamp(0), self as u32) },
        };
        let configured = configured();
        let forced = alone(&configured, leader).unwrap();
        let without = |list: MemberList, nodes: &[u16]| {
            list.map(|it| {
                if nodes.contains(&it.node().0) { it.with(MemberRole::Removed, 0) } else { *it }
            })
        };
        let list = match self {
            Self::First | Self::Emptied | Self::Restored => configured,
            Self::Shrunk => without(configured, &[4]),
            Self::Replaced => without(forced, &[0, 1]),
            Self::Overwrite => overwrite_list(&configured, &configured, leader).unwrap(),
            _ => forced,
        };
        let ancestry = Succession::between([first, generation].into_iter()).collect();
        History { origin: self, generation, leader, ancestry, list }
    }
}

impl History {
    pub(super) fn about(&self, other: &Self) -> Record {
        let Self { generation, ancestry, list, .. } = self;
        let decisions =
            Decisions { generation: *generation, ancestry, list, configured: &configured() };
        decisions.about(other.generation, other.leader)
    }
}
