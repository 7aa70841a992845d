//! What operators want of modules and of the repository of a location, from a node of the group to the edge and back.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use crate::group::polling::{eventually, every_ms};
use crate::group::{PATIENCE, err, out, quorate};
use crate::processes::site::{Site, edge_has};
use quorate::runtime::{LocationCaller, ask_value};
use serde_json::{Value, json};

/// It writes which version it is, and what it is told; or has another one do that.
const MODULE: &str = r#"
echo "begins as $(cat "$FILES/version") at $MODULE_ADDRESS"
echo "quorate: ready"
while read -r number method text; do
  case "$number $method" in
    answer*) echo "heard $text"; echo "quorate: done $method $text";;
    *" wait") until [ -e "$FILES/go" ]; do sleep 0.05; done; echo "quorate: done $number";;
    *" call") echo "quorate: call $number $text";;
    *" refuse") echo "quorate: failed $number not today";;
    *" sleep") ;;
    *) echo "told $method $text"; echo "quorate: done $number by $MODULE_NAME";;
  esac
done
"#;

/// The drivers of both sides, in one file: `code` is a repository, `files` can be replaced.
fn drivers(folder: &Path) -> String {
    let file = folder.join("drivers.toml");
    let [code, files] = ["code", "files"].map(|name| folder.join(name).display().to_string());
    let driver = |files: &str, more: &str| {
        format!(
            "command = [\"/bin/sh\", \"-c\", '''{MODULE}''']\ntasks = true\n{more}\n\
             environment = {{ FILES = {files:?} }}\n"
        )
    };
    let text = format!(
        "repository = {code:?}\n[lamp]\n{}[rules]\n{}[clock]\n{}",
        driver(&files, &format!("files = {files:?}\nknows = [\"update\", \"expire\"]")),
        driver(&code, "knows = [\"expire\", \"call\"]"),
        driver(&code, "knows = [\"call\"]"),
    );
    fs::write(&file, text).unwrap();
    file.display().to_string()
}

/// A location whose edge runs a lamp and, behind it, rules.
fn site() -> Site {
    let mut site = Site::with("1h", |folder, _| {
        for name in ["code", "files"] {
            fs::create_dir_all(folder.join(name)).unwrap();
            fs::write(folder.join(name).join("version"), "first").unwrap();
        }
        let drivers = drivers(folder);
        (vec![format!("edge.drivers={drivers}")], vec!["--drivers".into(), drivers])
    });
    let lead = site.leader();
    site.done(lead, &["system", "create", "room", "--location", "london"]);
    for (id, stage) in [("lamp", "device"), ("rules", "logic")] {
        let module = ["module", "create", id, "--system", "room", "--driver", id];
        site.done(lead, &[&module[..], &["--stage", stage]].concat());
    }
    site.start_edge();
    wait_until(&mut site, "both are up", |status| state(status) == ["up", "up"]);
    site
}

fn state(status: &Value) -> Vec<&str> {
    let modules = status.as_array().into_iter().flatten();
    modules.map(|module| module["how"]["state"].as_str().unwrap_or("unknown")).collect()
}

fn wait_until(site: &mut Site, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    every_ms(20).get(|| {
        let lead = site.leader();
        let status = site.done(lead, &["status", "london"]);
        if is_so(&status) {
            return Ok(status);
        }
        let told = fs::read_to_string(site.log()).unwrap_or_default();
        Err(format!("waiting until {what}: {status:#}\n{told}"))
    })
}

/// The status of all modules. `location status` waits one second for each, which a busy host can exceed.
fn known_status(site: &mut Site) -> Value {
    wait_until(site, "every state is known", |status| !state(status).contains(&"unknown"))
}

fn how(site: &mut Site, at: usize) -> Value {
    known_status(site)[at]["how"].take()
}

/// The last line of a module.
fn last(site: &mut Site, at: usize) -> String {
    how(site, at)["line"].as_str().unwrap().to_owned()
}

/// As an operator on any node: the exit code, and what is said.
fn order(site: &Site, node: usize, args: &[&str]) -> (i32, String) {
    let output = site.group.run(node, "location", args);
    (output.status.code().unwrap(), format!("{}{}", out(&output), err(&output)))
}

fn git(folder: &Path, args: &[&str]) -> String {
    let mut git = Command::new("git");
    git.args(["-c", "user.name=ann", "-c", "user.email=ann@example.org", "-C"]).arg(folder);
    let output = git.args(args).output().expect("these tests need git");
    assert!(output.status.success(), "{args:?}: {}", err(&output));
    out(&output).trim().to_owned()
}

#[test]
fn new_files_and_new_commits_reach_the_modules_of_an_edge() {
    let mut site = site();
    let lead = site.leader();
    let folder = site.group.path().to_owned();
    assert_eq!(last(&mut site, 0), "begins as first at");
    let new = folder.join("version");
    let long = "second".to_owned() + &"!".repeat(3000); // more than one part
    fs::write(&new, &long).unwrap();
    let (code, said) = order(&site, lead, &["reload", "lamp", "--file", new.to_str().unwrap()]);
    assert_eq!((code, said.starts_with("restarted as process")), (0, true), "{said}");
    assert_eq!(fs::read_to_string(folder.join("files/version")).unwrap(), long);
    assert!(last(&mut site, 0).starts_with("begins as second!!!"));
    let refused = order(&site, lead, &["reload", "rules", "--file", new.to_str().unwrap()]);
    assert_eq!(refused.0, 1);
    assert!(refused.1.contains("has no `files` directory"), "{}", refused.1);

    // Where there is no repository yet, git says so.
    let (code, said) = order(&site, lead, &["pull", "london"]);
    assert_eq!((code, said.contains("failed: git: ")), (1, true), "{said}");
    let [code, origin] = ["code", "origin"].map(|name| folder.join(name));
    fs::remove_dir_all(&code).unwrap();
    fs::create_dir(&origin).unwrap();
    git(&origin, &["init", "--quiet"]);
    let commit = |repository: &Path, version: &str| {
        fs::write(repository.join("version"), version).unwrap();
        git(repository, &["add", "version"]);
        git(repository, &["commit", "--quiet", "-m", version]);
        git(repository, &["rev-parse", "HEAD"])
    };
    let first = commit(&origin, "third");
    git(&folder, &["clone", "--quiet", "origin", "code"]);
    let second = commit(&origin, "fourth");
    let other = (lead + 1) % 3;
    let pulled = order(&site, other, &["pull", "london", "--reload"]);
    assert_eq!((pulled.0, pulled.1.contains(&second)), (0, true), "{}", pulled.1);
    assert_eq!(last(&mut site, 1), "begins as fourth at");
    assert_eq!(site.done(lead, &["show", "london"])["commit"], *second);

    let theirs = folder.join("theirs");
    git(&folder, &["clone", "--quiet", "origin", "theirs"]);

    assert_eq!(git(&code, &["rev-parse", "HEAD"]), second, "a writable clone moves too");

    // A pull does not follow a rewritten history, and the old version goes on. A reset does.
    git(&origin, &["reset", "--quiet", "--hard", &first]);
    commit(&origin, "fifth");
    let (code, said) = order(&site, lead, &["pull", "london", "--reload"]);
    assert_eq!((code, said.contains("does not continue")), (1, true), "{said}");
    let status = known_status(&mut site);
    assert_eq!(status[1]["how"]["restarts"], 1, "{status}");
    assert_eq!(site.done(lead, &["show", "london"])["commit"], *second);
    let (code, said) = order(&site, lead, &["reset", "london", &first, "--reload"]);
    assert_eq!((code, said.contains(&first)), (0, true), "{said}");
    assert_eq!(last(&mut site, 1), "begins as third at");
    assert_eq!(order(&site, lead, &["reset", "london", "--", "--hard"]).0, 1, "that is no commit");

    // The group takes it over, on a host that has not heard of the newest version yet.
    fs::write(folder.join("edge-london/modules/code/.objects/config.lock"), "").unwrap();
    let branch = git(&origin, &["branch", "--show-current"]);
    let (code, said) = order(&site, lead, &["reset", "london", &branch, "--reload"]);
    assert_eq!(code, 0, "{said}");
    assert_eq!(last(&mut site, 1), "begins as fifth at");
    let drivers = folder.join("drivers.toml");
    let text = fs::read_to_string(&drivers).unwrap();
    assert_eq!(fs::read_to_string(theirs.join("version")).unwrap(), "fourth");
    fs::write(&drivers, text.replace("/code\"", "/theirs\"")).unwrap();
    site.done(lead, &["take-over", "london"]);
    wait_until(&mut site, "the group runs them", |status| state(status) == ["up", "up"]);
    assert_eq!(last(&mut site, 1), "begins as fifth at");
    // A withdrawn release is withdrawn on every node, before any failover.
    site.done(lead, &["restore", "london"]);
    site.until("the edge has it", edge_has);
    fs::remove_dir_all(&origin).unwrap();
    site.done(lead, &["reset", "london", &first]);
    let checkout = site.group.data(other).join("modules/code").join(&first);
    eventually("a follower's checkout", || {
        fs::metadata(&checkout).map_err(|error| error.to_string())
    });
    site.done(lead, &["take-over", "london"]);
    wait_until(&mut site, "the group runs them again", |status| state(status) == ["up", "up"]);
    assert_eq!(last(&mut site, 1), "begins as third at");

    // A node's patch does not return with the next failover.
    let text = fs::read_to_string(&drivers).unwrap();
    fs::write(
        &drivers,
        text.replace("[rules]", &format!("[rules]\nfiles = '{}'", theirs.display())),
    )
    .unwrap();
    fs::write(&new, "patch").unwrap();
    site.done(lead, &["reload", "rules", "--file", new.to_str().unwrap()]);
    assert_eq!(last(&mut site, 1), "begins as patch at");
    site.done(lead, &["restore", "london"]);
    site.until("the edge has it", edge_has);
    site.done(lead, &["take-over", "london", "--wait", "40"]);
    wait_until(&mut site, "the group runs them once more", |status| state(status) == ["up", "up"]);
    assert_eq!(last(&mut site, 1), "begins as third at");

    // Without the recorded commit, no other code runs in its place.
    site.done(lead, &["edit", "london", "--commit", "v6"]);
    let (code, said) = order(&site, lead, &["reload", "rules"]);
    assert_eq!((code, said.contains("v6 is not checked out")), (1, true), "{said}");
    let setting = format!("--set=edge.drivers={}", drivers.display());
    let finds = |site: &Site, text: &str| {
        eventually(text, || {
            let report = out(&site.group.run(other, "doctor", &[&setting, "--timeout-ms=100"]));
            if report.contains(text) { Ok(()) } else { Err(report) }
        });
    };
    finds(&site, "cannot check out commit v6");
    git(&theirs, &["tag", "v6", &commit(&theirs, "sixth")]);
    wait_until(&mut site, "it has the code", |status| {
        status[1]["how"]["line"] == "begins as sixth at"
    });
    assert_eq!(how(&mut site, 1)["unmanaged_code"], false);

    // A host that names no repository runs its installed code, and says so while a commit is recorded.
    let text = fs::read_to_string(&drivers).unwrap();
    fs::write(&drivers, text.replace("repository", "# repository")).unwrap();
    site.done(lead, &["edit", "london", "--commit", &first]);
    site.done(lead, &["reload", "rules"]);
    assert_eq!(last(&mut site, 1), "begins as sixth at");
    eventually("the status names unmanaged code", || {
        let (_, said) = order(&site, lead, &["status", "london"]);
        if said.contains("unmanaged code") { Ok(()) } else { Err(said) }
    });
    finds(&site, "has no `repository`");
    site.done(lead, &["edit", "london", "--commit", ""]);
    site.done(lead, &["reload", "rules"]);
    assert_eq!(how(&mut site, 1)["unmanaged_code"], false);

    git(&theirs, &["remote", "set-url", "origin", "../code"]);
    fs::write(&drivers, &text).unwrap();
    site.done(lead, &["edit", "london", "--commit", &branch]);
    finds(&site, "it is a branch");
    fs::write(&drivers, text.replacen("/theirs", "/code", 1)).unwrap();
    site.done(lead, &["edit", "london", "--commit", &first]);
    finds(&site, "no driver names");
}

#[test]
fn edge_reports_its_code_and_catches_up_on_a_missed_reload() {
    let mut site = site();
    let lead = site.leader();
    let other = (lead + 1) % 3;
    let code = site.group.path().join("code");
    git(&code, &["init", "--quiet"]);
    let [good, bad] = ["good", "bad"].map(|version| {
        fs::write(code.join("version"), version).unwrap();
        git(&code, &["add", "version"]);
        git(&code, &["commit", "--quiet", "-m", version]);
        git(&code, &["rev-parse", "HEAD"])
    });
    site.done(lead, &["reset", "london", &bad, "--reload", "--within-ms=60000"]);
    let caller = LocationCaller::new(&site.group.nodes[lead].settings.node.admin_socket, PATIENCE);
    assert_ne!(caller.edge("london").unwrap().unwrap().reload_id, 0);

    site.cut(true);
    site.until("the edge is away", |shown| shown["edge"]["connected"] == false);
    assert!(order(&site, other, &["show", "london"]).1.contains("not connected"));
    for (args, advice) in [
        (&["reload", "lamp", "--within-ms=1"][..], "repeat this command when it returns"),
        (&["reset", "london", "--within-ms=1"][..], "use `reset --defer`"),
        (&["reset", "london", "HEAD~1", "--defer"][..], "give the commit's full hash"),
    ] {
        let (exit, said) = order(&site, lead, args);
        assert!(exit == 1 && said.contains(advice), "{said}");
    }
    let absent = "1".repeat(40);
    site.done(lead, &["reset", "london", &absent, "--reload", "--defer"]);
    site.cut(false);
    let listen = format!("--set=edge.listen={}", site.door(other));
    let doctor_prints = |site: &Site, text: &str| {
        eventually(text, || {
            let report = out(&site.group.run(other, "doctor", &[&listen, "--timeout-ms=100"]));
            if report.contains(text) { Ok(()) } else { Err(report) }
        });
    };
    doctor_prints(&site, "await a reload: 2; cannot check out");
    assert_eq!(site.done(other, &["show", "london"])["edge_code"]["running"], json!([bad]));

    site.done(lead, &["edit", "london", "--commit", &good]);
    let status =
        wait_until(&mut site, "it catches up", |status| status[1]["how"]["commit"] == *good);
    assert_eq!(status[1]["how"]["restarts"], 2, "one for each reload");
    site.done(lead, &["edit", "london", "--commit", &bad]);
    doctor_prints(&site, &format!("modules run {good}, which is not the recorded commit"));

    site.done(lead, &["take-over", "london", "--wait=40"]);
    site.done(lead, &["edit", "london", "--commit", "absent"]);
    eventually("`restore` names the edge's error", || {
        let (exit, said) = order(&site, lead, &["restore", "london", "--wait=1"]);
        assert_ne!(exit, 0, "{said}");
        if said.contains("cannot check out commit absent") { Ok(()) } else { Err(said) }
    });
}

#[test]
fn edit_is_shown_until_a_reset_that_the_edge_has_not_carried_out_withdraws_it() {
    let mut site = site();
    let lead = site.leader();
    let folder = site.group.path().to_owned();
    let code = folder.join("code");
    git(&code, &["init", "--quiet"]);
    git(&code, &["add", "version"]);
    git(&code, &["commit", "--quiet", "-m", "first"]);
    let commit = git(&code, &["rev-parse", "HEAD"]);
    let drivers = folder.join("drivers.toml");
    let files = format!("[rules]\nfiles = '{}'", code.display());
    fs::write(&drivers, fs::read_to_string(&drivers).unwrap().replace("[rules]", &files)).unwrap();
    let reset = ["reset", "london", &commit, "--reload", "--within-ms=60000", "--defer"];
    site.done(lead, &reset);
    let edit = folder.join("version");
    fs::write(&edit, "edit").unwrap();
    let runs = |site: &mut Site, version: &str| {
        wait_until(site, version, |status| {
            let how = &status[1]["how"];
            how["line"] == format!("begins as {version} at") && how["edited"] == (version == "edit")
        });
    };
    for is_away in [true, false] {
        site.done(lead, &["reload", "rules", "--file", edit.to_str().unwrap()]);
        runs(&mut site, "edit");
        site.until("the edge reports it", |shown| shown["edge_code"]["edited"] == 1);
        if is_away {
            site.cut(true);
            site.until("the edge is away", |shown| shown["edge"]["connected"] == false);
            site.done(lead, &reset);
            site.cut(false);
        } else {
            site.done(lead, &["take-over", "london", "--wait=40"]);
            runs(&mut site, "first");
            site.done(lead, &reset);
            site.done(lead, &["restore", "london", "--wait=40"]);
        }
        site.until("the edge has it", edge_has);
        runs(&mut site, "first");
    }
}

#[test]
fn module_that_keeps_failing_is_reported_from_either_side() {
    let mut site = site();
    let lead = site.leader();
    site.until("no module fails", |shown| shown["failing"] == 0);
    site.done(lead, &["module", "edit", "rules", "--driver", "absent"]);
    let drivers =
        format!("--set=edge.drivers={}", site.group.path().join("drivers.toml").display());
    site.until("it fails on the edge", |shown| shown["failing"] == 1);
    site.group.wait_for_event(lead, "Q-1382");
    let report = out(&site.group.run(lead, "doctor", &[&drivers, "--timeout-ms=100"]));
    assert!(report.contains("that keep failing: 1"), "{report}");

    site.done(lead, &["take-over", "london", "--wait=40"]);
    site.kill_edge();
    site.until("it fails on the leader", |shown| {
        shown["edge"]["connected"] == false && shown["failing"] == 1
    });
    site.done(lead, &["module", "edit", "rules", "--driver", "rules"]);
    site.until("it is repaired", |shown| shown["failing"] == 0);
}

/// Somebody who listens to a module.
struct Listener(Child, Receiver<String>);

impl Listener {
    fn of(site: &Site, node: usize) -> Self {
        let mut command = quorate();
        // It must go on listening after its wait.
        command.args(["location", "debug", "lamp", "--wait=0", "--config"]);
        command.arg(&site.group.nodes[node].file).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (told, lines) = channel();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| told.send(line))
        });
        Self(child, lines)
    }

    /// The lines up to this one.
    fn until(&self, last: &str) -> Vec<String> {
        let mut lines: Vec<String> = Vec::new();
        while lines.last().is_none_or(|line| line != last) {
            let line = self.1.recv_timeout(PATIENCE);
            lines.push(line.unwrap_or_else(|_| panic!("waiting for {last:?}: {lines:?}")));
        }
        lines
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn systems_stop_forget_and_are_listened_to_wherever_they_run() {
    let mut site = site();
    let lead = site.leader();
    let listeners = [lead, (lead + 1) % 3].map(|node| Listener::of(&site, node));
    // What is changed of a module it is told, if it knows what to do then.
    site.done(lead, &["module", "edit", "lamp", "--address", "10.0.0.9:23"]);
    let data = r#"told update {"name":"lamp","index":1,"address":"10.0.0.9:23"}"#;
    for listener in &listeners {
        assert_eq!(listener.until(data), ["begins as first at", data], "it did not start again");
    }
    assert_eq!(order(&site, lead, &["update", "lamp"]), (0, "by lamp\n".into()));
    assert_eq!(order(&site, lead, &["update", "rules"]).0, 1, "it does not know that");

    let (code, said) = order(&site, lead, &["expire", "room"]);
    assert_eq!((code, &*said), (0, "lamp: by lamp\nrules: by rules\n"));
    assert_eq!(order(&site, lead, &["exec", "lamp", "end"]).0, 0);
    for listener in &listeners {
        let lines = listener.until("told end");
        assert_eq!(lines, [data, "told expire", "told end"], "once each");
    }

    // Two at once want the same, and a third the contrary: what is wanted last holds.
    let stops: Vec<_> = (0..2).map(|_| order_later(&site, lead, "stop")).collect();
    for mut stop in stops {
        assert!(stop.wait().unwrap().success());
    }
    let status = known_status(&mut site);
    assert_eq!(state(&status), ["stopped", "stopped"]);
    site.done(lead, &["take-over", "london"]);
    assert_eq!(order(&site, lead, &["start", "room"]).0, 0);
    let status = wait_until(&mut site, "they run here", |status| state(status) == ["up", "up"]);
    assert_eq!(status[0]["how"]["line"], "begins as first at 10.0.0.9:23");
    site.done(lead, &["module", "edit", "rules", "--always", "true"]);
    assert_eq!(order(&site, lead, &["stop", "room"]), (0, "stopped\n".into()));
    let status = known_status(&mut site);
    assert_eq!(state(&status), ["stopped", "up"], "one always runs");
    site.done(lead, &["restore", "london"]);
    site.until("the edge has it", edge_has);
    let status = wait_until(&mut site, "it runs there", |status| state(status)[1] == "up");
    assert_eq!(state(&status)[0], "stopped", "also on the other side");

    // The edge dies and comes back: who listens hears the module that runs then.
    assert_eq!(order(&site, lead, &["start", "room"]).0, 0);
    site.kill_edge();
    site.start_edge();
    wait_until(&mut site, "both are up again", |status| state(status) == ["up", "up"]);
    assert_eq!(order(&site, lead, &["exec", "lamp", "last"]).0, 0);
    for listener in &listeners {
        assert!(listener.until("told last").len() > 1);
    }
}

fn order_later(site: &Site, node: usize, what: &str) -> Child {
    let mut command = quorate();
    command.args(["location", what, "room", "--config"]).arg(&site.group.nodes[node].file);
    command.stdout(Stdio::null()).spawn().unwrap()
}

/// A call to a module, as another one writes it. Its timeout is long enough for a busy host.
fn call(system: &str, name: &str, method: &str) -> String {
    call_within(system, name, method, 8000)
}

/// A call that is expected to time out.
fn brief_call(system: &str, name: &str, method: &str) -> String {
    call_within(system, name, method, 500)
}

fn call_within(system: &str, name: &str, method: &str, within_ms: u32) -> String {
    json!({"system": system, "name": name, "method": method, "within_ms": within_ms}).to_string()
}

#[test]
fn modules_call_each_other_at_the_edge_and_across_the_link() {
    let mut site = site();
    let lead = site.leader();
    // Meanwhile, a request that is never answered gets all its time, which exceeds the default wait.
    let mut exec = quorate();
    exec.args(["location", "exec", "lamp", "sleep", "--within-ms=13000", "--config"]);
    exec.arg(&site.group.nodes[lead].file);
    let unanswered = thread::spawn(move || {
        let begin = Instant::now();
        (exec.output().unwrap(), begin.elapsed())
    });
    site.done(lead, &["create", "center"]);
    site.done(lead, &["system", "create", "office", "--location", "center"]);
    let clock = ["module", "create", "clock", "--system", "office", "--driver", "clock"];
    site.done(lead, &[&clock[..], &["--name", "Big Ben"]].concat());
    site.done(lead, &["take-over", "center", "--void"]);
    let deadline = Instant::now() + PATIENCE;
    while order(&site, lead, &["exec", "clock", "ring"]).0 != 0 {
        assert!(Instant::now() < deadline, "the group does not run it");
    }
    for (from, to, end) in [
        ("rules", call("room", "lamp", "dim"), "done by lamp"),
        ("rules", call("room", "lamp", "refuse"), "failed not today"),
        ("rules", brief_call("room", "lamp", "sleep"), "unknown the call may have been executed"),
        ("rules", call("office", "Big Ben", "ring"), "done by Big Ben"),
        ("rules", call("office", "Big Ben", "refuse"), "failed not today"),
        (
            "rules",
            brief_call("office", "Big Ben", "sleep"),
            "unknown the call may have been executed",
        ),
        ("clock", call("room", "rules", "look"), "done by rules"),
        (
            "clock",
            call("room", "lamp", "dim"),
            "not_done the module does not accept calls from other locations",
        ),
        ("clock", call("room", "fan", "dim"), r#"not_done system "room" has no module "fan" 1"#),
        ("rules", call("room", "lamp", "Dim it"), "not_done invalid call: bad value for `method`"),
    ] {
        let (code, said) = order(&site, lead, &["exec", from, "call", &to]);
        assert_eq!((code, said.trim()), (0, end), "{from}: {to}");
    }
    let (output, waited) = unanswered.join().unwrap();
    assert!(waited >= Duration::from_secs(13), "{waited:?}: {output:?}");
}

#[test]
fn a_module_reaches_its_own_location_while_the_link_is_down() {
    let mut site = site();
    let lead = site.leader();
    let socket = site.group.nodes[lead].settings.node.admin_socket.clone();
    // It has all of them before the link is cut, and begins with the calls after that.
    let calls = [call("room", "lamp", "dim"), brief_call("office", "clock", "ring")];
    let tasks = [("wait", ""), ("call", &*calls[0]), ("call", &*calls[1])];
    for (number, (method, text)) in (1..).zip(tasks) {
        let mut order = json!({"module": "rules", "method": method, "text": text});
        (order["order"], order["within_ms"]) = (number.into(), 60_000.into());
        let taken = ask_value(&socket, &format!("task {order}")).unwrap();
        assert_eq!(taken["asked"], true, "{taken}");
    }
    assert_eq!(state(&known_status(&mut site)), ["up", "up"], "asked after them");
    site.cut(true);
    let folder = site.group.path().to_owned();
    let wait_for = |file: &str, what: &str| {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let text = fs::read_to_string(folder.join(file)).unwrap_or_default();
            if text.contains(what) {
                break;
            }
            assert!(Instant::now() < deadline, "waiting for {what:?}: {text}");
            sleep(Duration::from_millis(20));
        }
    };
    wait_for("edge.out", "the leader is not responding");
    fs::write(folder.join("code/go"), "").unwrap();
    let ends =
        ["done by lamp", "not_done the owner of the location was not reachable before the timeout"];
    for end in ends {
        wait_for("edge-london/modules/rules.log", &format!("heard {end}\n"));
    }
    site.cut(false);
    site.until("the edge is back", edge_has);
    for (number, end) in (2..).zip(ends) {
        let deadline = Instant::now() + PATIENCE;
        let told = loop {
            let told = ask_value(&socket, &format!("tasks {number}")).unwrap();
            if !told["end"].is_null() {
                break told;
            }
            assert!(Instant::now() < deadline, "task {number} does not end");
            sleep(Duration::from_millis(20));
        };
        let told = &told["end"];
        assert_eq!((&told["end"], &told["text"]), (&json!("done"), &json!(end)));
        assert!(told["token"].is_string(), "with what authority: {told}");
    }
}
