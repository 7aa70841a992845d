//! The console's panels for sites, FIX sessions and subscribers: in a browser, over HTTPS and behind nginx.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::super::EXCHANGE;
use super::venue::{PATIENT, Process, Venue, wait_until};
use super::{LOGON, order, write_private};
use crate::browser::Browser;
use crate::group::STEADY;
use crate::programs::missing;

const NGINX: &str = "/usr/sbin/nginx";

/// Serves the node's console below `/node-0/`, as the manual describes.
fn nginx(folder: &Path, listen: &str, node: &str) -> Process {
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = kinds.map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{ access_log off; {folders}
           server {{ listen {listen} ssl; ssl_certificate web.pem; ssl_certificate_key web.pem;
             location /node-0/ {{
               proxy_pass https://{node}/; proxy_ssl_protocols TLSv1.3; proxy_set_header Host $http_host;
         }} }} }}"
    );
    fs::write(folder.join("nginx.conf"), config).unwrap();
    let mut command = Command::new(NGINX);
    command.arg("-p").arg(folder).args(["-c", "nginx.conf", "-e", "nginx.log"]);
    let process = Process(command.spawn().unwrap());
    wait_until("nginx listens", || TcpStream::connect(listen).is_ok());
    process
}

/// `reach` gets the test's folder, a free address and the node's, and returns the console's address.
fn check_panels(reach: impl FnOnce(&Path, &str, &str) -> (String, Option<Process>)) {
    let sites = ["members.0.site=london", "members.1.site=paris", "threads.idle=park"];
    let mut venue = Venue::open(2, &[STEADY, &sites].concat());
    let folder = venue.group.path().to_owned();
    let certificate = folder.join("web.pem").display().to_string();
    let web = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    write_private(&certificate, web.cert.pem() + &web.signing_key.serialize_pem()).unwrap();
    let Some(browser) = Browser::trusting(venue.group.free_address(), &certificate) else { return };
    let issue = ["operator", "issue", "vera", "--role", "view", "--dir", folder.to_str().unwrap()];
    EXCHANGE.ok(&venue.group, 0, &issue, "");
    let operator = fs::read_to_string(folder.join("vera.operator")).unwrap();
    let operator = operator.parse::<toml::Table>().unwrap();
    let secret = operator["secret"].as_str().unwrap();

    let node = venue.group.free_address();
    let settings = [
        format!("http.listen={node}"),
        format!("http.certificate={certificate}"),
        format!("members.0.output={}", venue.output(0)),
    ];
    // The gateway can then subscribe only at the node that serves the page.
    venue.group.stop(1);
    venue.group.stop(0);
    venue.group.start_node_as(0, EXCHANGE.command(), &settings.each_ref().map(String::as_str));
    venue.group.start_node_as(1, EXCHANGE.command(), &[]);
    venue.group.wait_until("the site serves", |all| all.iter().any(|it| it["quorum"] == true));
    let gateway = venue.gateway(PATIENT, "");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "11=a|150=0"]);

    let (page, _proxy) = reach(&folder, &venue.group.free_address(), &node);
    browser.open(&format!("{page}console/"));
    browser.wait_for("#site-london", "active");
    browser.wait_for("#site-paris", "standby");
    browser.wait_for("#subscribers", "at node-0");
    assert!(!browser.text("body").contains("alice"), "counterparties need a login");

    browser.open(&format!("{page}#login={secret}"));
    browser.wait_for("#fix-alice", "logged on");
    browser.wait_for("#fix-alice td:nth-child(3)", "3");
    browser.wait_for("#subscribers table", "reading");

    EXCHANGE.ok(&venue.group, 0, &["fix", "suspend", "alice", "--wait", "60"], "");
    browser.wait_for("#fix-alice", "suspended");
    drop(gateway);
    browser.wait_for("#subscribers", "0 at node-0");
    venue.group.kill(1);
    browser.wait_for("#site-paris", "not ready");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}

#[test]
fn panels_follow_the_cluster_over_https() {
    check_panels(|_, _, node| (format!("https://{node}/"), None));
}

#[test]
fn panels_follow_the_cluster_behind_a_proxy() {
    if !Path::new(NGINX).exists() {
        return missing("nginx");
    }
    check_panels(|folder, listen, node| {
        (format!("https://{listen}/node-0/"), Some(nginx(folder, listen, node)))
    });
}
