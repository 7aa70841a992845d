//! Browser panels: the HTTPS API of a node and of an edge, and the example page.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use quorate::Engine;
use quorate::config::ConfigBuilder;
use quorate::locations::{LocationModule, ModuleContext, OwnModules};
use quorate::service::Echo;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::group::polling::eventually;
use crate::group::{Group, SMALL, err, out, quorate};
use crate::location::Location;
use crate::programs::installed;

/// One node, and an edge that runs the module `light`. Both serve HTTPS.
struct Room {
    site: Location,
    node: String,
    edge: String,
}

impl Room {
    fn start() -> Self {
        let site = Location::of(Group::found(1, "echo", SMALL));
        let mut room =
            Self { node: site.group.free_address(), edge: site.group.free_address(), site };
        let web = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(room.certificate(), web.cert.pem() + &web.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(room.certificate(), fs::Permissions::from_mode(0o600)).unwrap();
        room.start_node();
        room.site.create_london();
        room.site.done("edit london --timeout 10s");
        room.site.done("module create light --system room --driver live");
        room.site.edge_flags = vec![
            format!("--https={}", room.edge),
            format!("--https-certificate={}", room.certificate()),
        ];
        room.site.start_edge(quorate());
        room.site.until("exec light on", "by edge");
        room
    }

    fn certificate(&self) -> String {
        self.site.group.path().join("web.pem").display().to_string()
    }

    fn start_node(&mut self) {
        let mut program = quorate();
        program
            .env("QUORATE_HTTP_LISTEN", &self.node)
            .env("QUORATE_HTTP_CERTIFICATE", self.certificate());
        self.site.start_node(0, program);
        self.site.wait_for_leader();
    }

    fn client(&self, line: &str) -> String {
        let output = quorate()
            .current_dir(self.site.group.path())
            .arg("client")
            .args(line.split(' '))
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", err(&output));
        out(&output).trim().to_owned()
    }

    /// Creates a client that is signed with the secret of `london`.
    fn token(&self, name: &str, arguments: &str) -> String {
        let keys = "--secret-file london/secret --trust london/trust.pem";
        let places = format!("--edge {} --nodes {}", self.site.clients, self.site.nodes());
        self.client(&format!("new {arguments} --name {name} {keys} {places} --to {name}"));
        self.client(&format!("token --file {name}"))
    }

    fn curl(&self, token: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--noproxy",
            "*",
            "--cacert",
            &self.certificate(),
            "--oauth2-bearer",
            token,
        ]);
        curl
    }

    /// Returns the answer, with the HTTP status as `code`.
    fn ask(&self, server: &str, path: &str, token: &str, body: &Value) -> Value {
        let mut curl = self.curl(token);
        if !body.is_null() {
            curl.args(["-d", &body.to_string()]);
        }
        let output =
            curl.args(["-w", "%{http_code}", &format!("https://{server}{path}")]).output().unwrap();
        let text = out(&output);
        let (answer, code) = text.rsplit_once('\n').unwrap_or_else(|| panic!("{}", err(&output)));
        let mut answer: Value = serde_json::from_str(answer).unwrap();
        answer["code"] = code.into();
        answer
    }

    /// The module ignores these calls, so they pile up even on a slow host. The edge stays busy afterwards.
    fn assert_edge_refuses_a_flood(&self, token: &str) {
        let call = |ms: u32| json!({"module": "light", "method": "ignore", "within_ms": ms});
        let mut floods = Vec::new();
        eventually("a refusal", || {
            // Many more handshakes at once would time out on a slow host.
            let mut curl = self.curl(token);
            curl.args(["--parallel", "--parallel-immediate", "-d", &call(25_000).to_string()]);
            curl.arg(format!("https://{}/location/exec?[1-16]", self.edge));
            floods.push(curl.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
            let answer = self.ask(&self.edge, "/location/exec", token, &call(1));
            if answer["code"] == "429" { Ok(()) } else { Err(answer.to_string()) }
        });
        for mut flood in floods {
            flood.kill().unwrap();
            flood.wait().unwrap();
        }
    }

    fn until(&self, server: &str, token: &str, key: &str, wanted: &str) -> Value {
        eventually(wanted, || {
            let answer = self.ask(
                server,
                "/location/exec",
                token,
                &json!({"module": "light", "method": "on"}),
            );
            if answer[key] == wanted { Ok(answer) } else { Err(answer.to_string()) }
        })
    }
}

#[test]
fn both_sides_name_the_owner_and_proxy_within_one_location() {
    if !installed("curl") {
        return;
    }
    let room = Room::start();
    let token = room.token("panel", "london");
    let setup = room.token("setup", "london --may-change");
    let foreign = room.token("foreign", "paris");
    room.site.done("create paris");
    room.site.done("system create hq");
    room.site.done("module create safe --system hq --driver live");
    room.site.until("exec safe on", "on by node-0");
    let set = |module| json!({"module": module, "fields": {"settings": {"level": 7}}});
    for (order, owner, reply) in
        [("take-over", "cluster", "on by node-0"), ("restore", "edge", "on by edge")]
    {
        room.site.done(&format!("{order} london --wait 40"));
        for server in [&room.node, &room.edge] {
            assert_eq!(room.until(server, &token, "text", reply)["owner"], owner);
            let status = room.ask(server, "/location/status?system=room", &token, &Value::Null);
            if status["side"] == owner {
                assert_eq!(status["states"]["light"]["value"], json!({"on": true}), "{status}");
            } else {
                assert!(status["states"].is_null(), "{status}");
            }
            let foreign_system =
                room.ask(server, "/location/status?system=hq", &token, &Value::Null);
            assert!(foreign_system["states"]["safe"].is_null(), "{foreign_system}");
            let other = room.ask(
                server,
                "/location/exec",
                &token,
                &json!({"module": "safe", "method": "on"}),
            );
            assert_eq!(other["end"], "not_done");
            assert_ne!(room.ask(server, "/location/set", &setup, &set("safe"))["end"], "done");
            assert_eq!(room.ask(server, "/location/set", &token, &set("light"))["end"], "not_done");
            assert_eq!(room.ask(server, "/location/status", &foreign, &Value::Null)["code"], "401");
        }
    }
    assert_eq!(room.ask(&room.edge, "/location/set", &setup, &set("light"))["end"], "done");
    room.site.until("module show light", r#"{"level":7}"#);
    assert_eq!(room.ask(&room.node, "/admin", &token, &json!("status"))["code"], "401");
    assert_eq!(room.ask(&room.edge, "/admin", &token, &json!("status"))["code"], "404");
    assert_eq!(room.ask(&room.edge, "/panel/", &token, &Value::Null)["code"], "404");
    let long = json!({"module": "light", "method": "on", "text": "x".repeat(2049)});
    assert_eq!(room.ask(&room.edge, "/location/exec", &token, &long)["code"], "400");
    room.site.until("exec light long", "the method ran, but its reply is longer");
    room.site.done("client revoke london setup");
    room.until(&room.node, &setup, "code", "401");
    room.until(&room.edge, &setup, "code", "401");
    room.assert_edge_refuses_a_flood(&token);

    // Neither the call in flight nor the next one waits for its timeout.
    room.site.signal_edge("STOP");
    let lost = room.until(&room.node, &token, "code", "200");
    assert_eq!(lost["reaches_owner"], false, "{lost}");
    assert_eq!(room.until(&room.node, &token, "code", "200")["end"], "offline");
}

struct Light(ModuleContext);

impl LocationModule for Light {
    fn run(&mut self, method: &str, _: &str) -> Result<String, String> {
        self.0.publish_state(&json!({"on": method == "on"}))?;
        Ok("x".repeat(3000))
    }
}

#[test]
fn state_of_a_process_or_a_thread_ends_with_its_module() {
    if !installed("curl") {
        return;
    }
    let mut room = Room::start();
    let token = room.token("panel", "london");
    let check = |room: &Room, server: &str| {
        let states = || {
            room.ask(server, "/location/status?system=room", &token, &Value::Null)["states"].take()
        };
        assert_eq!(states()["light"]["value"], json!({"on": true}));
        room.site.done("stop room --within-ms 40000");
        eventually("no state", || {
            let states = states();
            if states == json!({}) { Ok(()) } else { Err(states.to_string()) }
        });
        room.site.done("start room --within-ms 40000");
    };
    check(&room, &room.edge);

    room.site.group.stop(0);
    let _engine = Engine::node_of(ConfigBuilder::new().file(&room.site.group.nodes[0].file))
        .set("edge.listen", &room.site.listeners[0])
        .set("http.listen", &room.node)
        .set("http.certificate", &room.certificate())
        .modules(OwnModules::default().with("live", |context| Ok(Box::new(Light(context)))))
        .open(Echo::new())
        .unwrap();
    room.site.until("exec light where", "on edge");
    room.site.done("take-over london --wait 40");
    let answer = room.until(&room.node, &token, "end", "done");
    assert!(answer["text"].as_str().unwrap().ends_with("x [cut at 2,048 bytes]"), "{answer}");
    check(&room, &room.node);
}

#[test]
fn nearly_full_list_of_revoked_clients_is_reported_with_its_remedy() {
    let site = Location::start(1);
    site.create_london();
    for count in 1..=24 {
        site.done(&format!("client revoke london panel-{count}"));
        if matches!(count, 19 | 20) {
            let mut doctor = quorate();
            doctor.env("QUORATE_EDGE_LISTEN", &site.listeners[0]);
            doctor.args(["doctor", "--config"]).arg(&site.group.nodes[0].file);
            let report = out(&doctor.output().unwrap());
            assert_eq!(report.contains("of at most 24"), count == 20, "{report}");
        }
    }
    site.until("client revoke london panel-25", "rotate the secret");
}

#[test]
fn client_does_not_dial_a_side_again_that_has_just_timed_out() {
    let mut room = Room::start();
    room.site.done("take-over london --wait 40");
    room.site.until("exec light on", "by node-0");
    // This client looks for the edge at an address that never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    room.site.clients = silent.local_addr().unwrap().to_string();
    room.token("panel", "london");
    for _ in 0..3 {
        assert_eq!(room.client("exec light on --file panel --pass-on"), "on by node-0");
    }
    assert_eq!(silent.incoming().map_while(Result::ok).count(), 1);
}

#[test]
fn panel_reloads_without_the_cluster_and_follows_a_failover_and_a_restore() {
    let mut room = Room::start();
    let page = format!("https://{}/panel/", room.node);
    let open = |name| {
        let browser = Browser::trusting(room.site.group.free_address(), &room.certificate())?;
        let token = room.token(name, "london");
        browser.open(&format!("{page}#token={token}&system=room&servers={}", room.edge));
        browser.wait_for("#cache", "stored on the device");
        Some(browser)
    };
    let [Some(browser), Some(other)] = ["hall", "office"].map(open) else { return };
    let both_show = |state: &str| {
        browser.wait_for("#state", &format!("is {state}."));
        other.wait_for("#state", &format!("is {state}."));
    };
    let switch = |owner: &str, method: &str, side: &str| {
        browser.wait_for("#owner", &format!("Owner of london: {owner}"));
        browser.click(&format!("#{method}"));
        browser.wait_for("#result", &format!("done: {method} by {side}"));
        both_show(method);
    };
    both_show("on");

    // A stopped process answers nothing, like one behind a cut link.
    room.site.group.signal(0, "STOP");
    browser.open("about:blank");
    browser.open(&page);
    switch("edge", "off", "edge");

    room.site.group.kill(0);
    room.site.kill_edge();
    both_show("unknown");
    room.start_node();
    room.site.until("exec light where --within-ms 500", "on node-0");
    both_show("off");
    switch("cluster", "on", "node-0");

    room.site.start_edge(quorate());
    room.site.until("show london", "edge         connected");
    room.site.done("restore london --wait 40");
    room.site.until("exec light where", "on edge");
    switch("edge", "off", "edge");
    assert_eq!(browser.errors(), [Value::Null; 0]);
}

#[test]
fn doctor_reports_wrong_certificates_on_an_edge() {
    if !installed("curl") {
        return;
    }
    let mut room = Room::start();
    let until = |room: &Room, verdict: &str, text: &str| {
        eventually(text, || {
            let listen = room.site.nodes().replace("0=", "edge.listen=");
            let report = out(&room.site.group.run(0, "doctor", &["--set", &listen]));
            let fits = |line: &str| line.trim().starts_with(verdict) && line.contains(text);
            report.lines().any(fits).then_some(()).ok_or(report)
        });
    };
    let other = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
    fs::write(room.certificate(), other.cert.pem() + &other.signing_key.serialize_pem()).unwrap();
    until(&room, "note", "not valid for 127.0.0.1");

    let trust = room.site.group.path().join("london/trust.pem");
    room.curl("none")
        .arg("--cacert")
        .arg(&trust)
        .arg(format!("https://{}", room.edge))
        .output()
        .unwrap();
    until(&room, "finding", "all clients have rejected it");

    let foreign = Group::found(1, "echo", SMALL);
    fs::remove_file(&trust).unwrap();
    assert!(foreign.run(0, "cert trust", &["--to", trust.to_str().unwrap()]).status.success());
    room.site.start_edge(quorate());
    until(&room, "finding", "rejects the leader's certificate");
}
