//! A TCP proxy between the edge and a node. Cutting it silently stalls all traffic, and needs no
//! privileges.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// How often a link that is cut looks whether it still is.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Listens for edges, and carries what they and the node say to each other while `cut` is not set. It ends with the process.
pub(super) fn wire(node: SocketAddr, cut: &Arc<AtomicBool>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let cut = Arc::clone(cut);
    thread::Builder::new().name("wire".into()).spawn(move || {
        for edge in listener.incoming().flatten() {
            let cut = Arc::clone(&cut);
            thread::spawn(move || join(&edge, node, &cut));
        }
    })?;
    Ok(address)
}

fn join(edge: &TcpStream, node: SocketAddr, cut: &Arc<AtomicBool>) {
    wait(cut);
    // A node that is gone hangs up.
    let Ok(node) = TcpStream::connect(node) else { return };
    for (from, to) in [(edge, &node), (&node, edge)] {
        let (Ok(from), Ok(to), cut) = (from.try_clone(), to.try_clone(), Arc::clone(cut)) else {
            return;
        };
        thread::spawn(move || carry(from, to, &cut));
    }
}

fn carry(mut from: TcpStream, mut to: TcpStream, cut: &AtomicBool) {
    let mut bytes = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        wait(cut);
        if to.write_all(&bytes[..count]).is_err() {
            break;
        }
    }
    // Both may have hung up already.
    let _ = to.shutdown(Shutdown::Both);
    let _ = from.shutdown(Shutdown::Both);
}

fn wait(cut: &AtomicBool) {
    while cut.load(Ordering::Relaxed) {
        thread::sleep(LOOK_INTERVAL);
    }
}
