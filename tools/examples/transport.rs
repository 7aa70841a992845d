//! A custom transport on a plain UDP socket. `transport DIRECTORY` checks it, and runs a node on it.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::task::Waker;
use std::time::Duration;

use quorate::Engine;
use quorate::environment::{DatagramSocket, Datagrams, Host};
use quorate::service::Echo;

pub(crate) struct Plain(UdpSocket);

impl Plain {
    /// Only a socket without a descriptor needs the waker.
    pub(crate) fn open(address: SocketAddr, _: Waker) -> io::Result<Self> {
        let socket = UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }
}

impl DatagramSocket for Plain {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        self.0.send_to(datagram, to).map(drop)
    }

    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::args().nth(1).ok_or("usage: transport DIRECTORY")?;
    let transport = Datagrams::new(Plain::open);
    quorate::conformance::transport::check(&transport)?;

    let engine =
        Engine::builder(directory).environment((transport, Host)).open_restarting(Echo::new())?;
    let answer = engine.execute(b"hello", Duration::from_secs(10))?;
    println!("{}", String::from_utf8_lossy(&answer.reply));
    Ok(())
}
