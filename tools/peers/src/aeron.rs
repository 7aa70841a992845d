//! One turn of Aeron's C media driver, in the shape that suits two cores best: each end drives its own driver and client on its
//! one pinned thread. Ends wait as those of `quorate-bench` do, with datagrams, socket buffers and a window of the same sizes.

use std::cell::Cell;
use std::error::Error;
use std::ffi::CString;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{hint, process, thread};

use quorate::limits::SOCKET_BUFFER_BYTES_DEFAULT;
use rusteron_media_driver::bindings::aeron_threading_mode_t;
use rusteron_media_driver::{
    Aeron, AeronContext, AeronDriver, AeronDriverContext, AeronExclusivePublication,
    AeronSubscription, Handlers,
};
use serde_json::{Value, json};

use crate::streams::{Case, Medium};
use crate::table::Times;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// As `quorate-bench` warms up.
const WARM_UP: Duration = Duration::from_millis(300);
/// How long the ends may take to find each other, and an answer.
const PATIENCE: Duration = Duration::from_secs(20);
/// Bytes under way, and offered between two turns of the driver: as in `quorate-bench flood`.
const WINDOW_BYTES: usize = 1024 * 1024;
const BATCH_BYTES: usize = 60 * 1024;
/// Datagrams in one system call of a flood: the most that it allows.
const VECTOR: u32 = 16;
/// Bytes of its header of a message.
const HEADER_BYTES: usize = 32;
/// Turns of a loop between two of what no message waits for: the client's conductor, and the driver of shared memory.
const CHORES_TURNS: u64 = 256;

/// A client, and the driver that it talks to unless the other end has that.
struct Node {
    client: Aeron,
    driver: Option<AeronDriver>,
    case: Case,
    turns: Cell<u64>,
}

struct End {
    out: AeronExclusivePublication,
    from: AeronSubscription,
    node: Node,
}

/// What both ends share.
struct Turn {
    case: Case,
    /// To the far end, and back.
    channels: [CString; 2],
    /// The near end's driver is there.
    begun: AtomicBool,
    over: AtomicBool,
    received: AtomicU64,
}

/// Returns what `quorate-bench` would tell of it.
pub(crate) fn turn(case: Case) -> Result<Value> {
    let channels = channels(case.medium)?;
    let turn = Turn { case, channels, begun: false.into(), over: false.into(), received: 0.into() };
    let cpus = core_affinity::get_core_ids().unwrap_or_default();
    let pin = |place: usize| cpus.get(place).copied().map(core_affinity::set_for_current);
    thread::scope(|scope| {
        let far = scope.spawn(|| {
            pin(1);
            turn.far()
        });
        pin(0);
        let near = End::open(&turn, 0).and_then(|end| {
            let told = if case.floods { turn.flood(&end) } else { turn.ping(&end) };
            Ok((told?, end)) // its driver outlives the other end
        });
        turn.over.store(true, Ordering::Release);
        far.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(near?.0)
    })
}

fn channels(medium: Medium) -> Result<[CString; 2]> {
    let free = || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
    let (there, back) = (free()?, free()?);
    let channel = |socket: &UdpSocket, group: u8| -> Result<CString> {
        let port = socket.local_addr()?.port();
        Ok(CString::new(match medium {
            Medium::Unicast => format!("aeron:udp?endpoint=127.0.0.1:{port}"),
            Medium::Multicast => {
                format!("aeron:udp?endpoint=239.255.79.{group}:{port}|interface=127.0.0.1")
            }
            Medium::Memory => "aeron:ipc".to_owned(),
        })?)
    };
    Ok([channel(&there, 3)?, channel(&back, 5)?])
}

fn driver(folder: &CString, case: Case) -> Result<AeronDriver> {
    let context = AeronDriverContext::new()?;
    context.set_dir(folder)?;
    context.set_dir_delete_on_start(true)?;
    context.set_dir_delete_on_shutdown(true)?;
    context.set_threading_mode(aeron_threading_mode_t::AERON_THREADING_MODE_INVOKER)?;
    context.set_term_buffer_sparse_file(false)?;
    context.set_term_buffer_length(4 * WINDOW_BYTES)?;
    context.set_ipc_term_buffer_length(4 * WINDOW_BYTES)?;
    context.set_socket_so_rcvbuf(SOCKET_BUFFER_BYTES_DEFAULT)?;
    context.set_socket_so_sndbuf(SOCKET_BUFFER_BYTES_DEFAULT)?;
    context.set_rcv_initial_window_length(WINDOW_BYTES)?;
    if case.floods {
        context.set_receiver_io_vector_capacity(VECTOR)?;
        context.set_sender_io_vector_capacity(VECTOR)?;
        context.set_network_publication_max_messages_per_send(VECTOR)?;
    }
    let driver = AeronDriver::new(&context)?;
    driver.start(true)?;
    driver.main_do_work()?; // a client wants to see it alive
    Ok(driver)
}

impl Node {
    fn work(&self) -> Result<i32> {
        let chores = self.turns.replace(self.turns.get() + 1).is_multiple_of(CHORES_TURNS);
        let drives = chores || self.case.floods || self.case.medium != Medium::Memory;
        let driven = self.driver.as_ref().filter(|_| drives).map(AeronDriver::main_do_work);
        let conducted = chores.then(|| self.client.main_do_work());
        Ok(driven.transpose()?.unwrap_or(0) + conducted.transpose()?.unwrap_or(0))
    }

    fn idle(&self) {
        if self.case.spins { hint::spin_loop() } else { thread::yield_now() }
    }

    fn until<T>(&self, mut found: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        let begin = Instant::now();
        for turns in 1_u64.. {
            let work = self.work()?;
            if let Some(found) = found()? {
                return Ok(found);
            }
            if work == 0 {
                self.idle();
            }
            if turns.is_multiple_of(4096) && begin.elapsed() > PATIENCE {
                break;
            }
        }
        Err("the other end does not answer".into())
    }
}

impl End {
    /// The near one is 0, the far one 1.
    fn open(turn: &Turn, side: usize) -> Result<Self> {
        let owner = if turn.case.medium == Medium::Memory { 0 } else { side };
        let folder = CString::new(format!("/dev/shm/quorate-peers-{}-{owner}", process::id()))?;
        let driver = (owner == side).then(|| driver(&folder, turn.case)).transpose();
        turn.begun.store(true, Ordering::Release);
        let (driver, context) = (driver?, AeronContext::new()?);
        context.set_dir(&folder)?;
        context.set_use_conductor_agent_invoker(true)?;
        let node =
            Node { client: Aeron::new(&context)?, driver, case: turn.case, turns: Cell::new(0) };
        node.client.start()?;
        let [(to, own), (from, other)] =
            [side, 1 - side].map(|way| (&turn.channels[way], way as i32 + 1));
        let from =
            node.client.async_add_subscription(from, other, Handlers::NONE, Handlers::NONE)?;
        let from = node.until(|| Ok(from.poll()?))?;
        let out = node.client.async_add_exclusive_publication(to, own)?;
        let out = node.until(|| Ok(out.poll()?))?;
        node.until(|| Ok((out.is_connected() && from.is_connected()).then_some(())))?;
        Ok(Self { out, from, node })
    }

    fn send(&self, message: &[u8]) -> Result<()> {
        if self.out.offer(message).is_ok() {
            return Ok(());
        }
        self.node.until(|| Ok(self.out.offer(message).ok().map(drop)))
    }
}

impl Turn {
    /// Counts what comes, and sends it back unless it is a flood.
    fn far(&self) -> Result<()> {
        while !self.begun.load(Ordering::Acquire) {
            thread::yield_now();
        }
        let (end, mut message) = (End::open(self, 1)?, vec![0; self.case.bytes]);
        while !self.over.load(Ordering::Acquire) {
            let work = end.node.work()?;
            let came = end.from.poll_fn(|bytes, _| message.copy_from_slice(bytes), 1024)?;
            if came > 0 && self.case.floods {
                self.received.fetch_add(came as u64, Ordering::Relaxed);
            } else if came > 0 {
                end.send(&message)?;
            } else if work == 0 {
                end.node.idle();
            }
        }
        Ok(())
    }

    fn ping(&self, end: &End) -> Result<Value> {
        let (warm, message, mut times) =
            (Instant::now() + WARM_UP, vec![7; self.case.bytes], vec![]);
        loop {
            let sent = Instant::now();
            if sent >= warm + self.case.turn {
                return Ok(json!({"us": Times::of(times).to_json()}));
            }
            end.send(&message)?;
            end.node.until(|| Ok((end.from.poll_fn(|_, _| (), 1)? > 0).then_some(())))?;
            times.extend((sent >= warm).then(|| sent.elapsed()));
        }
    }

    fn flood(&self, end: &End) -> Result<Value> {
        let (message, batch) =
            (vec![7; self.case.bytes], BATCH_BYTES / (HEADER_BYTES + self.case.bytes));
        let send_for = |time: Duration| -> Result<f64> {
            let (begin, before) = (Instant::now(), self.received.load(Ordering::Relaxed));
            while begin.elapsed() < time {
                let offered = (0..batch).take_while(|_| end.out.offer(&message).is_ok()).count();
                if end.node.work()? == 0 && offered == 0 {
                    end.node.idle();
                }
            }
            Ok((self.received.load(Ordering::Relaxed) - before) as f64
                / begin.elapsed().as_secs_f64())
        };
        send_for(WARM_UP)?;
        Ok(json!({"per_second": send_for(self.case.turn)?}))
    }
}
