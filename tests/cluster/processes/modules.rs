//! Modules of a location as real processes: started, stopped, killed, and never on both sides at once where a guard stands.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::group::polling::every_ms;
use crate::group::ports::Ports;
use crate::group::{Folder, PATIENCE, err, out, quorate, send_signal};
use crate::processes::site::{Site, edge_has, is_strict};
use quorate::runtime::ask;
use serde_json::{Value, json};

/// What a device does: it writes down who drives it, with which token, and leaves a process behind that has a session of its own.
const DEVICE: &str = r#"
say() { echo "$SIDE $MODULE_NAME $1 $(cat "$MODULE_TOKEN_FILE")" >> "$ACTS"; }
trap 'say down; exit 0' TERM
setsid sleep 600 &
say up
echo "quorate: ready"
echo "quorate: status it shines"
while :; do sleep 600 & wait $!; done
"#;

/// One that has its device to itself, or says that it has not; it stays at a step while there is a file of that name.
const GATE: &str = r#"
step() { echo "$SIDE gate $1 -" >> "$ACTS"; while [ -e "$ACTS.$1" ]; do sleep 0.02; done; }
exec 9> "$ACTS.device"
flock -n 9 || step BESIDE-ANOTHER
trap 'step stops; exit 0' TERM
step starts
step up
echo "quorate: ready"
while :; do sleep 600 & wait $!; done
"#;

/// One that does what it is told, and writes that down.
const WORKER: &str = r#"
while read -r number method text; do
  [ "$number" = cancel ] && echo "quorate: failed $method it has given up"
  case "$method" in
    hold) echo "$SIDE worker holds $text" >> "$ACTS";;
    add) echo "$text" >> "$ACTS.done"; echo "quorate: done $number $text on the $SIDE";;
    refuse) echo "quorate: failed $number not today";;
  esac
done
"#;

/// The drivers of one side, in a file.
pub(crate) fn drivers(folder: &Path, side: &str) -> PathBuf {
    let file = folder.join(format!("{side}-drivers.toml"));
    let acts = folder.join("acts").display().to_string();
    let text = format!(
        "[device]\ncommand = [\"/bin/sh\", \"-c\", '''{DEVICE}''']\nstop_within_s = 30\n\
         environment = {{ SIDE = \"{side}\", ACTS = {acts:?} }}\n\
         [gate]\ncommand = [\"/bin/sh\", \"-c\", '''{GATE}''']\nstop_within_s = 60\n\
         environment = {{ SIDE = \"{side}\", ACTS = {acts:?} }}\n\
         [worker]\ncommand = [\"/bin/sh\", \"-c\", \'\'\'{WORKER}\'\'\']\ntasks = true\n\
         knows = [\"cancel\"]\n\
         environment = {{ SIDE = \"{side}\", ACTS = {acts:?} }}\n"
    );
    fs::write(&file, text).unwrap();
    file
}

/// A location with a device and the logic behind it, whose modules run on either side.
fn site(timeout: &str, guards: impl FnOnce(&Path, &str) -> Option<[PathBuf; 2]>) -> Site {
    let mut guard = None;
    let mut site = Site::with(timeout, |folder, free| {
        let [own, theirs] = ["group", "edge"].map(|side| drivers(folder, side));
        let mut settings = vec![format!("edge.drivers={}", own.display())];
        let mut arguments = vec!["--drivers".into(), theirs.display().to_string()];
        if let Some([all, one]) = guards(folder, &free.beside) {
            settings.push(format!("edge.guard_key={}", all.display()));
            arguments.extend(["--guard-key".into(), one.display().to_string()]);
            guard = Some(free.beside);
        }
        (settings, arguments)
    });
    let lead = site.leader();
    if let Some(guard) = guard {
        site.done(lead, &["edit", "london", "--guards", &guard]);
    }
    site.done(lead, &["system", "create", "room", "--location", "london"]);
    for (id, stage) in [("lamp", "device"), ("rules", "logic")] {
        let module = ["module", "create", id, "--system", "room", "--driver", "device"];
        site.done(lead, &[&module[..], &["--stage", stage]].concat());
    }
    site
}

/// What was done to the devices, without the tokens.
fn acts(site: &Site) -> Vec<String> {
    let text = fs::read_to_string(site.group.path().join("acts")).unwrap_or_default();
    text.lines().map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect()
}

fn wait_for(site: &Site, what: &str, is_so: impl Fn(&[String]) -> bool) -> Vec<String> {
    every_ms(10).get(|| {
        let acts = acts(site);
        if is_so(&acts) {
            return Ok(acts);
        }
        let told = fs::read_to_string(site.log()).unwrap_or_default();
        Err(format!("waiting until {what}: {acts:#?}\n{told}"))
    })
}

/// Processes that one side's drivers have started, with all that they have started.
fn remains(site: &Site, whose: &str) -> Vec<u32> {
    let marks =
        [format!("SIDE={whose}\0"), format!("ACTS={}\0", site.group.path().join("acts").display())];
    let pids = fs::read_dir("/proc").unwrap().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let is_of_it = |pid: &u32| {
        let around = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        let around = String::from_utf8_lossy(&around);
        marks.iter().all(|mark| around.contains(mark))
    };
    pids.filter(is_of_it).collect()
}

fn wait_gone(site: &Site, whose: &str) {
    let deadline = Instant::now() + PATIENCE;
    while !remains(site, whose).is_empty() {
        assert!(Instant::now() < deadline, "{:?} still run", remains(site, whose));
        sleep(Duration::from_millis(10));
    }
}

#[test]
fn modules_run_where_the_charge_is_and_stop_before_they_start_elsewhere() {
    let mut site = site("10s", |_, _| None);
    site.start_edge();
    let both = |side: &str| [format!("{side} lamp up"), format!("{side} rules up")];
    let up = |acts: &[String], side: &str| acts.ends_with(&both(side));
    wait_for(&site, "the edge runs both", |acts| up(acts, "edge"));

    // One that is killed is started again, and what it left behind is gone first.
    let first = remains(&site, "edge");
    let lamp = first.iter().find(|pid| {
        let around = fs::read_to_string(format!("/proc/{pid}/environ")).unwrap_or_default();
        let is_main = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        around.contains("MODULE_NAME=lamp\0") && is_main.trim() == "sh"
    });
    send_signal(*lamp.unwrap(), "KILL");
    wait_for(&site, "the lamp is back", |acts| acts.last().unwrap() == "edge lamp up");

    let lead = site.leader();
    site.done(lead, &["take-over", "london"]);
    let taken = wait_for(&site, "the group runs both", |acts| up(acts, "group"));
    let change = ["edge rules down", "edge lamp down", "group lamp up", "group rules up"];
    assert!(taken.ends_with(&change.map(str::to_owned)), "the edge stops first: {taken:#?}");
    assert!(remains(&site, "edge").is_empty(), "also what has a session of its own");

    // A module that is changed is started again, one that is gone stops, and the others hear nothing of it.
    site.done(lead, &["module", "edit", "rules", "--address", "10.0.0.9:23"]);
    wait_for(&site, "it has the new address", |acts| {
        acts.ends_with(&["group rules down".into(), "group rules up".into()])
    });
    site.done(lead, &["module", "remove", "rules"]);
    wait_for(&site, "it has stopped", |acts| acts.last().unwrap() == "group rules down");
    site.done(lead, &["restore", "london"]);
    let back = wait_for(&site, "the edge runs it", |acts| acts.last().unwrap() == "edge lamp up");
    assert_eq!(back[back.len() - 2], "group lamp down");
    assert!(site.group.events_with(lead, "Q-1144") > 0, "{}", site.group.events(lead));

    // Whoever is killed takes its modules with it: the host alone sees to that.
    assert!(!remains(&site, "edge").is_empty());
    site.kill_edge();
    wait_gone(&site, "edge");
    site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    wait_for(&site, "the group runs it", |acts| acts.last().unwrap() == "group lamp up");
    let lead = site.leader();
    let before = remains(&site, "group");
    site.group.kill(lead);
    let deadline = Instant::now() + PATIENCE;
    while remains(&site, "group").iter().any(|pid| before.contains(pid)) {
        assert!(Instant::now() < deadline, "modules of a node that was killed still run");
        sleep(Duration::from_millis(10));
    }
    wait_for(&site, "the next leader runs it", |acts| {
        acts.iter().rev().take_while(|act| *act == "group lamp up").count() >= 2
    });
    // One that is stopped in order makes room first.
    site.start_node(lead);
    site.group.settle();
    let (lead, before) = (site.leader(), acts(&site).len());
    site.group.stop(lead);
    let last = wait_for(&site, "the one after it runs it", |acts| acts.len() >= before + 2);
    assert_eq!(last[before..], ["group lamp down", "group lamp up"]);
}

/// A hand-over to that side is held at each step that can be seen from outside, and there one side is killed.
fn kill_within_hand_overs(kills_leader: bool) {
    let mut site = site("1h", |_, _| None);
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--profile", "strict"]);
    site.done(lead, &["module", "remove", "rules"]);
    site.done(lead, &["module", "edit", "lamp", "--driver", "gate"]);
    site.start_edge();
    let verb = |side| if side == "edge" { "restore" } else { "take-over" };
    let is_settled =
        |shown: &Value| is_strict(shown) && shown["modules"][0]["how"]["authority"] == "granted";
    for step in ["offered", "stops", "starts"] {
        for (from, to) in [("edge", "group"), ("group", "edge")] {
            site.until("both agree", is_settled);
            let lead = site.leader();
            site.done(lead, &[verb(from), "london"]);
            wait_for(&site, "it runs", |acts| acts.last() == Some(&format!("{from} gate up")));
            let hold = site.group.path().join(format!("acts.{step}"));
            fs::write(&hold, "").unwrap();
            site.cut(step == "offered");
            site.group.run(lead, "location", &[verb(to), "london", "--wait", "0"]);
            if step == "offered" {
                let is_offered = |shown: &Value| !shown["in_charge"]["offer"].is_null();
                site.until("it is offered", |shown| {
                    is_offered(shown) || shown["edge"]["connected"] == false
                });
            } else {
                wait_for(&site, step, |acts| acts.last().unwrap().ends_with(step));
            }
            if kills_leader {
                site.group.kill(lead);
                wait_gone(&site, "group");
                site.start_node(lead);
            } else {
                site.kill_edge();
                wait_gone(&site, "edge");
                site.start_edge();
            }
            fs::remove_file(hold).unwrap();
            site.cut(false);
            site.group.settle();
            let is_up = |shown: &Value| shown["modules"][0]["how"]["state"] == "up";
            let shown = site.until("one side runs it", |shown| is_settled(shown) && is_up(shown));
            assert_eq!(shown["in_charge"]["incidents"], 0, "{step}, to the {to}: {shown:#}");
        }
    }
    let acts = acts(&site);
    assert!(!acts.iter().any(|act| act.contains("BESIDE")), "{acts:#?}");
}

#[test]
fn an_edge_that_is_killed_within_a_hand_over_leaves_one_side_in_charge() {
    kill_within_hand_overs(false);
}

#[test]
fn a_leader_that_is_killed_within_a_hand_over_leaves_one_side_in_charge() {
    kill_within_hand_overs(true);
}

/// A guard as a process.
struct Post(Option<Child>, Vec<String>);

impl Post {
    fn start(folder: &Path, address: &str, key: &Path) -> Self {
        let mut arguments = vec!["guard".into(), "run".into(), "--listen".into(), address.into()];
        for (flag, path) in [("--state", folder.join("guard.state")), ("--key-file", key.into())] {
            arguments.extend([flag.to_owned(), path.display().to_string()]);
        }
        let mut post = Self(None, arguments);
        post.restart();
        post
    }

    fn restart(&mut self) {
        self.end();
        let mut command = quorate();
        command.args(&self.1).args(["--with-parent", &std::process::id().to_string()]);
        self.0 = Some(command.stdout(Stdio::null()).spawn().unwrap());
    }

    fn end(&mut self) {
        if let Some(mut process) = self.0.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }
}

impl Drop for Post {
    fn drop(&mut self) {
        self.end();
    }
}

fn guard_keys(folder: &Path) -> [PathBuf; 2] {
    let [all, one] = ["guards.key", "london.guard"].map(|name| folder.join(name));
    for arguments in [vec![], vec!["--location", "london", "--of", all.to_str().unwrap()]] {
        let to = if arguments.is_empty() { &all } else { &one };
        let made =
            quorate().args(["guard", "key", "--to"]).arg(to).args(arguments).output().unwrap();
        assert!(made.status.success(), "{}", err(&made));
    }
    [all, one]
}

/// Both sides live and cannot talk. The devices are the edge's alone, for their guard has seen it; when it dies the guard speaks
/// for it.
#[test]
fn where_a_guard_stands_only_one_side_acts() {
    let mut post = None;
    let mut site = site("10s", |folder, free| {
        let keys = guard_keys(folder);
        post = Some(Post::start(folder, free, &keys[1]));
        Some(keys)
    });
    let mut post = post.unwrap();
    site.start_edge();
    wait_for(&site, "the edge runs both", |acts| acts.len() == 2);
    site.cut(true);
    let lead = site.leader();
    // The group takes over in its log, hears from the guard that the edge lives, and lets go again.
    let shown = site.until("the guard has refused the group", |shown| {
        shown["in_charge"]["incidents"] != 0 && shown["in_charge"]["alone"] == false
    });
    assert_ne!(shown["in_charge"]["who"], "group");
    assert_eq!(acts(&site), ["edge lamp up", "edge rules up"], "nobody else has acted");
    post.restart();
    assert_eq!(acts(&site).len(), 2, "and no device has started anew");

    site.kill_edge();
    site.until("the guard speaks for it", |shown| shown["in_charge"]["who"] == "group");
    let acts = wait_for(&site, "the group runs both", |acts| acts.len() == 4);
    assert_eq!(acts[2..], ["group lamp up", "group rules up"]);
    site.cut(false);
    site.start_edge();
    let back = site.until("the edge is back", |shown| shown["edge"]["connected"] == true);
    assert_eq!(back["in_charge"]["who"], "group", "what it did is over");
    site.done(lead, &["restore", "london"]);
    site.until("the edge has it", edge_has);
    wait_for(&site, "the edge runs both", |acts| acts.ends_with(&["edge rules up".to_owned()]));
}

#[test]
fn a_guard_is_asked_on_the_command_line() {
    let folder = Folder::new();
    let [_, key] = guard_keys(folder.path());
    let ports = Ports::reserve();
    let free = ports.address();
    let mut post = Post::start(folder.path(), &free.to_string(), &key);
    let ask = |token: &str| {
        let mut command = quorate();
        command.arg0("quorate").args(["guard", "ask", &free.to_string(), "--token", token]);
        command.arg("--key-file").arg(&key).output().unwrap()
    };
    let deadline = Instant::now() + PATIENCE;
    while ask("7.autonomous.1").status.code() == Some(3) {
        assert!(Instant::now() < deadline, "it does not listen");
    }
    let lower = ask("7.failover.9");
    assert_eq!(lower.status.code(), Some(1), "{}", out(&lower));
    assert!(err(&lower).contains("it saw 7.autonomous.1"), "{}", err(&lower));
    post.end();
    assert_eq!(ask("8.granted.1").status.code(), Some(3), "nobody answers");
    assert_eq!(ask("8.granted").status.code(), Some(2));
    let again = quorate().args(["guard", "key", "--to"]).arg(&key).output().unwrap();
    assert_eq!(again.status.code(), Some(1), "a key is never replaced");
}

/// What the edge knows of its modules it knows without the group, and what was changed meanwhile holds when the link is back. A
/// group that starts again leaves alone what the edge drives.
#[test]
fn an_edge_starts_by_what_it_was_told_last_and_hears_what_has_changed() {
    let mut site = site("1h", |_, _| None);
    site.start_edge();
    wait_for(&site, "the edge runs both", |acts| acts.len() == 2);
    site.cut(true);
    let lead = site.leader();
    site.done(lead, &["module", "edit", "lamp", "--name", "Sun"]);
    site.kill_edge();
    wait_gone(&site, "edge");
    site.start_edge();
    let alone = wait_for(&site, "it runs both again, alone", |acts| acts.len() == 4);
    assert_eq!(alone[2..], ["edge lamp up", "edge rules up"], "by its own copy");
    site.cut(false);
    let healed = wait_for(&site, "the lamp is another one", |acts| acts.len() == 6);
    assert_eq!(healed[4..], ["edge lamp down", "edge Sun up"], "the rules go on");
    site.until("the edge has it", edge_has);

    site.group.stop_all();
    (0..3).for_each(|node| site.start_node(node));
    site.until("the edge has it again", edge_has);
    assert_eq!(acts(&site).len(), 6, "nothing starts anew, and nothing at the group");
    let told = (0..3).map(|node| site.group.events_with(node, "Q-1144")).sum::<usize>();
    assert_eq!(told, 0, "no module of the edge has ever run there");
}

/// Orders a task of the worker, and returns its number.
fn order(site: &Site, leader: usize, number: u64) -> u64 {
    order_within(site, leader, number, 20_000)
}

fn order_within(site: &Site, leader: usize, number: u64, within_ms: u64) -> u64 {
    let order = json!({
        "module": "worker", "method": "add", "text": number.to_string(), "order": number,
        "within_ms": within_ms,
    });
    let answer = ask_node(site, leader, &format!("task {order}"));
    assert_eq!(answer["asked"], true, "{answer}");
    number
}

fn ask_node(site: &Site, node: usize, order: &str) -> Value {
    let socket = &site.group.nodes[node].settings.node.admin_socket;
    serde_json::from_str(&ask(socket, order).unwrap()).unwrap()
}

/// Waits until it is known what came of each, and counts the ends. What was done was done once, and what was not was not.
fn ends(site: &Site, leader: usize, orders: &[u64]) -> BTreeMap<String, usize> {
    let deadline = Instant::now() + PATIENCE;
    let mut ends = BTreeMap::new();
    let mut counts = BTreeMap::new();
    for order in orders {
        let end = loop {
            let end = ask_node(site, leader, &format!("tasks {order}"))["end"]["end"].clone();
            if let Some(end) = end.as_str() {
                break end.to_owned();
            }
            assert!(Instant::now() < deadline, "task {order} does not end");
            sleep(Duration::from_millis(5));
        };
        *counts.entry(end.clone()).or_default() += 1;
        ends.insert(*order, end);
    }
    let done = fs::read_to_string(site.group.path().join("acts.done")).unwrap_or_default();
    for (order, end) in ends {
        let times = done.lines().filter(|line| *line == order.to_string()).count();
        match &*end {
            "done" => assert_eq!(times, 1, "task {order}"),
            "not_done" => assert_eq!(times, 0, "task {order}"),
            _ => assert!(times <= 1, "task {order} was done {times} times"),
        }
    }
    counts
}

#[test]
fn a_thousand_tasks_are_done_once_though_the_link_is_cut_and_the_edge_dies() {
    let mut site = site("1h", |_, _| None);
    let lead = site.leader();
    let worker = ["module", "create", "worker", "--system", "room", "--driver", "worker"];
    site.done(lead, &worker);
    let exec = |site: &Site, args: &[&str]| {
        let output = site.group.run(lead, "location", &[&["exec"], args].concat());
        (output.status.code().unwrap(), out(&output), err(&output))
    };
    let (code, _, why) = exec(&site, &["worker", "add", "x", "--within-ms", "100"]);
    assert!(code == 1 && why.contains("was not reachable before the timeout"), "{why}");
    site.start_edge();
    site.until("the edge has it", edge_has);
    let deadline = Instant::now() + PATIENCE;
    while exec(&site, &["worker", "add", "first"]).0 != 0 {
        assert!(Instant::now() < deadline, "the worker does not work");
    }
    assert_eq!(exec(&site, &["worker", "add", "two words"]).1, "two words on the edge\n");
    let (code, _, why) = exec(&site, &["worker", "refuse"]);
    assert!(code == 1 && why.contains("failed: not today"), "{why}");
    let (code, _, why) = exec(&site, &["worker", "sleep", "--within-ms", "300"]);
    assert!(code == 3 && why.contains("may have been executed"), "{why}");
    let (code, _, why) = exec(&site, &["lamp", "add"]);
    assert!(code == 1 && why.contains("does not set `tasks = true`"), "{why}");
    assert_eq!(exec(&site, &["nobody", "add"]).0, 1);

    // On a busy host, ordering these tasks can take longer than their usual timeout.
    let patient = |site: &Site, number| order_within(site, lead, number, 600_000);
    let mut orders: Vec<_> = (1..=500).map(|number| patient(&site, number)).collect();
    site.cut(true);
    orders.extend((501..=1000).map(|number| patient(&site, number)));
    orders.extend((1..=10).map(|number| patient(&site, number))); // again, which is the same
    sleep(Duration::from_secs(4)); // both sides have given the link up
    site.cut(false);
    assert_eq!(ends(&site, lead, &orders), BTreeMap::from([("done".to_owned(), 1010)]));

    let orders: Vec<_> = (2001..=2500).map(|number| order(&site, lead, number)).collect();
    site.kill_edge();
    site.start_edge();
    let counts = ends(&site, lead, &orders);
    assert_eq!(counts.values().sum::<usize>(), 500, "{counts:?}");

    site.done(lead, &["take-over", "london"]);
    let deadline = Instant::now() + PATIENCE;
    while exec(&site, &["worker", "add", "here"]).1 != "here on the group\n" {
        assert!(Instant::now() < deadline, "the worker of the group does not work");
    }
}

#[test]
fn a_task_that_is_cancelled_ends_as_it_truly_did() {
    let mut site = site("1h", |_, _| None);
    let lead = site.leader();
    site.done(lead, &["module", "create", "worker", "--system", "room", "--driver", "worker"]);
    let cancel = |site: &Site, module: &str, number: u64| {
        let order = json!({"act": "cancel", "module": module, "order": number});
        ask_node(site, lead, &format!("task {order}"))["asked"] == true
    };
    let works = |shown: &Value| shown["modules"][1]["how"]["state"] == "up";
    order(&site, lead, 1);
    assert!(!cancel(&site, "lamp", 1), "only who may ask the worker");
    assert!(cancel(&site, "worker", 1));
    site.start_edge();
    site.until("the worker is up", works);
    assert_eq!(ends(&site, lead, &[1]), BTreeMap::from([("not_done".to_owned(), 1)]));

    for (number, whose) in [(2, "edge"), (3, "group")] {
        site.until("the worker is up", works);
        order(&site, lead, number);
        ends(&site, lead, &[number]);
        assert!(cancel(&site, "worker", number), "too late");
        assert_eq!(ends(&site, lead, &[number]), BTreeMap::from([("done".to_owned(), 1)]));

        let mut command = quorate();
        command.args([
            "location",
            "exec",
            "worker",
            "hold",
            "it",
            "--within-ms",
            "60000",
            "--json",
        ]);
        command.arg("--config").arg(&site.group.nodes[lead].file).stdout(Stdio::piped());
        let waits = command.spawn().unwrap();
        wait_for(&site, "it is at it", |acts| acts.contains(&format!("{whose} worker holds")));
        send_signal(waits.id(), "INT");
        let told: Value = serde_json::from_str(&out(&waits.wait_with_output().unwrap())).unwrap();
        assert_eq!(
            (&told["text"], &told["authority"]),
            (&json!("it has given up"), &json!("granted"))
        );
        site.done(lead, &["take-over", "london"]);
    }
}
