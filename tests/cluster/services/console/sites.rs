//! A switch, a take-over and a rejoin from the browser.

use serde_json::Value;

use super::{Served, button, confirm, log_in, member};
use crate::browser::Browser;
use crate::group::{Group, STEADY};
use crate::services::forced::{commit, succeeds};

#[test]
fn operator_switches_takes_over_and_rejoins_with_a_plan_for_each() {
    crate::group::allow_forked_histories();
    let sites = ["members.0.site=london", "members.1.site=paris", "threads.idle=park"];
    let mut group = Group::found(2, "echo", &[STEADY, &sites].concat());
    let Some(browser) = Browser::start(group.free_address()) else { return };
    let address = group.free_address();
    let listen = format!("http.listen={address}");
    group.start_node_with(0, &[&listen]);
    group.start_node(1);
    let mut served = Served { group, addresses: vec![address] };
    let secret = served.operator("otto", "unsafe");
    browser.open(&format!("http://{}/", served.addresses[0]));
    browser.click(&button("header", "login"));
    log_in(&browser, &secret, "otto");
    browser.wait_for(&format!("{} [data-label=Site]", member(1)), "paris");

    browser.wait_for("#site-paris .good", "ready");
    browser.click(&button("#site-paris", "switchSite"));
    browser.wait_for("dialog pre", "lose their vote  node-0");
    confirm(&browser, "paris is the active site");
    assert_eq!(served.leader(), 1);

    // Without a command that London lacks, Paris would later rejoin by itself.
    served.group.settle();
    served.group.stop(0);
    commit(&served.group, 1);
    served.group.kill(1);
    served.group.start_node_with(0, &[&listen]);
    browser.click(&button("#banners", "takeOverSite"));
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog pre", "node-1  no answer");
    browser.fill("dialog [name=name]", "paris");
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog .error", "Type london");
    assert_eq!(served.group.events_with(0, "Q-1180"), 0);
    browser.fill("dialog [name=name]", "london");
    confirm(&browser, "london is the active site");

    served.group.start_node(1);
    served.group.wait_for_event(1, "Q-1182");
    browser.click(&button("#site-paris", "rejoinSite"));
    browser.fill("dialog [name=name]", "paris");
    confirm(&browser, "paris has rejoined");
    assert_eq!(served.leader(), 0);
    browser.wait_for("#timeline", "node 1 has discarded");

    // Paris takes over without London's last command, and London rejoins from its own console.
    served.group.stop(1);
    commit(&served.group, 1);
    served.group.stop(0);
    succeeds(&served.group, 1, "recover", &["--yes"]);
    served.group.start_node(1);
    served.group.start_node_with(0, &[&listen]);
    browser.wait_for("#banners", "until it rejoins. Since the fork, this node has 1 command");
    browser.click(&button("#banners", "rejoin"));
    browser.fill("dialog [name=name]", "node-0");
    confirm(&browser, "node-0 follows the leader");
    served.group.wait_for_event(1, "Q-1424");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}
