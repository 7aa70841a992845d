//! The OUCH gateway. It keeps nothing beyond a connection, so a trader may reconnect to any gateway.
//!
//! Each connection has two threads. One sends the trader's requests to the leader, in a session
//! under the trader's own identity. The other copies the identity's private stream to the trader:
//! the stream's numbers are the SoupBinTCP sequence numbers.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use quorate::client::{ClientConfig, ConnectError, Credential, Refusal};
use quorate::subscribe::soup::{NOT_AUTHORIZED, Packet, SESSION_NOT_AVAILABLE};
use quorate::subscribe::{Start, StreamName, SubscribeError, Subscriber};
use quorate::typed::{MACHINE_ERROR, Message};
use quorate::types::{Generation, NodeId};
use quorate::{HostClient, Outcome};

use crate::connection::{Connection, HEARTBEAT, SILENCE, TICK};
use crate::market::ouch::Request;
use crate::market::{Command, Error};
use crate::{Failure, Result};

/// Each connection takes about eight file descriptors.
const CONNECTIONS_MAX: usize = 100;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request may wait for the group before the trader is disconnected.
const GROUP_TIMEOUT: Duration = Duration::from_secs(10);
/// While replies are due, the trader's socket is checked at least this often.
const POLL_NS: u64 = 50_000;
const WRITE_BYTES_MAX: usize = 32 * 1024;
const REASON_BYTES_MAX: usize = 500;

/// Accept OUCH 4.2 sessions over SoupBinTCP, and print the listening address
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Client file, from `exchange config client`
    #[arg(long, value_name = "FILE")]
    client: PathBuf,
    /// Directory with the traders' files from `exchange identity issue`; read at each login
    #[arg(long, value_name = "DIR")]
    accounts: PathBuf,
    /// IP address and TCP port for traders
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Read reports from this node while it is up [default: the first in the client file]
    #[arg(long, value_name = "ID")]
    node: Option<u16>,
}

pub(crate) fn run(args: &Args) -> Result {
    let config = &ClientConfig::load(&args.client)?;
    // Report an unusable key, a missing output address or a wrong directory now, not at a login.
    Subscriber::new(config, crate::market::FEED, Start::New)?;
    drop(credential_files(&args.accounts)?);
    let listener = TcpListener::bind(args.listen)
        .map_err(|error| format!("cannot listen on {}: {error}", args.listen))?;
    println!("{}", listener.local_addr()?);
    let open = &AtomicUsize::new(0);
    thread::scope(|scope| {
        loop {
            let started = listener.accept().and_then(|(socket, peer)| {
                if open.load(Relaxed) >= CONNECTIONS_MAX {
                    let why = format!("the gateway has {CONNECTIONS_MAX} connections");
                    goodbye(&socket, peer, &why, None);
                    return Ok(());
                }
                let connection = Connection::new(socket)?;
                open.fetch_add(1, Relaxed);
                let spawned = thread::Builder::new().spawn_scoped(scope, move || {
                    serve(args, config.clone(), connection, peer);
                    open.fetch_sub(1, Relaxed);
                });
                spawned.map(drop).inspect_err(|_| _ = open.fetch_sub(1, Relaxed))
            });
            if let Err(error) = started {
                log(format_args!("cannot accept a connection: {error}"));
                thread::sleep(TICK);
            }
        }
    })
}

fn serve(args: &Args, config: ClientConfig, mut connection: Connection, peer: SocketAddr) {
    let (mut orders, reports) = match login(args, config, &mut connection) {
        Ok(session) => session,
        Err(error) => {
            let code = rejection_code(&error);
            return goodbye(&connection.socket, peer, &error.to_string(), code);
        }
    };
    let ended = AtomicBool::new(false);
    let result = thread::scope(|scope| {
        let (socket, ended) = (connection.socket.try_clone()?, &ended);
        let writer = thread::Builder::new().spawn_scoped(scope, move || {
            let result = reports.forward(&socket, ended);
            ended.store(true, Relaxed);
            result
        })?;
        let read = orders.forward(&mut connection, ended);
        ended.store(true, Relaxed);
        writer.join().map_err(|_| "the report thread panicked")?.and(read)
    });
    if let Err(error) = result {
        goodbye(&connection.socket, peer, &error.to_string(), None);
    }
    drop(connection);
    orders.session.close(GROUP_TIMEOUT.as_nanos() as u64);
}

/// Logs why a connection ends, and tells the trader in a debug packet.
fn goodbye(mut socket: &TcpStream, peer: SocketAddr, reason: &str, rejection: Option<u8>) {
    log(format_args!("{peer}: {reason}"));
    let mut bytes = Vec::new();
    Packet::Debug(&reason.as_bytes()[..reason.len().min(REASON_BYTES_MAX)]).append(&mut bytes);
    if let Some(code) = rejection {
        Packet::Rejected(code).append(&mut bytes);
    }
    // The trader may be gone, or may have stopped reading.
    let _ = socket.set_nonblocking(true).and_then(|()| socket.write_all(&bytes));
    let _ = socket.shutdown(Shutdown::Write).and_then(|()| socket.set_nonblocking(false));
    // Closing with unread input resets the connection, which can discard these packets.
    let end = Instant::now() + TICK;
    while Instant::now() < end && matches!(socket.read(&mut [0; 4096]), Ok(1..)) {}
}

/// Unlike `eprintln!`, this survives a closed stderr.
fn log(line: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// A login that another attempt cannot mend.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("wrong user or password")]
    Password,
    #[error("the current session is {0}")]
    Session(String),
}

/// Other failures only close the connection, so that the trader tries another gateway.
fn rejection_code(error: &Failure) -> Option<u8> {
    use SubscribeError::{Cut, Denied, TooOld};
    match (error.downcast_ref(), error.downcast_ref(), error.downcast_ref()) {
        (Some(Refused::Password), ..)
        | (_, Some(ConnectError::Credential(_)), _)
        | (.., Some(Denied(_))) => Some(NOT_AUTHORIZED),
        (Some(Refused::Session(_)), ..) | (.., Some(TooOld { .. } | Cut { .. })) => {
            Some(SESSION_NOT_AVAILABLE)
        }
        _ => None,
    }
}

fn login(
    args: &Args,
    mut config: ClientConfig,
    connection: &mut Connection,
) -> Result<(Orders, Reports)> {
    let deadline = Instant::now() + LOGIN_TIMEOUT;
    let ((file, credential), wanted, next) = loop {
        if Instant::now() > deadline {
            return Err(format!("no login request within {LOGIN_TIMEOUT:?}").into());
        }
        match connection.packet()? {
            Some((Packet::Login { user, password, session, next }, _)) => {
                break (authenticate(&args.accounts, user, password)?, session.to_vec(), next);
            }
            Some((Packet::Debug(_), _)) => {}
            Some(_) => return Err("the first packet must be a login request".into()),
            None => connection.fill()?,
        }
    };
    config.credential_file = Some(file);
    let stream = StreamName::private(credential.name());
    let subscribe = |start| -> Result<Subscriber> {
        let subscriber = Subscriber::new(&config, stream, start)?;
        Ok(match args.node {
            Some(node) => subscriber.prefer(NodeId(node)),
            None => subscriber,
        })
    };
    if !wanted.is_empty() {
        // The number of another session may be past the end, where no node would accept it.
        check_session(&wanted, current_generation(subscribe(Start::New)?)?)?;
    }
    let mut orders = Orders::connect(&config)?;
    orders.send(&Command::Login)?;
    orders.wait(|| false)?;

    let mut subscriber = subscribe(Start::At(next))?;
    if !wanted.is_empty() {
        subscriber = subscriber.in_current_generation();
    }
    let mut first = Vec::new();
    let (next, generation) = loop {
        // The subscriber fails if no node has accepted it within the client's timeout.
        if let Some(message) = subscriber.recv(Duration::from_millis(1))? {
            Packet::Sequenced(message.bytes).append(&mut first);
            break (message.number, message.generation);
        }
        if let Some(position) = subscriber.position() {
            break position;
        }
        orders.poll(0)?;
    };
    let session = check_session(&wanted, generation)?;
    let mut pending = Vec::new();
    Packet::Accepted { session: session.as_bytes(), next }.append(&mut pending);
    pending.extend(first);
    connection.socket.write_all(&pending)?;
    Ok((orders, Reports { subscriber, generation }))
}

fn current_generation(mut subscriber: Subscriber) -> Result<Generation> {
    loop {
        subscriber.recv(Duration::from_millis(1))?;
        if let Some((_, generation)) = subscriber.position() {
            return Ok(generation);
        }
    }
}

/// Returns the name of the current session, unless the trader wants another. A forced recovery may
/// reuse sequence numbers, so each generation is a session of its own.
fn check_session(wanted: &[u8], generation: Generation) -> Result<String> {
    let session = format!("{:02}{:08X}", generation.counter % 100, generation.random);
    if wanted.is_empty() || wanted.eq_ignore_ascii_case(session.as_bytes()) {
        Ok(session)
    } else {
        Err(Refused::Session(session).into())
    }
}

fn credential_files(directory: &Path) -> Result<impl Iterator<Item = PathBuf>> {
    let entries = std::fs::read_dir(directory);
    let entries = entries.map_err(|error| format!("{}: {error}", directory.display()))?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| path.extension().is_some_and(|kind| kind == "credential")))
}

fn authenticate(directory: &Path, user: &[u8], password: &[u8]) -> Result<(PathBuf, Credential)> {
    // The time taken does not show where a password differs.
    let matches = |own: &[u8]| {
        let pairs = own.iter().zip(password);
        let difference = pairs.fold(0, |sum, (own, other)| {
            std::hint::black_box(sum | (own.to_ascii_lowercase() ^ other.to_ascii_lowercase()))
        });
        own.len() == password.len() && difference == 0
    };
    for file in credential_files(directory)? {
        match Credential::load(&file) {
            Ok(credential)
                if user.eq_ignore_ascii_case(credential.soup_user().as_bytes())
                    && matches(credential.soup_password().as_bytes()) =>
            {
                return Ok((file, credential));
            }
            Ok(_) => {}
            Err(error) => log(format_args!("{error}")),
        }
    }
    Err(Refused::Password.into())
}

/// A session with the group. It resends through failovers, and any failure ends it for good, so no
/// request can overtake an earlier one.
pub(crate) struct Orders {
    pub(crate) session: HostClient,
    encoded: Vec<u8>,
    /// When the last reply arrived, or none was due.
    progress_at: Instant,
}

impl Orders {
    pub(crate) fn connect(config: &ClientConfig) -> Result<Self> {
        let mut session = config.polled_client()?;
        session.connect(GROUP_TIMEOUT.as_nanos() as u64)?;
        Ok(Self { session, encoded: Vec::new(), progress_at: Instant::now() })
    }

    /// Queues a command, and waits while too many are in flight or the group has no leader.
    pub(crate) fn send(&mut self, command: &Command) -> Result {
        self.encoded.clear();
        command.encode(&mut self.encoded)?;
        let began = Instant::now();
        if self.session.client.unanswered() == 0 {
            self.progress_at = began;
        }
        while let Err(refusal) = self.session.client.send(&self.encoded) {
            if refusal == Refusal::Closed || began.elapsed() > GROUP_TIMEOUT {
                return Err(refusal.into());
            }
            self.poll(POLL_NS)?;
        }
        Ok(())
    }

    /// Polls until every command is answered, or `interrupted` returns true.
    pub(crate) fn wait(&mut self, interrupted: impl Fn() -> bool) -> Result {
        self.poll(0)?;
        while self.session.client.unanswered() > 0 && !interrupted() {
            self.poll(POLL_NS)?;
        }
        Ok(())
    }

    /// Transmits, and takes replies. These carry nothing for the trader unless they are errors.
    pub(crate) fn poll(&mut self, wait_ns: u64) -> Result {
        let (mut failure, mut progress) = (None, self.session.client.unanswered() == 0);
        let handler = |answer: quorate::client::Answer<'_>| {
            progress = true;
            if answer.outcome == (Outcome::Rejected { code: MACHINE_ERROR.0 })
                && let Some(error) = Error::decode(answer.reply)
            {
                failure = Some(format!("the exchange refused a request: {error:?}"));
            } else if answer.outcome != Outcome::Applied {
                failure = Some(format!("the outcome of a request is: {}", answer.outcome));
            }
        };
        match wait_ns {
            0 => self.session.poll(handler),
            _ => self.session.turn_within(wait_ns, handler),
        };
        if progress {
            self.progress_at = Instant::now();
        } else if self.progress_at.elapsed() > GROUP_TIMEOUT {
            failure = Some(format!("the group has not answered for {GROUP_TIMEOUT:?}"));
        }
        failure.map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Sends the trader's requests until it logs out.
    fn forward(&mut self, connection: &mut Connection, ended: &AtomicBool) -> Result {
        let mut heard_at = Instant::now();
        while !ended.load(Relaxed) {
            while let Some((packet, _)) = connection.packet()? {
                match packet {
                    Packet::Unsequenced(bytes) => {
                        self.send(&Command::Ouch(Request::read(bytes)?))?;
                    }
                    Packet::ClientHeartbeat | Packet::Debug(_) => {}
                    Packet::Logout => return Ok(()),
                    _ => return Err("expected unsequenced data, a heartbeat or a logout".into()),
                }
                heard_at = Instant::now();
            }
            if heard_at.elapsed() > SILENCE {
                return Err(format!("no heartbeat within {SILENCE:?}").into());
            }
            self.wait(|| connection.is_readable())?;
            connection.fill()?;
        }
        Ok(())
    }
}

struct Reports {
    subscriber: Subscriber,
    generation: Generation,
}

impl Reports {
    fn forward(mut self, mut socket: &TcpStream, ended: &AtomicBool) -> Result {
        let (mut pending, mut sent_at) = (Vec::new(), Instant::now());
        while !ended.load(Relaxed) {
            let mut message = self.subscriber.recv(TICK)?;
            while let Some(report) = message {
                if report.generation != self.generation {
                    return Err("a forced recovery has started a new session".into());
                }
                Packet::Sequenced(report.bytes).append(&mut pending);
                if pending.len() >= WRITE_BYTES_MAX {
                    break;
                }
                message = self.subscriber.poll()?;
            }
            if pending.is_empty() && sent_at.elapsed() >= HEARTBEAT {
                Packet::ServerHeartbeat.append(&mut pending);
            }
            if !pending.is_empty() {
                socket.write_all(&pending)?;
                pending.clear();
                sent_at = Instant::now();
            }
        }
        Ok(())
    }
}
