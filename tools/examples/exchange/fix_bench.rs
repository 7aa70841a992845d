//! The FIX paths of `exchange bench`: a minimal initiator, and the QuickFIX/J acceptor beside ours.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::SystemTime;

use quorate::Timestamp;
use quorate::fix::{Decimal, Frame, Outgoing, tag};
use tempfile::TempDir;

use crate::Result;
use crate::bench::Path;
use crate::cluster::{Cluster, PATIENCE};
use crate::market::ouch::Request;

const ACCOUNT: &str = "fix";

/// Logs on without heartbeats, because it is idle while the other paths are measured.
pub(crate) struct Initiator {
    socket: TcpStream,
    input: Box<[u8]>,
    unread: usize,
    output: Vec<u8>,
    sent: u64,
    unanswered: usize,
    /// An acceptor, which exits when its stdin closes, and the directory of its store.
    acceptor: Option<(Child, TempDir)>,
}

impl Initiator {
    /// Connects to a new gateway beside `node`.
    pub(crate) fn to_gateway(cluster: &mut Cluster, node: usize) -> Result<Self> {
        let config = format!(
            "client = 'client.toml'\ncomp_id = 'VENUE'\ndictionary = 'fix.xml'\n\
             cluster_timeout_s = 60\n[[counterparty]]\ncomp_id = 'ALICE'\n\
             credential = 'accounts/{ACCOUNT}.credential'\n"
        );
        std::fs::write(cluster.path("fix.toml"), config)?;
        std::fs::write(cluster.path("fix.xml"), include_str!("fix.xml"))?;
        let address = cluster.start_beside(node, "fix-gateway --config fix.toml")?;
        Self::log_on(address, cluster.credential(ACCOUNT)?.soup_password(), None)
    }

    /// Connects to a new process of `tools/examples/quickfixj/Venue.java`.
    pub(crate) fn to_quickfixj(class_path: &str) -> Result<Self> {
        let (store, mut java) = (TempDir::with_prefix("exchange-")?, Command::new("java"));
        java.args(["-XX:+UseParallelGC", "-cp", class_path, "Venue"]).arg(store.path());
        let spawned = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = spawned.map_err(|error| format!("cannot run java: {error}"))?;
        let line = child.stdout.take().and_then(|out| BufReader::new(out).lines().next());
        let address = line.ok_or("the QuickFIX/J acceptor did not start")??.parse()?;
        Self::log_on(address, "", Some((child, store)))
    }

    fn log_on(
        address: SocketAddr,
        password: &str,
        acceptor: Option<(Child, TempDir)>,
    ) -> Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let (input, output) = (vec![0; 64 * 1024].into(), Vec::new());
        let mut this = Self { socket, input, unread: 0, output, sent: 0, unanswered: 0, acceptor };
        this.send("A", |logon, _| {
            logon.field(tag::ENCRYPT_METHOD, 0).field(tag::HEART_BT_INT, 0);
            logon.field(tag::PASSWORD, password);
        })?;
        this.drain(0).map(|()| this)
    }

    fn send(&mut self, kind: &str, body: impl FnOnce(&mut Outgoing, Timestamp)) -> Result {
        let now = Timestamp(SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64);
        (self.sent, self.unanswered) = (self.sent + 1, self.unanswered + 1);
        let mut message = Outgoing::new(kind);
        message.field(tag::MSG_SEQ_NUM, self.sent).field(tag::SENDER_COMP_ID, "ALICE");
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
                match fields.find(|field| {
                    field.starts_with(b"150=") || field == b"35=A" || field.starts_with(b"112=")
                }) {
                    Some(b"150=0" | b"35=A") => self.unanswered -= 1,
                    Some(b"150=F") => {}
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

impl Drop for Initiator {
    fn drop(&mut self) {
        if let Some((acceptor, _)) = &mut self.acceptor {
            let _ = acceptor.kill().and_then(|()| acceptor.wait());
        }
    }
}
