//! The page about standby sites.

use super::Runbook;

const PAGE: &str = "how-to/run-a-standby-site.md";

#[test]
fn switch_take_over_and_fail_back() {
    crate::group::allow_forked_histories();
    let site = |node| format!("members.{node}.site={}", if node < 3 { "london" } else { "paris" });
    let sites = [0, 1, 2, 3, 4, 5].map(site);
    Runbook::start(6, &sites.each_ref().map(String::as_str))
        .shell(r#"votes() { [ "$(quorate members --config node-3.toml | awk '$2 == "voter" { printf $1 }')" = "$1" ]; }"#)
        .shell("votes 012")
        .follow(PAGE, "Switch")
        .shell("eventually votes 345; progress; quorate site switch london --config node-5.toml")
        .shell("unload; settle 3 4 5; crash 0 1 2")
        // A take-over is refused while any node still waits for the old leader.
        .shell(r#"leaderless() { [[ $(quorate health --config "node-$1.toml") == *"no quorum"* ]]; }"#)
        .shell("for n in 3 4 5; do eventually leaderless $n; done")
        .follow(PAGE, "Take over")
        .shell("votes 345; load; progress; start 0 1 2")
        .follow(PAGE, "Fail back")
        .shell("eventually votes 012")
        .run();
}
