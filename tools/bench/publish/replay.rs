//! Replay of a whole stream, against a plain TCP copy of the files that hold it.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::io::process::run_on;
use quorate::runtime::config::Settings;
use quorate::subscribe::Subscriber;

use super::check;
use crate::commit::failed;
use crate::own_service::sequence_of;

/// Lets the nodes finish writing the log and the messages.
const SETTLE: Duration = Duration::from_millis(300);
/// Bytes of each read and write of the copy.
const BLOCK_BYTES: usize = 256 << 10;

pub(super) struct Times {
    pub(super) messages: u64,
    pub(super) file_bytes: u64,
    /// Both include connecting.
    pub(super) replay_s: f64,
    pub(super) copy_s: f64,
}

/// `subscriber` starts at the first message of `node`. The copy's sender runs on `cpus`, as the node does.
pub(super) fn measure(
    mut subscriber: Subscriber,
    node: &Settings,
    cpus: &[usize],
    stop: &AtomicBool,
) -> Result<Times, Failure> {
    thread::sleep(SETTLE);
    let (begin, mut messages, mut last) = (Instant::now(), 0, 0);
    while !subscriber.is_caught_up() {
        let message = subscriber.recv(Duration::from_millis(100));
        let Some(message) = message.map_err(|error| failed(error.to_string()))? else {
            check(begin, "the replay", stop)?;
            continue;
        };
        let sequence = sequence_of(message.bytes).filter(|sequence| *sequence > last);
        last = sequence.ok_or_else(|| failed(format!("message {} is wrong", message.number)))?;
        messages += 1;
    }
    let replay_s = begin.elapsed().as_secs_f64();
    let files = message_files(node).map_err(Failure::host("listing the output files"))?;
    let begin = Instant::now();
    let file_bytes = copy(&files, cpus).map_err(Failure::host("copying the output files"))?;
    Ok(Times { messages, file_bytes, replay_s, copy_s: begin.elapsed().as_secs_f64() })
}

fn message_files(node: &Settings) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(node.node.data_dir.join("output"))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "qout"));
    Ok(paths)
}

/// Sends the files over loopback to a receiver that discards them. Returns the bytes received.
fn copy(files: &[PathBuf], cpus: &[usize]) -> io::Result<u64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut sending = TcpStream::connect(listener.local_addr()?)?;
    let (receiving, _) = listener.accept()?;
    thread::scope(|scope| {
        let sender = scope.spawn(move || {
            run_on(cpus)?;
            files.iter().try_for_each(|path| pump(File::open(path)?, &mut sending).map(drop))
        });
        let received = pump(receiving, &mut io::sink());
        sender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(received)
    })
}

/// Like [`io::copy`], whose 8 KiB buffer would make the baseline slow.
fn pump(mut from: impl Read, to: &mut impl Write) -> io::Result<u64> {
    let (mut block, mut total) = (vec![0; BLOCK_BYTES], 0);
    loop {
        let count = from.read(&mut block)?;
        if count == 0 {
            return Ok(total);
        }
        to.write_all(&block[..count])?;
        total += count as u64;
    }
}
