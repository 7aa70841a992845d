//! Headless Chromium, driven through chromedriver's `WebDriver` protocol, and the plain HTTP client that this needs.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::group::polling::eventually;
use crate::group::{Folder, PATIENCE};
use crate::programs::installed;

/// The key of an element reference, fixed by the `WebDriver` standard.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The browser may reach only the loopback address.
const FLAGS: &[&str] = &[
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--window-size=1280,1400",
];

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// In lower case.
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Sends one request. `start` is the method and the path; `Host` is `address` unless `headers` has one.
pub(crate) fn http(
    address: &str,
    start: &str,
    headers: &[&str],
    body: &str,
) -> std::io::Result<Reply> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(2 * PATIENCE))?;
    let mut lines = vec![format!("{start} HTTP/1.1"), format!("Content-Length: {}", body.len())];
    if !headers.iter().any(|header| header.starts_with("Host:")) {
        lines.push(format!("Host: {address}"));
    }
    lines.extend(headers.iter().map(ToString::to_string));
    stream.write_all(format!("{}\r\n\r\n{body}", lines.join("\r\n")).as_bytes())?;
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head)? > 2 {}
    let head = head.to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    let length = length.ok_or(std::io::ErrorKind::UnexpectedEof)?.trim().parse().unwrap();
    let mut body = String::new();
    stream.take(length).read_to_string(&mut body)?;
    Ok(Reply { status: head[9..12].parse().unwrap(), head, body })
}

pub(crate) struct Browser {
    driver: Child,
    address: String,
    session: String,
    profile: Folder,
}

impl Browser {
    /// Starts a browser whose driver listens at the free loopback `address`. `None` if it is not installed.
    pub(crate) fn start(address: String) -> Option<Self> {
        Self::start_in(address, Folder::new())
    }

    /// As [`Browser::start`], with the self-signed certificate in this PEM file in its trust store.
    pub(crate) fn trusting(address: String, certificate: &str) -> Option<Self> {
        if !installed("certutil") {
            return None;
        }
        let profile = Folder::new();
        let store = profile.path().join(".pki/nssdb");
        std::fs::create_dir_all(&store).unwrap();
        let mut add = Command::new("certutil");
        add.args(["-A", "-a", "-n", "test", "-t", "P,,", "-i", certificate, "-d"]);
        assert!(add.arg(format!("sql:{}", store.display())).status().unwrap().success());
        Self::start_in(address, profile)
    }

    fn start_in(address: String, profile: Folder) -> Option<Self> {
        if !installed("chromium") || !installed("chromedriver") {
            return None;
        }
        let mut driver = Command::new("chromedriver");
        driver.arg(format!("--port={}", address.rsplit_once(':').unwrap().1));
        driver.env("HOME", profile.path());
        driver.env("TMPDIR", profile.path()).stdout(Stdio::null()).process_group(0);
        let driver = driver.spawn().unwrap();
        let mut browser = Self { driver, address, session: String::new(), profile };
        eventually("chromedriver listens", || {
            TcpStream::connect(&browser.address).map_err(|error| error.to_string())
        });
        let mut flags = FLAGS.to_vec();
        if browser.profile.path().metadata().unwrap().uid() == 0 {
            flags.push("--no-sandbox");
        }
        let wanted = json!({"goog:chromeOptions": {"args": flags}, "goog:loggingPrefs": {"browser": "SEVERE"}});
        let session = browser.post("", &json!({"capabilities": {"alwaysMatch": wanted}})).unwrap();
        browser.session = format!("/{}", session["sessionId"].as_str().unwrap());
        Some(browser)
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let start = format!("POST /session{}{path}", self.session);
        let reply = http(&self.address, &start, &[], &body.to_string()).unwrap();
        let value = serde_json::from_str::<Value>(&reply.body).unwrap()["value"].take();
        if reply.status == 200 { Ok(value) } else { Err(value["message"].to_string()) }
    }

    pub(crate) fn open(&self, url: &str) {
        self.post("/url", &json!({"url": url})).unwrap();
    }

    /// Evaluates a JavaScript expression in the page.
    pub(crate) fn evaluate(&self, expression: &str) -> Value {
        let script = json!({"script": format!("return {expression}"), "args": []});
        self.post("/execute/sync", &script).unwrap()
    }

    /// Sends a `WebDriver` command to the element that a CSS selector finds, once the element accepts it.
    fn on_element(&self, selector: &str, command: &str, body: &Value) {
        eventually(selector, || {
            let found = self.post("/element", &json!({"using": "css selector", "value": selector}));
            let id =
                found.map_err(|error| format!("{error}\n{}", self.text("body")))?[ELEMENT].take();
            self.post(&format!("/element/{}/{command}", id.as_str().unwrap()), body)
        });
    }

    pub(crate) fn click(&self, selector: &str) {
        self.on_element(selector, "click", &json!({}));
    }

    pub(crate) fn fill(&self, selector: &str, text: &str) {
        self.on_element(selector, "clear", &json!({}));
        self.on_element(selector, "value", &json!({"text": text}));
    }

    /// The visible text of an element; empty if there is none.
    pub(crate) fn text(&self, selector: &str) -> String {
        let expression = format!("document.querySelector({})?.innerText ?? ''", json!(selector));
        self.evaluate(&expression).as_str().unwrap().to_owned()
    }

    /// Waits until an element shows `wanted`.
    pub(crate) fn wait_for(&self, selector: &str, wanted: &str) {
        eventually(&format!("{selector} shows {wanted:?}"), || {
            if self.text(selector).contains(wanted) { Ok(()) } else { Err(self.text("body")) }
        });
    }

    /// Script errors and violations of the content security policy. Failed requests are left out.
    pub(crate) fn errors(&self) -> Vec<Value> {
        let mut log = self.post("/se/log", &json!({"type": "browser"})).unwrap();
        log.as_array_mut().unwrap().drain(..).filter(|entry| entry["source"] != "network").collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = http(&self.address, &format!("DELETE /session{}", self.session), &[], "");
        let group = format!("-{}", self.driver.id());
        let _ = Command::new("kill").args(["-KILL", "--", &group]).status();
        let _ = self.driver.wait();
    }
}
