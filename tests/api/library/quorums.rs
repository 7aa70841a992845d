//! How many decide is nobody's setting: a quorum that commits and one that elects always share a node.

use quorate::control::election::{ElectionSettings, Member, Mutants};
use quorate::control::message::VoterStatus;
use quorate::frame::controls::GroupControl;
use quorate::limits::NODES_MAX;
use quorate::link::{Durability, DurabilityLevel};
use quorate::replica::leader::quorum::majority;
use quorate::runtime::config::ConfigBuilder;
use quorate::types::{Incarnation, Leadership, Nanos, NodeId};
use quorate_control::election::Founding;

/// Votes that win among so many voters.
fn elects(voters: usize) -> usize {
    let member = |node| Member { node: NodeId(node as u16), voter: true, priority: 1 };
    let settings = ElectionSettings {
        node: NodeId(0),
        members: (0..voters).map(member).collect(),
        promised: Leadership::default(),
        vote: None,
        standing: VoterStatus::Clean,
        won_founding: false,
        founding: Founding::Asked,
        left: false,
        may_ack_memory: false,
        incarnation: Incarnation(1),
        durability: Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Memory },
        takeover: false,
        leader_timeout_ns: Nanos::SECOND,
        start_wait_ns: 0,
        generation_random: 1,
        instance: 1,
        seed: 1,
        mutants: Mutants::NONE,
    };
    settings.quorum()
}

#[test]
fn what_commits_and_what_elects_share_a_node_also_while_the_list_changes_by_one() {
    for voters in 1..=NODES_MAX {
        assert!(majority(voters) + elects(voters) > voters);
        // A node more or less: of both lists together there are so many.
        assert!(majority(voters) + elects(voters + 1) > voters + 1);
        assert!(majority(voters + 1) + elects(voters) > voters + 1);
    }
    for name in ["required-nodes", "quorum", "electable-group-size-override"] {
        assert!(GroupControl::of_name(name).is_err(), "{name}: nobody may say so");
        for section in ["group", "node", "timing"] {
            let set =
                ConfigBuilder::new().set(&format!("{section}.{}", name.replace('-', "_")), "1");
            let refused = set.check().unwrap_err().to_string();
            assert!(refused.contains("no such key"), "{refused}");
        }
    }
}
