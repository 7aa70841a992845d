//! Compares a log with a remote member's. The local node relays requests for the entry header at a position.
//!
//! An entry's checksum covers everything before it, so a few dozen requests find the divergence point in a log of any length.

use core::ops::ControlFlow;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};
use zerocopy::FromBytes;

use quorate::cli::failure::Failure;
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::frame::{FRAME_VERSION, FrameHeader, Predecessor};
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;
use quorate::limits::FRAME_HEADER_BYTES;
use quorate::runtime::ask;
use quorate::text::escape;
use quorate::types::{Position, Sequence, Term, Timestamp};

use crate::decode::Commands;
use crate::list::starts;
use crate::parse::kind;
use crate::render::{self, json_line};
use crate::walk::{Step, walk};

/// Name of a node's admin socket in its data directory, unless its configuration says otherwise.
const SOCKET_NAME: &str = "admin.sock";
/// The interval between polls for a relayed answer.
const PAUSE: Duration = Duration::from_millis(1);
/// How long to wait for a relayed answer. The local node normally reports a timeout much sooner.
const RELAY_TIMEOUT: Duration = Duration::from_secs(60);

/// A remote member, which is queried through the local node.
pub(crate) struct Peer {
    socket: PathBuf,
    pub(crate) node: u16,
}

/// All nodes of the group but the one that runs in `data`.
pub(crate) fn others(data: &Path) -> io::Result<Vec<Peer>> {
    let own = Peer::new(data, 0);
    let node = own.request("status")?["node"].clone();
    let members = own.request("members")?;
    let all = members["members"].as_array().into_iter().flatten();
    let others = all.filter(|member| member["node"] != node && member["role"] != "removed");
    let number = |member: &Value| member["node"].as_u64()?.try_into().ok();
    Ok(others.filter_map(number).map(|node| Peer::new(data, node)).collect())
}

/// What the remote log has at a position.
enum There {
    Frame(FrameHeader),
    /// No committed entry.
    Nothing,
    /// Retention has deleted the position. The log now begins here.
    Gone(Position),
}

/// Where the two logs diverge.
enum Parting {
    /// They have no entry in common, so they cannot be compared.
    Apart,
    /// At or before the first position that both logs have.
    Below(Predecessor),
    /// After this entry. The remote log continues with this frame.
    At(Predecessor, FrameHeader),
    /// They are identical up to this entry, where at least one of them ends.
    Nowhere(Predecessor),
}

impl Peer {
    /// The member `node`, queried through the node that runs in `data`.
    pub(crate) fn new(data: &Path, node: u16) -> Self {
        Self { socket: data.join(SOCKET_NAME), node }
    }

    /// Prints where the two logs diverge.
    pub(crate) fn diff(
        &self,
        out: &mut dyn Write,
        show: Commands<'_>,
        reader: &mut LogReader,
        path: &Path,
    ) -> io::Result<u8> {
        let parting = self.compare(reader).map_err(Failure::failed)?;
        let (word, at) = match &parting {
            Parting::Apart => ("apart", None),
            Parting::Below(at) => ("different below", Some(at)),
            Parting::At(at, _) => ("different", Some(at)),
            Parting::Nowhere(at) => ("same", Some(at)),
        };
        if show.json {
            let (position, sequence) = (at.map(|at| at.position.0), at.map(|at| at.sequence.0));
            let logs = [path.display().to_string(), format!("node {}", self.node)];
            let line = json!({ "verdict": word, "logs": logs, "position": position, "sequence": sequence });
            json_line(out, &line)?;
        } else {
            match &parting {
                Parting::Apart => {
                    writeln!(out, "the logs have no entry in common, so they cannot be compared")?;
                }
                Parting::Below(at) => {
                    writeln!(
                        out,
                        "the logs diverge before entry {}, the first that both have",
                        at.sequence.next()
                    )?;
                }
                Parting::At(at, _) | Parting::Nowhere(at) => {
                    writeln!(
                        out,
                        "identical up to position {}, entry {}",
                        at.position, at.sequence
                    )?;
                }
            }
        }
        if let Parting::At(before, there) = parting {
            let sign =
                |out: &mut dyn Write, sign| if show.json { Ok(()) } else { write!(out, "{sign} ") };
            reader.restart(before);
            if let Ok(Some(found)) = reader.next_frame() {
                sign(out, '-')?;
                render::entry(out, show, &found)?;
            }
            sign(out, '+')?;
            let found = Found { position: before.position, header: there, payload: &[] };
            render::with_details(out, show, &found, Vec::new())?;
        }
        Ok(if word == "same" { EXIT_DONE } else { EXIT_FINDINGS })
    }

    /// Finds the divergence point by binary search: first over the segments' first frames, then
    /// over the frames of one segment.
    fn compare(&self, reader: &mut LogReader) -> io::Result<Parting> {
        reader.keep_all_runs_packed();
        let mut starts = starts(reader);
        if let Some(lowest) = starts.first()
            && let There::Gone(first) = self.frame(lowest.position)?
        {
            starts.retain(|start| start.position >= first);
        }
        let same = partition_point(&starts, |start| {
            let mut bytes = [0; FRAME_HEADER_BYTES];
            reader.bytes_at(start.position, &mut bytes)?;
            FrameHeader::read_from_bytes(&bytes)
                .map_or(Ok(false), |here| self.has(start.position, &here))
        })?;
        let Some(&start) = starts.get(same.saturating_sub(1)) else { return Ok(Parting::Apart) };
        if same == 0 && start.position > Position(0) {
            return Ok(match self.header(start.position)? {
                Some(_) => Parting::Below(start),
                None => Parting::Apart,
            });
        }
        // Include the first frame of the next segment, which may be the first that differs.
        let next = starts.get(same).map(|next| next.position);
        let mut frames = Vec::new();
        reader.restart(start);
        let end = walk(reader, |step| match step {
            Step::Frame(before, found, _) => {
                frames.push((before, found.header));
                let enough = Some(before.position) == next;
                Ok(if enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            }
            Step::Problem(problem) => Err(io::Error::other(problem.to_string())),
        })?;
        let same = partition_point(&frames, |(before, here)| self.has(before.position, here))?;
        let Some(&(before, _)) = frames.get(same) else { return Ok(Parting::Nowhere(end.at)) };
        let there = self.header(before.position)?;
        Ok(there.map_or(Parting::Nowhere(before), |there| Parting::At(before, there)))
    }

    /// Whether the remote member has committed this frame, and therefore everything before it.
    pub(crate) fn has(&self, position: Position, frame: &FrameHeader) -> io::Result<bool> {
        // Nodes do not report the flags and the version, which the checksum covers.
        let reported = FrameHeader { flags: 0, version: FRAME_VERSION.into(), ..*frame };
        Ok(self.header(position)? == Some(reported))
    }

    fn header(&self, position: Position) -> io::Result<Option<FrameHeader>> {
        Ok(match self.frame(position)? {
            There::Frame(header) => Some(header),
            There::Nothing | There::Gone(_) => None,
        })
    }

    fn frame(&self, position: Position) -> io::Result<There> {
        let answer = self.relayed(&format!("frame {} {position}", self.node))?;
        if let Some(first) = answer["begins"].as_u64() {
            return Ok(There::Gone(Position(first)));
        }
        Ok(header(&answer["frame"]).map_or(There::Nothing, There::Frame))
    }

    /// The remote member's per-stage latency sample for this entry.
    pub(crate) fn stages(&self, entry: &FrameHeader) -> io::Result<Map<String, Value>> {
        let (sequence, chain) = (entry.sequence(), entry.chain().0);
        let answer = self.relayed(&format!("stages {} {sequence} {chain}", self.node))?;
        Ok(answer.as_object().cloned().unwrap_or_default())
    }

    /// Sends a request through the local node, and waits for the remote member's answer.
    fn relayed(&self, order: &str) -> io::Result<Value> {
        let asked = self.request(order)?;
        let deadline = Instant::now() + RELAY_TIMEOUT;
        while Instant::now() < deadline {
            let answer = self.request(&format!("relayed {}", asked["relayed"]))?;
            if answer["waits"] != true {
                return Ok(answer);
            }
            thread::sleep(PAUSE);
        }
        Err(io::Error::other(format!(
            "node {} did not answer within {} s",
            self.node,
            RELAY_TIMEOUT.as_secs()
        )))
    }

    fn request(&self, order: &str) -> io::Result<Value> {
        let said = ask(&self.socket, order).map_err(|error| {
            let socket = self.socket.display();
            io::Error::other(format!(
                "{socket}: {error}; the local node must be running to query other members"
            ))
        })?;
        let answer: Value = serde_json::from_str(&said)?;
        match answer["error"].as_str() {
            Some(why) => Err(io::Error::other(escape::text(why).into_owned())),
            None => Ok(answer),
        }
    }
}

/// Like `slice::partition_point`, with a predicate that can fail.
fn partition_point<T>(all: &[T], is_below: impl Fn(&T) -> io::Result<bool>) -> io::Result<usize> {
    let (mut low, mut high) = (0, all.len());
    while low < high {
        let middle = low + (high - low) / 2;
        if is_below(&all[middle])? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// Rebuilds a frame header from a node's JSON answer.
fn header(frame: &Value) -> Option<FrameHeader> {
    let number = |key: &str| frame[key].as_u64();
    let small = |key: &str| number(key)?.try_into().ok();
    let kind = kind(frame["kind"].as_str()?).ok()?;
    let (term, sequence) = (Term(small("term")?), Sequence(number("sequence")?));
    let time = Timestamp(number("time_ns")?);
    let mut header = FrameHeader::new(small("length")?, kind, term, sequence, time);
    header.crc.set(small("chain")?);
    Some(header)
}
