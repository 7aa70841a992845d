//! The web console of real groups: in headless Chromium, and its guards over plain HTTP.

mod deployment;
mod sites;

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::browser::{Browser, Reply, http};
use crate::group::polling::eventually;
use crate::group::{Group, err, quorate, send_signal};

/// Would run a script, or add an element, if the page took it for markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>";
const JSON: &str = "Content-Type: application/json";

/// A group whose nodes serve the console.
struct Served {
    group: Group,
    addresses: Vec<String>,
}

impl Served {
    fn start(nodes: u16, set: &[&str]) -> Self {
        let mut group = Group::found(nodes, "echo", &[]);
        let addresses: Vec<_> = (0..nodes).map(|_| group.free_address()).collect();
        for (node, address) in addresses.iter().enumerate() {
            let listen = format!("http.listen={address}");
            group.start_node_with(node, &[set, &[listen.as_str()]].concat());
        }
        let mut served = Self { group, addresses };
        served.leader();
        served
    }

    fn leader(&mut self) -> usize {
        let statuses = self.group.wait_until("all nodes follow one leader", |statuses| {
            let Some(leader) = statuses.iter().find(|status| status["role"] == "leader") else {
                return false;
            };
            let follows = |status: &Value| status["leader"] == leader["node"];
            statuses.iter().all(|status| status["quorum"] == true && follows(status))
        });
        statuses[0]["leader"].as_u64().unwrap() as usize
    }

    fn run(&mut self, subcommand: &str, args: &[&str]) {
        let leader = self.leader();
        let output = self.group.run(leader, subcommand, args);
        assert!(output.status.success(), "{}", err(&output));
    }

    /// Issues a credential, and returns its secret.
    fn operator(&mut self, name: &str, role: &str) -> String {
        let folder = self.group.path().to_owned();
        self.run("operator", &["issue", name, "--role", role, "--dir", folder.to_str().unwrap()]);
        let text = std::fs::read_to_string(folder.join(format!("{name}.operator"))).unwrap();
        text.parse::<toml::Table>().unwrap()["secret"].as_str().unwrap().to_owned()
    }

    fn request(&self, node: usize, start: &str, headers: &[&str], body: &str) -> Reply {
        http(&self.addresses[node], start, headers, body).unwrap()
    }

    /// The entry of `node` in the leader's member list.
    fn member(&mut self, node: usize) -> Value {
        let leader = self.leader();
        let output = self.group.run(leader, "members", &["--json"]);
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["members"][node].take()
    }
}

fn bearer(secret: &str) -> String {
    format!("Authorization: Bearer {secret}")
}

fn button(row: &str, action: &str) -> String {
    format!("{row} [data-action={action}]")
}

fn member(node: usize) -> String {
    format!("#member-{node}")
}

/// Confirms the open dialog, and waits for the notice of success.
fn confirm(browser: &Browser, notice: &str) {
    browser.click("dialog [type=submit]");
    browser.wait_for("#notice", notice);
}

fn cancel(browser: &Browser) {
    browser.click("dialog [type=button]");
}

fn log_in(browser: &Browser, secret: &str, name: &str) {
    browser.fill("dialog [name=secret]", secret);
    browser.click("dialog [type=submit]");
    browser.wait_for("#session", name);
}

#[test]
fn operator_runs_a_group_from_the_browser_and_a_viewer_cannot() {
    crate::group::allow_forked_histories();
    let mut served = Served::start(3, &[]);
    let Some(browser) = Browser::start(served.group.free_address()) else { return };
    let (viewer, operator) = (served.operator("vera", "view"), served.operator("otto", "unsafe"));
    served.run("location", &["create", "oslo", "--name", MARKUP]);
    let first = served.leader();
    let (own, other) = ((first + 1) % 3, (first + 2) % 3);
    browser.open(&format!("http://{}/", served.addresses[own]));
    browser.wait_for(&format!("{} .badge", member(first)), "leader");
    browser.wait_for("#timeline", "Log in to see");

    // An action asks for a login, and the node refuses a viewer.
    browser.click(&button(&member(other), "transfer"));
    browser.fill("dialog [name=secret]", "wrong");
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog .error", "secret");
    log_in(&browser, &viewer, "vera");
    browser.wait_for("dialog", "Transfer leadership to");
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog .error", "needs the role operate");
    cancel(&browser);
    browser.wait_for("#timeline", "permission denied for vera");
    assert_eq!(served.leader(), first);

    // Nothing happens without a confirmation.
    browser.click(&button("header", "logout"));
    browser.click(&button("header", "login"));
    log_in(&browser, &operator, "otto");
    browser.click(&button(&member(other), "remove"));
    cancel(&browser);

    browser.click(&button(&member(other), "transfer"));
    confirm(&browser, &format!("node-{other} is the leader"));
    assert_eq!(served.leader(), other);
    browser.wait_for(&format!("{} .badge", member(other)), "leader");
    browser.wait_for(".terms li", &format!("node-{other}"));
    let events = served.group.events(own);
    let audit = events.lines().find(|line| line.contains("Q-1140") && line.contains("transfer"));
    assert!(
        audit.is_some_and(|line| line.contains("otto") && line.contains("127.0.0.1")),
        "{events}"
    );
    assert_eq!(served.member(other)["role"], "voter");

    browser.click(&button(&member(own), "priority"));
    browser.click("dialog option[value='2']");
    confirm(&browser, "is high");
    assert_eq!(served.member(own)["priority"], 2);

    browser.click(&button("main", "durability"));
    browser.click("dialog [name=follower] option[value=disk]");
    confirm(&browser, "disk/disk");
    assert_eq!(served.group.status(other).unwrap()["controls"]["durability"]["value"], "disk/disk");

    browser.click(&button("main", "snapshot"));
    confirm(&browser, "Snapshot taken");
    assert!(served.group.status(own).unwrap()["snapshot"]["newest"].is_object());

    // Names and event texts stay text.
    browser.click(&button("main", "add"));
    browser.fill("dialog [name=name]", MARKUP);
    browser.fill("dialog [name=data]", &served.group.free_address());
    confirm(&browser, "Node 3 was added");
    browser.click(&button(&member(3), "remove"));
    for selector in ["#member-3", "#location-oslo", "#timeline", "dialog"] {
        browser.wait_for(selector, MARKUP);
    }
    assert_eq!(browser.evaluate("document.querySelectorAll('main img, dialog img').length"), 0);
    confirm(&browser, "was removed");
    assert_eq!(served.member(3)["role"], "removed");

    served.run("member", &["demote", &first.to_string()]);
    browser.click(&button(&member(own), "solo"));
    confirm(&browser, "may continue alone");
    assert_eq!(served.member(own)["solo"], true);
    browser.wait_for(&member(own), "Revoke solo");
    browser.click(&button(&member(own), "solo"));
    confirm(&browser, "no longer continues alone");
    browser.click(&button(&member(first), "promote"));
    confirm(&browser, "is a voter");
    assert_eq!(served.member(first)["role"], "voter");

    // The page follows a failover.
    assert_eq!(served.leader(), other);
    served.group.kill(other);
    browser.wait_for(&member(other), "unreachable");
    let next = served.leader();
    browser.wait_for(&format!("{} .badge", member(next)), "leader");
    browser.wait_for("#identity", "Degraded");

    // The last survivor continues alone.
    served.group.kill(first);
    browser.wait_for("#identity", "No quorum");
    browser.click(&button("#banners", "recover"));
    browser.click("dialog [type=submit]");
    browser.fill("dialog [name=name]", &format!("node-{own}"));
    confirm(&browser, "continues in generation");
    assert_eq!(served.leader(), own);
    browser.wait_for("#summary", "1 of 1");

    served.group.kill(own);
    browser.wait_for("#identity", "Disconnected");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn page_shows_nothing_old_as_current() {
    let mut served = Served::start(3, &[]);
    let Some(browser) = Browser::start(served.group.free_address()) else { return };
    let secret = served.operator("otto", "unsafe");
    let first = served.leader();
    let own = (first + 1) % 3;
    let other = (first + 2) % 3;
    let page = format!("http://{}/", served.addresses[own]);
    browser.open(&format!("{page}#login={secret}"));
    browser.wait_for("#session", "otto");

    served.group.signal(own, "STOP");
    browser.wait_for("#banners", "has not answered yet");
    served.group.signal(own, "CONT");
    eventually("the follower shows the leader's time", || {
        let leader = served.leader();
        let state = served.request(own, "GET /console/api/state", &[], "").body;
        let since = served.group.status(leader).unwrap()["since"].take();
        let shown = serde_json::from_str::<Value>(&state).unwrap()["status"]["since"].take();
        if shown == since { Ok(()) } else { Err(format!("{shown} is not {since}")) }
    });

    browser.click(&button("main", "durability"));
    served.run("set", &["durability", "memory/disk"]);
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog", "meanwhile changed to memory/disk");
    cancel(&browser);

    browser.click(&button("main", "add"));
    browser.fill("dialog [name=data]", "127.0.0.1:99999");
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog .error", "must be from 1 to 65535");
    cancel(&browser);

    browser.click(&button(&member(other), "transfer"));
    served.group.signal(other, "STOP");
    browser.click("dialog [type=submit]");
    browser.wait_for("dialog .error", "node");
    assert!(!browser.text("dialog .error").contains("may still take effect"));
    served.group.signal(other, "CONT");
    cancel(&browser);

    browser.wait_for(&member(other), "Make leader");
    let priority = button(&member(other), "priority");
    browser.evaluate(&format!("document.querySelector('{priority}').focus()"));
    served.run("transfer", &["--to", &other.to_string()]);
    browser.wait_for(&format!("{} .badge", member(other)), "leader");
    assert_eq!(browser.text("#members :focus"), "Priority");

    let history = "import(new URL('console/history.js', location.href).href)";
    let samples = format!("{history}.then(({{ History }}) => new History().samples[0].time)");
    let oldest = browser.evaluate(&samples);
    browser.open(&page);
    assert_eq!(browser.evaluate(&samples), oldest);
}

#[test]
fn timeline_keeps_details_behind_a_click_and_remedies_in_view() {
    let mut served = Served::start(1, &[]);
    let Some(browser) = Browser::start(served.group.free_address()) else { return };
    let secret = served.operator("otto", "operate");
    browser.open(&format!("http://{}/#login={secret}", served.addresses[0]));
    browser.wait_for(".events", "started: the log ends at entry");
    assert!(!browser.text(".events").contains("diagnostics"));
    browser.wait_for(".events", "this node leads in term");

    // The open row stays open, and keeps the focus, when newer events arrive above it.
    browser.click(".events li[data-key*=diagnostics] summary");
    browser.wait_for(".events [open]", "diagnostics: recovery");
    browser.wait_for(".events [open] dl", "tail");
    served.run("snapshot", &[]);
    browser.wait_for(".events", "took a snapshot at entry");
    assert!(!browser.text(".events").contains("state hash"));
    assert!(browser.text(".events [open] > summary:focus").contains("Q-1191"));
    assert_eq!(browser.evaluate("document.querySelectorAll('.events [open]').length"), 1);

    let headline = |event: Value| {
        let view = format!("timelineView([{event}], 'all', String)[1]");
        let text = format!("{view}.querySelector('summary').lastChild.textContent");
        let module = "import(new URL('console/timeline.js', location.href).href)";
        browser.evaluate(&format!("{module}.then(({{ timelineView }}) => {text})"))
    };
    let certificate = "MIIB8TCC".repeat(80);
    let order = format!("certificate install 2 {certificate}");
    let text = format!("caller ann sent admin command {order:?}: refused: too old; renew it");
    let details = json!({"who": "ann", "order": order});
    assert_eq!(
        headline(json!({"code": "Q-1140", "text": text, "details": details})),
        r#"ann sent "certificate install 2 …": refused: too old; renew it"#
    );
    let text = format!(r#"node 3 ("a; b") sent {certificate} (a=1 b=2); ignoring it. Restart it"#);
    assert_eq!(headline(json!({"text": text})), r#"node 3 ("a; b") sent …"#);
    assert_eq!(
        headline(json!({"severity": "warning", "text": text})),
        r#"node 3 ("a; b") sent … (a=1 b=2); ignoring it. Restart it"#
    );
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

/// Ends the demo if the test fails.
struct Demo(Child);

impl Drop for Demo {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            send_signal(self.0.id(), "TERM");
            let _ = self.0.wait();
        }
    }
}

#[test]
fn demo_shows_its_load_and_hands_over_its_location_until_interrupted() {
    // Only reserves a port.
    let ports = Group::found(1, "echo", &[]);
    let Some(browser) = Browser::start(ports.free_address()) else { return };
    let mut command = quorate();
    command.args(["demo", "--console", "--json", "--rate", "300", "--service", "echo"]);
    let mut demo = Demo(command.stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(demo.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let announced: Value = serde_json::from_str(&line).unwrap();
    browser.open(announced["url"].as_str().unwrap());
    browser.wait_for("#session", "demo");
    assert_eq!(browser.evaluate("location.hash"), "", "the secret leaves the address bar");
    for chart in ["#rate", "#latency"] {
        eventually("the chart shows a value above zero", || {
            let value = browser.text(&format!("{chart} .legend b"));
            if value.starts_with(|c| ('1'..='9').contains(&c)) { Ok(()) } else { Err(value) }
        });
    }

    let (row, owner) = ("#location-london", "#location-london .badge");
    browser.wait_for(owner, "edge");
    browser.wait_for(row, "edge needs no checkout");
    browser.click(&button(row, "takeOver"));
    confirm(&browser, "The cluster owns london");
    browser.wait_for(owner, "group");
    browser.click(&button(row, "restore"));
    confirm(&browser, "The edge owns london");
    browser.wait_for(owner, "edge");
    assert_eq!(browser.errors(), Vec::<Value>::new());

    send_signal(demo.0.id(), "INT");
    assert!(demo.0.wait().unwrap().success());
    for node in announced["nodes"].as_array().unwrap() {
        assert!(!std::fs::exists(format!("/proc/{}", node["process"].as_u64().unwrap())).unwrap());
    }
}

#[test]
fn commands_need_a_login_and_the_consoles_own_origin() {
    let mut served = Served::start(1, &[]);
    let login = bearer(&served.operator("otto", "operate"));
    let snapshot = json!({"line": "snapshot"}).to_string();
    let command = |headers: &[&str]| {
        served.request(0, "POST /console/api/command", headers, &snapshot).status
    };
    assert_eq!(command(&[JSON]), 401);
    assert_eq!(command(&[JSON, &bearer("wrong")]), 401);
    assert_eq!(command(&[JSON, &login, "Origin: http://other.example"]), 403);
    assert_eq!(command(&[JSON, &login, "Sec-Fetch-Site: cross-site"]), 403);
    assert_eq!(
        command(&[JSON, &login, "Host: other.example", "Origin: http://other.example"]),
        403
    );
    assert_eq!(command(&["Content-Type: text/plain", &login]), 415);
    assert_eq!(served.request(0, "GET /console/api/command", &[&login], "").status, 405);
    assert_eq!(served.request(0, "POST /console/api/command", &[JSON, &login], "[").status, 400);
    let snapshots = || served.group.events(0).matches(r#""order":"snapshot""#).count();
    assert_eq!(snapshots(), 0);
    assert_eq!(command(&[JSON, &login, &format!("Origin: http://{}", served.addresses[0])]), 200);
    assert_eq!(snapshots(), 1);

    let state = |headers: &[&str]| {
        let reply = served.request(0, "GET /console/api/state", headers, "");
        serde_json::from_str::<Value>(&reply.body).unwrap()
    };
    let anonymous = state(&[]);
    assert_eq!(anonymous["members"][0]["role"], "leader");
    assert_eq!(
        anonymous["waits"],
        json!({"timers_waiting_ms": 0, "holds_calls": 0, "calls_held": 0})
    );
    assert!(anonymous["events"].is_null() && anonymous["locations"].is_null(), "{anonymous}");
    assert_eq!(state(&[&login])["locations"], json!([]));

    let page = served.request(0, "GET /", &[], "");
    for rule in ["default-src 'none'", "script-src 'self';", "frame-ancestors 'none'"] {
        assert!(page.head.contains(rule), "{}", page.head);
    }
}

#[test]
fn setting_http_hosts() {
    let served = Served::start(1, &["http.hosts=console.example"]);
    for start in ["GET /", "GET /console/api/state"] {
        assert_eq!(served.request(0, start, &["Host: console.example:7200"], "").status, 200);
        let refused = served.request(0, start, &["Host: other.example:7200"], "");
        assert!(refused.status == 403 && refused.body.contains("http.hosts"), "{refused:?}");
    }
}
