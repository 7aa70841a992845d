//! Slow, oversize and malformed requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use super::{connect, equals, exchange, get, leader, response, start, wait_for_metric};

fn refusals(reason: &str) -> String {
    format!("quorate_http_refusals_total{{reason=\"{reason}\"}}")
}

fn send(address: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = connect(address).unwrap();
    stream.write_all(bytes).unwrap();
    stream
}

fn assert_closed(mut stream: TcpStream) {
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{read:?}");
}

fn send_bad_requests(address: &str) {
    // More silent connections than the server keeps: the oldest goes, and a probe still gets in.
    let mut silent: Vec<_> = (0..260).map(|_| connect(address).unwrap()).collect();
    assert_closed(silent.remove(0));
    assert_eq!(get(address, "/healthz").unwrap().0, 200);
    drop(silent);

    let post = "POST /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n";
    let slow = [b"", &b"GET /metrics HTTP/1.1\r\nHo"[..], &[0x16, 3, 1]];
    let slow = slow.map(|bytes| send(address, bytes));
    let slow_body = send(address, format!("{post}Content-Length: 9\r\n\r\nabc").as_bytes());
    let (limit, over) = ("a".repeat(16 * 1024), "a".repeat(16 * 1024 + 1));
    for (request, status) in [
        (format!("{post}Content-Length: 16384\r\n\r\n{limit}"), 405),
        (format!("{post}Content-Length: 16385\r\n\r\n"), 413),
        (format!("{post}Transfer-Encoding: chunked\r\n\r\n4001\r\n{over}\r\n0\r\n\r\n"), 413),
        (format!("GET /metrics HTTP/1.1\r\nCookie: {limit}\r\n\r\n"), 431),
        ("\0\0 garbage\r\n\r\n".to_owned(), 400),
        ("GET /nothing HTTP/1.0\r\n\r\n".to_owned(), 404),
    ] {
        assert_eq!(exchange(address, &request).unwrap().0, status, "{request:.100}");
    }
    assert_eq!(response(slow_body).unwrap().0, 408);
    slow.into_iter().for_each(assert_closed);
}

#[test]
fn bad_requests_are_refused_while_the_group_commits() {
    let (mut group, addresses) = start(3, &[]);
    let leader = leader(&mut group);
    let (address, term) = (&addresses[leader], group.word(leader, "term"));
    let mut caller = group.client("steady");
    thread::scope(|scope| {
        let requests = scope.spawn(|| send_bad_requests(address));
        while !requests.is_finished() {
            caller.call(b"tick");
            thread::sleep(std::time::Duration::from_millis(20));
        }
    });
    caller.assert_all_applied();
    assert!(caller.done.len() > 10, "commands commit while slow requests are open");
    assert_eq!(group.word(leader, "term"), term, "there was no election");
    wait_for_metric(address, &refusals("slow"), |count| count >= 4.0);
    wait_for_metric(address, &refusals("oversize"), equals(3));
    wait_for_metric(address, &refusals("malformed"), equals(1));
    wait_for_metric(address, &refusals("evicted"), |count| count >= 1.0);
    group.wait_for_event(leader, "Q-1350");
}
