//! Gives `quorate health` the node's `Vitals` while the admin socket is silent.
//!
//! The socket is in the abstract namespace, so it needs neither the data directory nor its disk. It reads no request, and
//! reveals no more than `/readyz`.

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::json;
use socket2::{Domain, SockAddr, Socket, Type};

use super::vitals::Vitals;
use quorate_sdk::config::Settings;

const BACKLOG: i32 = 64;
/// Bounds the rate of answers, and of retries while the process is out of file descriptors.
const PAUSE: Duration = Duration::from_millis(2);

/// Answers until it is dropped.
pub struct HealthSocket {
    listener: Arc<Socket>,
    thread: Option<JoinHandle<()>>,
}

fn address(settings: &Settings) -> io::Result<SockAddr> {
    let (group, node, port) = (settings.group.id.0, settings.node.id, settings.own().data.port());
    SockAddr::unix(format!("\0quorate-health-{group:016x}-{node}-{port}"))
}

impl HealthSocket {
    pub fn open(settings: &Settings, vitals: Arc<Vitals>) -> io::Result<Self> {
        let listener = Arc::new(Socket::new(Domain::UNIX, Type::STREAM, None)?);
        listener.bind(&address(settings)?)?;
        listener.listen(BACKLOG)?;
        let served = Arc::clone(&listener);
        let thread = thread::Builder::new().name("quorate-health".to_owned());
        Ok(Self { listener, thread: Some(thread.spawn(move || serve(&served, &vitals))?) })
    }
}

fn serve(listener: &Socket, vitals: &Vitals) {
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                let answer = json!(vitals.read().outage()).to_string();
                let flags = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT;
                let _ = stream.send_with_flags(answer.as_bytes(), flags); // the caller may have left
            }
            // The listener was shut down.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            Err(_) => {}
        }
        thread::sleep(PAUSE);
    }
}

impl Drop for HealthSocket {
    fn drop(&mut self) {
        if self.listener.shutdown(Shutdown::Both).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

/// The health of a node in this network namespace whose control thread cannot answer.
#[cfg(feature = "main")]
#[must_use]
pub fn outage(settings: &Settings) -> Option<super::status::Health> {
    use std::io::Read;

    const ANSWER_BYTES_MAX: u64 = 4096;

    serde_json::from_reader(io::BufReader::new(connect(settings)?.take(ANSWER_BYTES_MAX))).ok()?
}

/// Whether the node's process runs in this network namespace. It may be starting or restarting.
#[cfg(feature = "main")]
#[must_use]
pub fn is_open(settings: &Settings) -> bool {
    connect(settings).is_some()
}

#[cfg(feature = "main")]
fn connect(settings: &Settings) -> Option<Socket> {
    use std::os::unix::fs::MetadataExt;

    use quorate_io::net::peer::Peer;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));

    let socket = Socket::new(Domain::UNIX, Type::STREAM, None).ok()?;
    socket.set_read_timeout(TIMEOUT).and(socket.set_write_timeout(TIMEOUT)).ok()?;
    socket.connect(&address(settings).ok()?).ok()?;
    // Any user can bind an abstract name.
    let user = Peer::of(&socket).ok()?.user;
    let is_owner = || settings.node.data_dir.metadata().is_ok_and(|found| found.uid() == user);
    ([0, Peer::own().user].contains(&user) || is_owner()).then_some(socket)
}
