//! Several addresses in `--remote`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Output;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use socket2::{SockFilter, SockRef};

use super::{Lab, done, fails};
use crate::group::{err, quorate};

/// Lists `first` before the lab's node.
fn run(lab: &Lab, first: &str, line: &str) -> Output {
    let mut command = quorate();
    command.args(line.split(' ')).env("QUORATE_OPERATOR", lab.file("unsafe"));
    command.args(["--remote", &format!("{first}, {}", lab.addresses[0])]).output().unwrap()
}

/// A server with the node's certificate that answers the first request with `status`, and dies after reading the second.
fn dying_node(lab: &Lab, status: &'static str) -> String {
    let pem =
        std::fs::read(lab.group.nodes[0].settings.keys.certificate.as_ref().unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(&pem).unwrap()];
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider);
    let tls = tls.with_protocol_versions(&[&rustls::version::TLS13]).unwrap().with_no_client_auth();
    let tls = tls.with_single_cert(chain, PrivateKeyDer::from_pem_slice(&pem).unwrap()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let tls = rustls::ServerConnection::new(Arc::new(tls)).unwrap();
        let mut stream =
            BufReader::new(rustls::StreamOwned::new(tls, listener.accept().unwrap().0));
        drop(listener);
        while stream.skip_until(b'\n').unwrap() > 2 {}
        stream.read_exact(&mut [0; "status".len()]).unwrap();
        let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{status}", status.len());
        stream.get_mut().write_all(answer.as_bytes()).unwrap();
        let _ = stream.skip_until(b'\n');
    });
    address
}

#[test]
fn unusable_nodes_are_skipped_but_a_change_goes_to_only_one() {
    let lab = Lab::loopback(1, &[]);
    let (dead, healthy) = (lab.group.free_address(), r#"{"quorum":true}"#);
    assert!(done(&run(&lab, &dying_node(&lab, healthy), "members")).contains("node-0"));
    fails(&run(&lab, &dying_node(&lab, healthy), "snapshot"), 3, "may have run");
    fails(&run(&lab, &dead, "stop"), 1, "acts on one node");
    fails(&run(&lab, &dead, "key reload"), 1, "acts on one node");
    assert_eq!(lab.group.events_with(0, "Q-1140"), 0);

    let skipping =
        [dead, dying_node(&lab, r#"{"quorum":false}"#), dying_node(&lab, r#"{"error":"no"}"#)];
    for first in &skipping {
        let output = run(&lab, first, "snapshot");
        done(&output);
        assert!(err(&output).contains(first), "{output:?}");
    }
    assert_eq!(lab.group.events_with(0, "Q-1140"), 3);
    assert!(done(&run(&lab, &skipping[0], "stop --cluster")).contains("stopped"));
}

#[test]
fn lost_host_is_passed_over_before_its_time_is_up() {
    const RETURN: u16 = 6;
    let lab = Lab::loopback(1, &[]);
    // The filter drops every packet.
    let lost = TcpListener::bind("127.0.0.1:0").unwrap();
    SockRef::from(&lost).attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)]).unwrap();
    let address = lost.local_addr().unwrap().to_string();
    let output = run(&lab, &address, "members");
    assert!(done(&output).contains("node-0"));
    let reason = format!("{address}: its host has not accepted the connection yet");
    assert!(err(&output).contains(&reason), "{output:?}");
}
