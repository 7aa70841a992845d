//! Independent implementations read what the nodes send.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Read;
use std::net::UdpSocket;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate::subscription::mold::{self, Header};

use super::{Feed, login, publish};
use crate::group::{Folder, PATIENCE, err, numbered, out};
use crate::programs::installed;

/// Runs `nasdaq-soup-tail` until it has printed `count` messages, and returns their lines.
fn soup_tail(feed: &Feed, node: usize, arguments: &[&str], count: usize) -> Vec<String> {
    let path = feed.group.path().join("soup-tail");
    let mut tail = Command::new("nasdaq-soup-tail");
    tail.args(["-h", "127.0.0.1", "-t", "1", "-p", &feed.addresses[node].port().to_string()]);
    tail.args(arguments).env("PYTHONUNBUFFERED", "1").stdin(Stdio::null());
    let mut child = tail.stdout(File::create(&path).unwrap()).spawn().unwrap();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let text = fs::read_to_string(&path).unwrap();
        let ended = child.try_wait().unwrap().is_some() || Instant::now() > deadline;
        if ended || text.matches("\n\n").count() >= count {
            let _ = child.kill();
            child.wait().unwrap();
            return text.split_terminator("\n\n").map(str::to_owned).collect();
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The session name with which a node accepts a login.
fn session(feed: &Feed, login: &[u8]) -> String {
    let mut accepted = [0; 33];
    feed.connect(0, login).read_exact(&mut accepted).unwrap();
    String::from_utf8(accepted[3..13].into()).unwrap()
}

#[test]
fn nasdaq_client_logs_in_reads_and_resumes_on_another_node() {
    if !installed("nasdaq-soup-tail") {
        return;
    }
    let mut feed = Feed::start(2, &[]);
    let [_, user, password] = feed.issue("alice");
    // This client reads the length as a signed number, and takes longer messages as empty.
    let longest = "x".repeat(32_766);
    let mut caller = feed.group.client("publisher");
    for command in ["one", "two", "three", &longest] {
        caller.call(command.as_bytes());
    }
    feed.group.settle();
    let first = soup_tail(&feed, 0, &["-U", &user, "-P", &password, "-S", "commands"], 2);
    assert_eq!(first[..2], ["1 : b'one'", "2 : b'two'"]);
    let session = session(&feed, &login(&user, &password, "commands", 1));
    feed.group.kill(0);
    let resumed =
        soup_tail(&feed, 1, &["-U", &user, "-P", &password, "-S", &session, "-s", "3"], 2);
    assert!(resumed == ["3 : b'three'".to_owned(), format!("4 : b'{longest}'")], "{resumed:.80?}");
}

/// Decodes payloads that were sent to (`I`) or from (`O`) port 7100. Returns a line per packet.
fn tshark(transport: &str, protocol: &str, packets: &[(char, &[u8])], fields: &[&str]) -> String {
    let mut dump = String::new();
    for (direction, bytes) in packets {
        write!(dump, "{direction}\n000000").unwrap();
        for byte in *bytes {
            write!(dump, " {byte:02x}").unwrap();
        }
        dump.push('\n');
    }
    let folder = Folder::new();
    let (dump, capture) = (folder.write("dump", dump), folder.path().join("capture"));
    let mut convert = Command::new("text2pcap");
    convert.args(["-q", "-D", if transport == "tcp" { "-T" } else { "-u" }, "40000,7100"]);
    assert!(convert.arg(dump).arg(&capture).output().unwrap().status.success());
    let mut tshark = Command::new("tshark");
    tshark.args(["-d", &format!("{transport}.port==7100,{protocol}"), "-T", "fields", "-r"]);
    tshark.arg(capture).args(fields.iter().chain(&["_ws.expert"]).flat_map(|field| ["-e", field]));
    let output = tshark.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    out(&output)
}

#[test]
fn tshark_decodes_soupbintcp() {
    if !installed("tshark") {
        return;
    }
    let mut feed = Feed::start(1, &[]);
    let [_, user, password] = feed.issue("alice");
    let mut caller = feed.group.client("publisher");
    for command in [b"one", b"two", b"six"] {
        caller.call(command);
    }
    let request = login(&user, &password, "commands", 2);
    let mut answer = [0; 33 + 6 + 6 + 3];
    feed.connect(0, &request).read_exact(&mut answer).unwrap();
    let fields = ["soupbintcp.packet_type", "soupbintcp.session", "soupbintcp.message"];
    let decoded = tshark("tcp", "soupbintcp", &[('I', &request), ('O', &answer)], &fields);
    let session = str::from_utf8(&answer[3..13]).unwrap();
    assert_eq!(
        decoded,
        format!("'L'\t  commands\t\t\n'A','S','S','H'\t{session}\t74776f,736978\t\n")
    );
}

#[test]
fn mold_publishes_and_answers_listed_networks() {
    let mut feed = Feed::found(1, &[]);
    let bind = |ip: &str| {
        let socket = UdpSocket::bind((ip, 0)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    };
    let receive = |socket: &UdpSocket| {
        let mut bytes = vec![0; 65_536];
        let length = socket.recv(&mut bytes).unwrap();
        bytes.truncate(length);
        bytes
    };
    let (receiver, listed, unlisted) = (bind("127.0.0.1"), bind("127.0.0.1"), bind("127.0.0.2"));
    let server = feed.group.free_address();
    let destination = format!("output.mold.destination={}", receiver.local_addr().unwrap());
    let requests = format!("output.mold.listen={server}");
    let networks = "output.mold.request_networks=127.0.0.0/31";
    feed.group
        .start_node_with(0, &["output.mold.stream=commands", &destination, &requests, networks]);
    publish(&mut feed.group.client("publisher"), 1..=50, 100);

    let mut next = 1;
    let heartbeat = loop {
        let datagram = receive(&receiver);
        let (header, body) = Header::read(&datagram).unwrap();
        assert!(header.number == next && datagram.len() <= 1472);
        for message in mold::messages(body).unwrap() {
            assert_eq!(message, numbered(next, 100));
            next += 1;
        }
        assert_eq!(next - header.number, u64::from(header.count));
        if header.number == 51 {
            break header;
        }
    };

    let request = Header { number: 7, count: 2, ..heartbeat }.to_bytes();
    unlisted.send_to(&request, &server).unwrap();
    listed.send_to(&request, &server).unwrap();
    let answer = receive(&listed);
    assert_eq!(mold::messages(&answer[20..]).unwrap(), [numbered(7, 100), numbered(8, 100)]);
    unlisted.set_nonblocking(true).unwrap();
    assert!(unlisted.recv(&mut [0; 20]).is_err(), "an unlisted network got an answer");

    if installed("tshark") {
        let packets = [('O', &answer[..]), ('O', &heartbeat.to_bytes())];
        let fields = ["moldudp64.session", "moldudp64.sequence", "moldudp64.msglen"];
        let session = str::from_utf8(&heartbeat.session).unwrap();
        let expected = format!("{session}\t7\t100,100\t\n{session}\t51\t\t\n");
        assert_eq!(tshark("udp", "moldudp64", &packets, &fields), expected);
    }
}
