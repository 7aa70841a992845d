//! A MoldUDP64 feed handler. It merges the nodes' identical feeds, and requests what all have lost.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use quorate::subscribe::mold::{self, END_OF_SESSION, Header};

use crate::Result;
use crate::capture::Capture;
use crate::cluster::check_patience;
use crate::connection::{TICK, is_timeout};
use crate::market::itch::Itch;
use crate::market::wire::Wire;

/// How long a retransmission request may stay unanswered before it is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(20);

/// Returns every message of the day, as it was received.
pub(crate) fn receive(socket: &UdpSocket, capture: &Capture) -> Result<Vec<Vec<u8>>> {
    socket.set_read_timeout(Some(TICK))?;
    let local = socket.local_addr()?;
    let mut messages: Vec<Vec<u8>> = Vec::new();
    let mut buffer = vec![0; 65_536];
    let (mut progress_at, mut requested) = (Instant::now(), (0, Instant::now()));
    // One more than the highest number that any node has announced.
    let mut announced = 1;
    while !messages.last().is_some_and(|message| is_last(message)) {
        check_patience("the feed", progress_at)?;
        let (size, from) = match socket.recv_from(&mut buffer) {
            Err(error) if is_timeout(&error) => continue,
            received => received?,
        };
        capture.udp(from, local, &buffer[..size]);
        let (header, body) = Header::read(&buffer[..size]).ok_or("a datagram is too short")?;
        if header.count == END_OF_SESSION {
            return Err("the feed's session has ended".into());
        }
        let body = mold::messages(body).ok_or("a datagram is malformed")?;
        announced = announced.max(header.number + body.len() as u64);
        for (number, message) in (header.number as usize..).zip(body) {
            if number == messages.len() + 1 {
                messages.push(message.to_vec());
                progress_at = Instant::now();
            } else if messages.get(number.wrapping_sub(1)).is_some_and(|known| known != message) {
                return Err(format!("two nodes sent different messages as number {number}").into());
            }
        }
        let next = messages.len() as u64 + 1;
        if next < announced && (requested.0 != next || requested.1.elapsed() > REQUEST_TIMEOUT) {
            let count = (announced - next).min(1000) as u16;
            let request = Header { number: next, count, ..header }.to_bytes();
            socket.send_to(&request, from)?;
            capture.udp(local, from, &request);
            requested = (next, Instant::now());
        }
    }
    Ok(messages)
}

fn is_last(message: &[u8]) -> bool {
    matches!(Itch::parse(message), Some(Itch::SystemEvent { event, .. }) if event.0 == *b"C")
}
