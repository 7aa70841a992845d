//! The OUCH gateway. It keeps nothing beyond a connection, so a trader may reconnect to any gateway.
//!
//! Each connection has two threads. One sends the trader's requests to the leader, in a session
//! of the shared channel under the trader's own identity. The other copies the identity's private
//! stream to the trader: the stream's numbers are the SoupBinTCP sequence numbers.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use quorate::client::{ClientConfig, ConnectError, Credential};
use quorate::subscribe::soup::{NOT_AUTHORIZED, Packet, SESSION_NOT_AVAILABLE};
use quorate::subscribe::{Start, StreamName, SubscribeError, Subscriber};
use quorate::types::{Generation, NodeId};
use signal_hook::consts::SIGTERM;
use signal_hook::iterator::Signals;

use crate::channel::{BadCredential, Channel, Orders};
use crate::connection::{Connection, HEARTBEAT, SILENCE, TICK};
use crate::market::Command;
use crate::market::ouch::Request;
use crate::{Failure, Result};

/// Each connection takes about five file descriptors.
const CONNECTIONS_MAX: usize = 100;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// While replies are due, the channel is polled at least this often, so that it can resend.
const POLL: Duration = Duration::from_millis(1);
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
    /// Reject a new order that the leader has not logged this long after the gateway read it
    #[arg(long, value_name = "MILLISECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    max_age: Option<u64>,
}

pub(crate) fn run(args: &Args) -> Result {
    let config = &ClientConfig::load(&args.client)?;
    // Report an unusable key, a missing output address or a wrong directory now, not at a login.
    Subscriber::begin(config, crate::market::FEED, Start::New)?;
    drop(credential_files(&args.accounts)?);
    let channel = &Channel::new(config)?;
    let listener = TcpListener::bind(args.listen)
        .map_err(|error| format!("cannot listen on {}: {error}", args.listen))?;
    let mut signals = Signals::new([SIGTERM])?;
    println!("{}", listener.local_addr()?);
    let open = &AtomicUsize::new(0);
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, || {
            loop {
                channel.poll();
                thread::sleep(TICK);
            }
        })?;
        // An instrumented build writes its profile in `exit`, which the signal's default action skips.
        thread::Builder::new().spawn_scoped(scope, move || {
            signals.forever().next();
            std::process::exit(0)
        })?;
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
                    serve(args, channel, config.clone(), connection, peer);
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

fn serve(
    args: &Args,
    channel: &Channel,
    config: ClientConfig,
    mut connection: Connection,
    peer: SocketAddr,
) {
    let (mut orders, reports) = match login(args, channel, config, &mut connection) {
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
    // Requests before a logout still count. The trader learns their fate at its next login.
    let _ = orders.wait();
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
    #[error("the reports after number {0} may be lost; the current session is {1}")]
    Cut(u64, String),
}

/// Other failures only close the connection, so that the trader tries another gateway.
fn rejection_code(error: &Failure) -> Option<u8> {
    use SubscribeError::{Denied, TooOld};
    match (error.downcast_ref(), error.downcast_ref(), error.downcast_ref()) {
        (Some(Refused::Password), ..)
        | (_, Some(ConnectError::Credential(_)), _)
        | (.., Some(Denied(_))) => Some(NOT_AUTHORIZED),
        (Some(Refused::Session(_) | Refused::Cut(..)), ..) | (.., Some(TooOld { .. })) => {
            Some(SESSION_NOT_AVAILABLE)
        }
        _ => error.is::<BadCredential>().then_some(NOT_AUTHORIZED),
    }
}

fn login<'a>(
    args: &Args,
    channel: &'a Channel,
    mut config: ClientConfig,
    connection: &mut Connection,
) -> Result<(Orders<'a>, Reports)> {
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
        let subscriber = Subscriber::begin(&config, stream, start)?;
        Ok(match args.node {
            Some(node) => subscriber.prefer(NodeId(node)),
            None => subscriber,
        })
    };
    let mut subscriber = subscribe(Start::At(next))?;
    if !wanted.is_empty() {
        let current = current_generation(subscribe(Start::New)?)?;
        // The node accepts an earlier generation if all reports before `next` have survived it.
        // The number 0 does not say which reports the trader has.
        let stated = generation_of(&wanted, current).filter(|&it| it == current || next > 0);
        let stated = stated.ok_or_else(|| Refused::Session(session_name(current)))?;
        subscriber = subscriber.in_generation(stated);
    }
    let mut orders = channel.open(&credential, args.max_age.map(Duration::from_millis))?;
    orders.send(&Command::Login)?;
    orders.wait()?;

    let mut first = Vec::new();
    let (next, generation) = loop {
        // The subscriber fails if no node has accepted it within the client's timeout.
        if let Some(message) = subscriber.recv(Duration::from_millis(1)).map_err(explain_cut)? {
            Packet::Sequenced(message.bytes).append(&mut first);
            break (message.number, message.generation);
        }
        if let Some(position) = subscriber.position() {
            break position;
        }
        orders.poll()?;
    };
    let session = session_name(generation);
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

/// A recovery may reuse sequence numbers, so each generation is a session of its own.
fn session_name(generation: Generation) -> String {
    format!("{:02}{:08X}", generation.counter % 100, generation.random)
}

/// Reads a session name, which has only the last two digits of the counter.
fn generation_of(name: &[u8], current: Generation) -> Option<Generation> {
    let name = str::from_utf8(name).ok()?;
    let random = u32::from_str_radix(name.get(2..)?, 16).ok()?;
    let mut recent =
        (0..=current.counter).rev().take(100).map(|counter| Generation { counter, random });
    recent.find(|&generation| session_name(generation).eq_ignore_ascii_case(name))
}

fn explain_cut(error: SubscribeError) -> Failure {
    match error {
        SubscribeError::Cut { last, generation, .. } => {
            Refused::Cut(last, session_name(generation)).into()
        }
        error => error.into(),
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

impl Orders<'_> {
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
            connection.set_patience(if self.poll()? > 0 { POLL } else { TICK })?;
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
                    return Err("a recovery has started a new session".into());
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
