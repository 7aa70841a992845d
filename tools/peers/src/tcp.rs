//! The same bytes there and back over a TCP connection, between two threads that ask again and again.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::BYTES;
use crate::table::Times;

/// Reads all of `bytes` without sleeping. False: the other end has closed.
fn take(stream: &mut TcpStream, bytes: &mut [u8]) -> io::Result<bool> {
    let mut taken = 0;
    while taken < bytes.len() {
        match stream.read(&mut bytes[taken..]) {
            Ok(0) => return Ok(false),
            Ok(count) => taken += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::yield_now(),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

fn prepare(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

pub(crate) fn turn(turn: Duration) -> io::Result<Times> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut near = prepare(TcpStream::connect(listener.local_addr()?)?)?;
    let mut far = prepare(listener.accept()?.0)?;
    let echo = thread::spawn(move || -> io::Result<()> {
        let mut bytes = [0; BYTES];
        while take(&mut far, &mut bytes)? {
            far.write_all(&bytes)?;
        }
        Ok(())
    });
    let (begin, mut times, mut bytes) = (Instant::now(), Vec::new(), [7; BYTES]);
    loop {
        let sent = Instant::now();
        if sent.duration_since(begin) >= turn {
            break;
        }
        near.write_all(&bytes)?;
        if !take(&mut near, &mut bytes)? {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        times.push(sent.elapsed());
    }
    drop(near);
    echo.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    Ok(Times::of(times))
}
