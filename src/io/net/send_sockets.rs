//! Send-only sockets that share a node's address, so that dead hosts cannot block live ones.
//!
//! Linux queues up to 208 KiB for each neighbour that does not answer ARP, and charges it to the
//! sending socket, whose buffer is often only twice that. Two dead hosts would then stop all
//! sends. So destinations are spread over several sockets, each with its own buffer. They join
//! the main socket with `SO_REUSEPORT`, and a filter steers all incoming datagrams to the main
//! socket. The main socket is bound without that option, so the port stays exclusive.

use core::net::{IpAddr, SocketAddr};
use std::io;

use socket2::{Domain, Protocol, Socket, Type};

use super::socket_option;
use quorate_base::limits::NODES_MAX;

/// Sockets of one set: one for each member.
const SOCKETS: usize = NODES_MAX;

/// One set of sockets. An empty set sends everything through the main socket.
#[derive(Debug, Default)]
pub struct SendSockets {
    sockets: Vec<Socket>,
    /// How many places each key has moved on from its own socket.
    moved: [usize; SOCKETS],
    /// For a socket that forbids fragments, its previous `IP_MTU_DISCOVER`.
    forbidding: [Option<i32>; SOCKETS],
}

impl SendSockets {
    /// Opens a set beside `main`, which is bound. `prepare` sets each socket's options. The set
    /// is empty on loopback, which has no ARP.
    pub fn open(main: &Socket, prepare: impl Fn(&Socket)) -> io::Result<Self> {
        let address = main.local_addr()?;
        if address.as_socket().is_none_or(|address| address.ip().is_loopback()) {
            return Ok(Self::default());
        }
        main.set_reuse_port(true)?;
        let mut sockets = Vec::with_capacity(SOCKETS);
        for _ in 0..SOCKETS {
            let socket = Socket::new(address.domain(), Type::DGRAM, Some(Protocol::UDP))?;
            socket.set_nonblocking(true)?;
            socket.set_reuse_port(true)?;
            if address.domain() == Domain::IPV6 {
                socket.set_only_v6(true)?;
            }
            prepare(&socket);
            socket.bind(&address)?;
            if sockets.is_empty() {
                receive_on_first_socket(main)?;
            }
            sockets.push(socket);
        }
        Ok(Self { sockets, ..Self::default() })
    }

    /// The key of a destination that is not known by a node id. Neighbouring hosts differ.
    #[must_use]
    pub fn key_of(address: SocketAddr) -> usize {
        match address.ip() {
            IpAddr::V4(ip) => ip.octets()[3].into(),
            IpAddr::V6(ip) => ip.octets()[15].into(),
        }
    }

    /// The socket for the destination with this key.
    #[inline]
    #[must_use]
    pub fn socket<'a>(&'a self, key: usize, main: &'a Socket) -> &'a Socket {
        self.sockets.get((key + self.moved[key % SOCKETS]) % SOCKETS).unwrap_or(main)
    }

    /// Whether routers must drop what the key's socket sends rather than fragment it. By default the
    /// kernel lets them fragment any offloaded send that is longer than the MTU. IPv6 routers never do.
    #[inline]
    pub fn forbid_fragments(&mut self, key: usize, forbid: bool) {
        let index = (key + self.moved[key % SOCKETS]) % SOCKETS;
        let previous = &mut self.forbidding[index];
        if let Some(socket) = self.sockets.get(index).filter(|_| previous.is_some() != forbid) {
            let (level, name) = (libc::IPPROTO_IP, libc::IP_MTU_DISCOVER);
            let mode = previous.take().unwrap_or_else(|| {
                let mode = socket_option::get(socket, level, name);
                *previous = Some(mode.unwrap_or(libc::IP_PMTUDISC_WANT));
                libc::IP_PMTUDISC_DO
            });
            // Without the option, the datagrams still arrive.
            let _ = socket_option::set(socket, level, name, &mode);
        }
    }

    /// Moves a key whose socket is full on to the next socket.
    pub fn move_on(&mut self, key: usize) {
        let moved = &mut self.moved[key % SOCKETS];
        *moved = (*moved + 1) % SOCKETS;
    }
}

/// Attaches the classic BPF program `return 0`, which selects the first socket of the group.
fn receive_on_first_socket(main: &Socket) -> io::Result<()> {
    let code = (libc::BPF_RET | libc::BPF_K) as u16;
    let mut first = libc::sock_filter { code, jt: 0, jf: 0, k: 0 };
    let program = libc::sock_fprog { len: 1, filter: &raw mut first };
    socket_option::set(main, libc::SOL_SOCKET, libc::SO_ATTACH_REUSEPORT_CBPF, &program)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::time::Duration;

    use super::*;

    #[test]
    fn one_socket_forbids_fragments_and_then_has_its_earlier_mode_again() {
        let main = Socket::from(UdpSocket::bind("0.0.0.0:0").unwrap());
        let (level, name, earlier) =
            (libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_DONT);
        let prepare = |socket: &Socket| socket_option::set(socket, level, name, &earlier).unwrap();
        let mut set = SendSockets::open(&main, prepare).unwrap();
        for forbid in [true, true, false, false, true] {
            set.forbid_fragments(1, forbid);
            let mode =
                |key| socket_option::get::<i32>(set.socket(key, &main), level, name).unwrap();
            assert_eq!(
                [mode(1), mode(2)],
                [if forbid { libc::IP_PMTUDISC_DO } else { earlier }, earlier]
            );
        }
    }

    #[test]
    fn all_sockets_send_from_the_one_port_and_only_the_main_one_receives() {
        let main = Socket::from(UdpSocket::bind("0.0.0.0:0").unwrap());
        let set = SendSockets::open(&main, |_| {}).unwrap();
        let port = main.local_addr().unwrap().as_socket().unwrap().port();
        assert!(UdpSocket::bind(("0.0.0.0", port)).is_err(), "the port stays exclusive");
        let receiver = UdpSocket::from(main.try_clone().unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        assert_eq!(set.sockets.len(), SOCKETS);
        for key in 0..SOCKETS {
            let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
            set.socket(key, &main).send_to(b"x", &peer.local_addr().unwrap().into()).unwrap();
            let (_, from) = peer.recv_from(&mut [0]).unwrap();
            assert_eq!(from.port(), port);
            peer.send_to(b"y", from).unwrap();
            assert_eq!(receiver.recv_from(&mut [0]).unwrap().1, peer.local_addr().unwrap());
        }
    }
}
