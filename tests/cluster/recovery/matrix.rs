//! Crosses how a node stopped, whether its hot tier survived, which file is damaged, and what its
//! peers do. Every acknowledged command must survive once, and the group must recover by itself.
//!
//! A run takes a sample: `QUORATE_RECOVERY_SEED` selects it, and `QUORATE_RECOVERY_CASES` is its
//! size. Any size of 128 or more runs the whole matrix.

use std::time::{Duration, Instant};
use std::{env, fs, thread};

use quorate::stream::prng::Prng;

use crate::group::Group;
use crate::recovery::faults::{
    PAGE, add_voter, assert_nothing_lost, flip, grown, lead, member, reboot, segments, truncate,
    write,
};

const SAMPLE: u64 = 4;
const PARALLEL: usize = 4;
/// Time for the damaged node and the lagging node to hold an election that they must not win.
const ELECTION_WINDOW: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Damage {
    NewestRemoved,
    NewestEmptied,
    NewestTruncated,
    NewestMagicFlipped,
    OldEntryFlipped,
    OldRemoved,
    StateRemoved,
    DirectoryRemoved,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Peers {
    Healthy,
    /// Node 1 misses the last commands. Node 2 has them, and comes back last.
    Lagging,
    /// Both stop and restart in the same way as the damaged node.
    Restarting,
    /// Both were replaced by nodes that the damaged node's configuration does not list.
    Replaced,
}

/// What happens to node 0, the leader.
#[derive(Clone, Copy, Debug)]
struct Case {
    killed: bool,
    rebooted: bool,
    damage: Damage,
    peers: Peers,
}

impl Case {
    fn all() -> Vec<Self> {
        let damages = [
            Damage::NewestRemoved,
            Damage::NewestEmptied,
            Damage::NewestTruncated,
            Damage::NewestMagicFlipped,
            Damage::OldEntryFlipped,
            Damage::OldRemoved,
            Damage::StateRemoved,
            Damage::DirectoryRemoved,
        ];
        let mut cases = Vec::new();
        for (killed, rebooted) in [(false, false), (false, true), (true, false), (true, true)] {
            for peers in [Peers::Healthy, Peers::Lagging, Peers::Restarting, Peers::Replaced] {
                cases.extend(damages.map(|damage| Self { killed, rebooted, damage, peers }));
            }
        }
        cases.retain(|case| !case.needs_an_operator());
        cases
    }

    /// The combinations from which the documentation promises no automatic recovery.
    fn needs_an_operator(self) -> bool {
        let stateless = matches!(self.damage, Damage::StateRemoved | Damage::DirectoryRemoved);
        match self.peers {
            // Two provisional nodes need the vote of a third that has state.
            Peers::Restarting => stateless && self.killed && self.rebooted,
            // An empty node needs the address of one current member.
            Peers::Replaced => self.damage == Damage::DirectoryRemoved,
            Peers::Healthy | Peers::Lagging => false,
        }
    }

    fn run(self) {
        crate::group::allow_forked_histories();
        crate::group::allow_errors!(CORRUPTION_FOUND, DATA_ROLLED_BACK, REPAIR_FAILED);
        let (mut group, first) = grown(3, &[]);
        lead(&mut group, 0);
        match self.peers {
            Peers::Lagging => group.stop(1),
            Peers::Replaced => {
                for replaced in [1, 2] {
                    add_voter(&mut group);
                    member(&group, &["remove", &replaced.to_string()]);
                    group.kill(replaced);
                }
            }
            Peers::Healthy | Peers::Restarting => {}
        }
        // After a replacement, fill the segment that holds the member list: it must survive.
        let second = write(&mut group, if self.peers == Peers::Replaced { 100 } else { 5 });
        group.settle();
        match self.peers {
            Peers::Lagging => group.kill(2),
            Peers::Restarting => [1, 2].into_iter().for_each(|peer| self.stop(&mut group, peer)),
            Peers::Healthy | Peers::Replaced => {}
        }
        self.stop(&mut group, 0);
        self.inflict_damage(&group);
        group.start_node(0);
        if matches!(self.peers, Peers::Lagging | Peers::Restarting) {
            group.start_node(1);
            let until = Instant::now() + ELECTION_WINDOW;
            let has_role = || group.status(1).is_some_and(|status| status["role"] != "none");
            while self.peers == Peers::Lagging && !has_role() && Instant::now() < until {
                thread::sleep(Duration::from_millis(50));
            }
            group.start_node(2);
        }
        assert_nothing_lost(group, &[&first, &second]);
    }

    fn stop(self, group: &mut Group, node: usize) {
        if self.killed {
            group.kill(node);
        } else {
            group.stop(node);
        }
        if self.rebooted {
            reboot(group, node);
        }
    }

    fn inflict_damage(self, group: &Group) {
        let files = segments(group, 0);
        let (old, newest) = (&files[1], files.last().unwrap());
        match self.damage {
            Damage::NewestRemoved => fs::remove_file(newest).unwrap(),
            Damage::NewestEmptied => truncate(newest, 0),
            Damage::NewestTruncated => truncate(newest, PAGE + 2000),
            Damage::NewestMagicFlipped => flip(newest, 3),
            Damage::OldEntryFlipped => flip(old, PAGE + 900),
            Damage::OldRemoved => fs::remove_file(old).unwrap(),
            Damage::StateRemoved => fs::remove_file(group.data(0).join("node.state")).unwrap(),
            Damage::DirectoryRemoved => fs::remove_dir_all(group.data(0)).unwrap(),
        }
    }
}

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).map_or(default, |value| value.parse().expect(variable))
}

#[test]
fn acknowledged_commands_survive_combined_faults() {
    let seed = number("QUORATE_RECOVERY_SEED", 1);
    let mut random = Prng::new(seed);
    let mut cases = Case::all();
    cases.sort_by_cached_key(|_| random.next_u64());
    cases.truncate(number("QUORATE_RECOVERY_CASES", SAMPLE) as usize);
    let mut failed = Vec::new();
    for batch in cases.chunks(PARALLEL) {
        let start = |&case: &Case| {
            let thread = thread::Builder::new().name(format!("{case:?}"));
            (case, thread.spawn(move || case.run()).unwrap())
        };
        let running: Vec<_> = batch.iter().map(start).collect();
        failed.extend(running.into_iter().filter_map(|(case, run)| run.join().err().map(|_| case)));
    }
    assert!(failed.is_empty(), "seed {seed}, {} cases: {failed:#?}", cases.len());
}
