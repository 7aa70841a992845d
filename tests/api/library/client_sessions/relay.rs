//! A UDP link between clients and one node, which a test can take down.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

struct Link {
    node: SocketAddr,
    is_up: bool,
}

/// Its threads end soon after it is dropped.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    link: Arc<Mutex<Link>>,
}

impl Relay {
    pub(super) fn to(node: SocketAddr) -> Self {
        let (front, link) = (socket(), Arc::new(Mutex::new(Link { node, is_up: true })));
        let (address, weak) = (front.local_addr().unwrap(), Arc::downgrade(&link));
        // Each client has its own socket towards the node.
        let mut backs = HashMap::new();
        pump(Arc::clone(&front), weak.clone(), move |bytes, client, node| {
            let back = backs.entry(client).or_insert_with(|| {
                let (back, front) = (socket(), Arc::clone(&front));
                pump(Arc::clone(&back), weak.clone(), move |bytes, _, _| {
                    let _ = front.send_to(bytes, client);
                });
                back
            });
            let _ = back.send_to(bytes, node);
        });
        Self { address, link }
    }

    pub(super) fn set_up(&self, is_up: bool) {
        self.link.lock().unwrap().is_up = is_up;
    }

    pub(super) fn redirect(&self, node: SocketAddr) {
        self.link.lock().unwrap().node = node;
    }
}

fn socket() -> Arc<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    Arc::new(socket)
}

/// While the link is up, passes each datagram to `pass`, with its source and the node's address.
fn pump(
    socket: Arc<UdpSocket>,
    link: Weak<Mutex<Link>>,
    mut pass: impl FnMut(&[u8], SocketAddr, SocketAddr) + Send + 'static,
) {
    std::thread::spawn(move || {
        let mut bytes = vec![0; 1 << 16];
        loop {
            let received = socket.recv_from(&mut bytes);
            let Some(link) = link.upgrade() else { return };
            let link = link.lock().unwrap();
            if let (Ok((length, from)), true) = (received, link.is_up) {
                pass(&bytes[..length], from, link.node);
            }
        }
    });
}
