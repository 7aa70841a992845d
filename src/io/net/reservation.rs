//! Reserves a loopback TCP port for a minute, beyond the end of this process.
//!
//! A closed connection keeps its port in the state `TIME_WAIT`. The next reservation then fails,
//! because it binds without `SO_REUSEADDR`. A server sets that option, so it can use the port.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Reserves `port`.
///
/// # Errors
/// The port is in use, or has been reserved or used in the last minute.
pub fn reserve(port: u16) -> io::Result<()> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&address.into())?;
    socket.listen(1)?;
    // The connection inherits the option. A server can bind beside it only if both have it.
    socket.set_reuse_address(true)?;
    socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    // If a firewall prevents the connection, the port is free all the same.
    if let Ok(_client) = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
        drop(socket.accept()); // the side that closes first keeps its port
    }
    // Closing alone would leave it listening in a child that another thread has just forked.
    socket.shutdown(Shutdown::Both)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn reserved_port_is_refused_to_the_next_reservation_but_not_to_a_server() {
        let port = (32_000..32_768).find(|port| reserve(*port).is_ok()).unwrap();
        assert_eq!(reserve(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
}
