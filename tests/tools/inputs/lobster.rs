//! LOBSTER files whose orders leave the recorded levels.

use super::{ended, run};
use crate::group::{Folder, Group, SMALL, quorate};

/// A level-1 file. Bid 1 is cancelled unseen while bid 2 is better, and ask 3 then takes its price.
const MESSAGES: &str = "\
36000.1,1,1,40,250000,1,null
36000.2,1,2,50,250100,1,null
36000.3,3,2,50,250100,1,null
36000.4,1,3,60,250000,-1,ABCD
";

#[test]
fn stale_orders_are_dropped_also_while_a_member_is_down() {
    let mut group = Group::start(3, "book", SMALL);
    group.settle();
    group.stop_all();
    (0..2).for_each(|node| group.start_node(node));
    let (code, reply, note) = run(&group, &["send", "--json", "--timeout", "40"], MESSAGES);
    assert!(code == 0 && reply.contains("\"stale_dropped\":1"), "{reply} {note}");
    assert!(note.ends_with("stale orders dropped by LOBSTER messages: 1\n"), "{note}");
    let best = run(&group, &["send", "--query"], "best").1;
    assert_eq!(best, "trading; bids: none; asks: 60 x 25.00\n");
    group.start_node(2);
    group.settle();
    group.stop_all();
    group.replay_all();
    group.start_all();
}

#[test]
fn the_demo_counts_stale_orders() {
    let folder = Folder::new();
    let mut demo = quorate();
    demo.args(["demo", "--nodes", "1", "--json", "--input"]).arg(folder.write("day.csv", MESSAGES));
    let (code, report, error) = ended(&demo.env("TMPDIR", folder.path()).output().unwrap());
    assert_eq!(code, 0, "{error}");
    assert!(report.contains("\"rejected\":0,\"unknown\":0,\"stale_dropped\":1,"), "{report}");
}
