//! Forwarded commands between two transports on loopback.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;
use std::thread;
use std::time::Instant;

use super::*;
use quorate_base::limits::SEGMENT_BYTES_MIN;
use quorate_base::link::{NoWake, SharedWords};
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::test_directory::TestDirectory;
use quorate_sdk::environment::catch_up::{CatchUpStream, TcpCatchUp};

const FOLLOWER: NodeId = NodeId(0);
const LEADER: NodeId = NodeId(1);

/// Plain TCP that counts as authenticated.
struct Trusted<T>(T);

impl Read for Trusted<TcpStream> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Trusted<TcpStream> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl AsFd for Trusted<TcpStream> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl CatchUpStream for Trusted<TcpStream> {
    fn is_proven(&self) -> bool {
        true
    }
}

impl CatchUpNet for Trusted<TcpCatchUp> {
    fn listener(&self) -> BorrowedFd<'_> {
        self.0.listener()
    }
    fn accept(&mut self) -> io::Result<(Box<dyn CatchUpStream>, Option<IpAddr>)> {
        let (stream, from) = self.0.take()?;
        Ok((Box::new(Trusted(stream)), Some(from)))
    }
    fn connect(&mut self, _: NodeId, to: SocketAddr) -> io::Result<Box<dyn CatchUpStream>> {
        Ok(Box::new(Trusted(self.0.dial(to)?)))
    }
}

/// A control thread that answers a command and ends the node before the transport runs again.
#[derive(Debug, Default)]
struct StopsAtOnce {
    link: OnceLock<TransferLink>,
    ended: Arc<AtomicBool>,
}

impl Wake for StopsAtOnce {
    fn wake(&self) {
        let link = self.link.get().unwrap();
        if let Ok(Passed::Order { from, number, .. }) = link.passed.try_recv() {
            link.orders.send(TransferCommand::Say(from, number, "stopping".to_owned())).unwrap();
            self.ended.store(true, Ordering::Release);
        }
    }
}

/// Forwards a command to a leader that stops, and returns the answer. The follower reads only
/// after the leader has closed the connection.
fn forward_stop(prepare: impl FnOnce(&mut CatchUpTransport<FileDisk>, Nanos)) -> Option<String> {
    let directory = TestDirectory::new("forward");
    let disk = FileDisk::open(directory.path()).unwrap();
    let open_lane = || TcpCatchUp::open(([127, 0, 0, 1], 0).into()).unwrap();
    let address = |catch_up: &TcpCatchUp| {
        socket2::SockRef::from(&catch_up.listener()).local_addr().unwrap().as_socket().unwrap()
    };
    let (follower, leader) = (open_lane(), open_lane());
    let addresses = vec![(FOLLOWER, address(&follower)), (LEADER, address(&leader))];
    let open = |own, catch_up, ended, control: Arc<dyn Wake>| {
        let settings = TransferSettings {
            reserve: LogReserve::default(),
            group: GroupId(7),
            own,
            addresses: addresses.clone(),
            segment_bytes: SEGMENT_BYTES_MIN,
            bytes_per_second: 1 << 20,
        };
        let (net, shared) = (Box::new(Trusted(catch_up)), Arc::new(SharedWords::default()));
        CatchUpTransport::new(settings, disk.clone(), net, shared, ended, control).unwrap()
    };
    let control = Arc::<StopsAtOnce>::default();
    let (leader, link) = open(LEADER, leader, control.ended.clone(), control.clone());
    control.link.set(link).unwrap();
    let (mut follower, link) = open(FOLLOWER, follower, Arc::default(), Arc::new(NoWake));

    let (now, deadline) = (SystemClock.now(), Instant::now() + Duration::from_secs(20));
    prepare(&mut follower, now);
    follower.obey(now, &TransferCommand::PassOn(LEADER, 5, "root\nstop group".to_owned()));
    let token = *follower.connections.keys().next()?;
    let leader = thread::spawn(move || leader.run());
    while !leader.is_finished() {
        assert!(Instant::now() < deadline, "the leader did not get the command");
        let _ = follower.serve(now, token);
        thread::sleep(Duration::from_millis(1));
    }
    while follower.connections.contains_key(&token) {
        assert!(Instant::now() < deadline, "the follower did not notice the closed connection");
        follower.turn(now, token);
    }
    match link.passed.try_recv().ok()? {
        Passed::Said { from: LEADER, number: 5, text } => Some(text),
        other => panic!("{other:?}"),
    }
}

#[test]
fn command_that_stops_the_leader_is_answered() {
    assert_eq!(forward_stop(|_, _| {}).as_deref(), Some("stopping"));
}

#[test]
fn command_is_forwarded_during_the_redial_delay() {
    let answer = forward_stop(|follower, now| follower.left_alone(now, LEADER));
    assert_eq!(answer.as_deref(), Some("stopping"));
}
