//! The FIX paths of `exchange bench`: a minimal initiator, and the QuickFIX/J acceptor beside ours.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::SystemTime;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use quorate::Timestamp;
use quorate::fix::{Decimal, Frame, Outgoing, tag};
use tempfile::TempDir;

use crate::Result;
use crate::bench::Path;
use crate::cluster::{Cluster, PATIENCE};
use crate::market::ouch::Request;

/// The QuickFIX/J acceptor expects this name in upper case.
pub(crate) const ACCOUNT: &str = "alice";

/// An acceptor refuses a `SendingTime` that is two minutes off. A refusal from a clock that differs
/// by less than this has another cause.
const CLOCKS_APART_NS: u64 = 60_000_000_000;

/// Logs on without heartbeats, because it is idle while the other paths are measured.
pub(crate) struct Initiator {
    socket: TcpStream,
    comp_id: String,
    input: Box<[u8]>,
    unread: usize,
    output: Vec<u8>,
    sent: u64,
    unanswered: usize,
    /// A rejection counts as an answer, and not as a failure.
    pub(crate) allows_rejections: bool,
    pub(crate) is_logged_out: bool,
    /// How far the acceptor's clock is ahead of this host's, as its last Logout showed.
    clock_offset_ns: i64,
    /// An acceptor, which exits when its stdin closes, and the directory of its store.
    acceptor: Option<(Child, TempDir)>,
}

/// Starts a gateway beside `node`. Each counterparty is an account, which is also its `CompID`, with
/// further keys for the gateway file.
pub(crate) fn start_gateway(
    cluster: &mut Cluster,
    node: usize,
    parties: &[(&str, &str)],
) -> Result<SocketAddr> {
    let mut config = "client = 'client.toml'\ncomp_id = 'VENUE'\ndictionary = 'fix.xml'\n\
                      cluster_timeout_s = 60\n"
        .to_owned();
    for (account, keys) in parties {
        writeln!(config, "[[counterparty]]\ncomp_id = '{}'", account.to_uppercase())?;
        writeln!(config, "credential = 'accounts/{account}.credential'\n{keys}")?;
    }
    std::fs::write(cluster.path("fix.toml"), config)?;
    std::fs::write(cluster.path("fix.xml"), include_str!("fix.xml"))?;
    cluster.start_beside(node, "fix-gateway --config fix.toml")
}

impl Initiator {
    /// Connects to a new process of `tools/examples/quickfixj/Venue.java`.
    pub(crate) fn to_quickfixj(class_path: &str) -> Result<Self> {
        let (store, mut java) = (TempDir::with_prefix("exchange-")?, Command::new("java"));
        java.args(["-XX:+UseParallelGC", "-cp", class_path, "Venue"]).arg(store.path());
        let spawned = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = spawned.map_err(|error| format!("cannot run java: {error}"))?;
        let line = child.stdout.take().and_then(|out| BufReader::new(out).lines().next());
        let address = line.ok_or("the QuickFIX/J acceptor did not start")??.parse()?;
        Self::log_on(address, ACCOUNT, "", Some((child, store)))
    }

    /// Starts a session at the sequence number 1.
    pub(crate) fn log_on(
        address: SocketAddr,
        account: &str,
        password: &str,
        acceptor: Option<(Child, TempDir)>,
    ) -> Result<Self> {
        let mut this = Self {
            socket: connect(address)?,
            comp_id: account.to_uppercase(),
            input: vec![0; 64 * 1024].into(),
            unread: 0,
            output: Vec::new(),
            sent: 0,
            unanswered: 0,
            allows_rejections: false,
            is_logged_out: false,
            clock_offset_ns: 0,
            acceptor,
        };
        let mut result = this.exchange_logons(password);
        if result.is_err() && this.clock_offset_ns.unsigned_abs() > CLOCKS_APART_NS {
            // The acceptor closes the connection once it is ready for the next Logon.
            let _ = this.socket.read_to_end(&mut Vec::new());
            this.socket = connect(address)?;
            result = this.exchange_logons(password);
        }
        result.map(|()| this)
    }

    fn exchange_logons(&mut self, password: &str) -> Result {
        self.unread = 0;
        self.sent = 0;
        self.unanswered = 0;
        self.is_logged_out = false;
        self.send("A", |logon, _| {
            logon.field(tag::ENCRYPT_METHOD, 0).field(tag::HEART_BT_INT, 0);
            logon.field(tag::RESET_SEQ_NUM_FLAG, 'Y').field(tag::PASSWORD, password);
        })?;
        self.drain(0)
    }

    fn send(&mut self, kind: &str, body: impl FnOnce(&mut Outgoing, Timestamp)) -> Result {
        let now = Timestamp(wall_clock_ns()?.saturating_add_signed(self.clock_offset_ns));
        (self.sent, self.unanswered) = (self.sent + 1, self.unanswered + 1);
        let mut message = Outgoing::new(kind);
        message.field(tag::MSG_SEQ_NUM, self.sent).field(tag::SENDER_COMP_ID, &self.comp_id);
        body(message.field(tag::SENDING_TIME, now).field(tag::TARGET_COMP_ID, "VENUE"), now);
        Frame::write(&[message.as_bytes()], &mut self.output);
        Ok(())
    }
}

impl Path for Initiator {
    fn submit(&mut self, order: Request) -> Result {
        let Request::Enter { terms, .. } = order else { return Err("not an order".into()) };
        self.send("D", |order, now| {
            order
                .field(tag::CL_ORD_ID, &terms.token.0[..])
                .field(tag::SYMBOL, terms.symbol.0.trim_ascii_end())
                .field(tag::SIDE, if terms.is_buy() { '1' } else { '2' })
                .field(tag::TRANSACT_TIME, now)
                .field(tag::ORDER_QTY, terms.shares)
                .field(tag::ORD_TYPE, '2')
                .field(tag::PRICE, Decimal(terms.price.into(), 4));
        })
    }

    fn drain(&mut self, in_flight: usize) -> Result {
        while self.unanswered > in_flight {
            self.socket.write_all(&self.output)?;
            self.output.clear();
            let (mut start, end) = match self.socket.read(&mut self.input[self.unread..])? {
                0 => return Err("the acceptor closed the connection".into()),
                count => (0, self.unread + count),
            };
            while let Frame::Message { body, bytes, .. } = Frame::read(&self.input[start..end]) {
                let (mut fields, mut test_id) = (body.split(|&byte| byte == 1), None);
                match fields.find(|field| decides_meaning(field)) {
                    Some(b"150=0" | b"35=A") => self.unanswered -= 1,
                    Some(b"150=8" | b"380=0") if self.allows_rejections => self.unanswered -= 1,
                    // A fill, or what an earlier connection left unconfirmed.
                    Some(b"150=F" | b"97=Y" | b"35=B") => {}
                    Some(b"35=5") => {
                        self.is_logged_out = true;
                        self.clock_offset_ns = clock_offset_ns(body).unwrap_or_default();
                        return Err(format!("logged out: {}", body.escape_ascii()).into());
                    }
                    Some([b'1', b'1', b'2', b'=', id @ ..]) => test_id = Some(id.to_vec()),
                    _ => return Err(format!("unexpected {}", body.escape_ascii()).into()),
                }
                if let Some(id) = test_id {
                    self.send("0", |heartbeat, _| {
                        heartbeat.field(tag::TEST_REQ_ID, &id[..]);
                    })?;
                    self.unanswered -= 1; // a Heartbeat has no answer
                }
                start += bytes;
            }
            self.input.copy_within(start..end, 0);
            self.unread = end - start;
        }
        Ok(())
    }
}

fn connect(address: SocketAddr) -> Result<TcpStream> {
    let socket = TcpStream::connect(address)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    Ok(socket)
}

fn wall_clock_ns() -> Result<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64)
}

/// How far the `SendingTime` of a message is ahead of this host's clock.
fn clock_offset_ns(body: &[u8]) -> Option<i64> {
    let text = body.split(|&byte| byte == 1).find_map(|field| field.strip_prefix(b"52="))?;
    let sent = Offset::UTC.to_timestamp(DateTime::strptime("%Y%m%d-%H:%M:%S%.f", text).ok()?);
    i64::try_from(sent.ok()?.as_nanosecond() - i128::from(wall_clock_ns().ok()?)).ok()
}

/// The first such field tells what a message means for the benchmark.
fn decides_meaning(field: &[u8]) -> bool {
    matches!(field, b"35=A" | b"35=B" | b"35=5" | b"97=Y")
        || matches!(field.first_chunk::<4>(), Some(b"150=" | b"112=" | b"380="))
}

impl Drop for Initiator {
    fn drop(&mut self) {
        if let Some((acceptor, _)) = &mut self.acceptor {
            let _ = acceptor.kill().and_then(|()| acceptor.wait());
        }
    }
}
