//! Compares a log with a remote member's. The local node relays requests for the entry header at a position.
//!
//! An entry's checksum covers everything before it, so a few dozen requests find the divergence point in a log of any length.

use core::ops::ControlFlow;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::json;
use zerocopy::FromBytes;

use crate::failure::Failure;
use quorate_admin::client::AdminClient;
use quorate_admin::client::AdminError;
use quorate_admin::members::Members;
use quorate_admin::protocol::Request;
use quorate_admin::protocol::response::{FrameSummary, RemoteFrame};
use quorate_admin::protocol::views::Verbatim;
use quorate_admin::status::Status;
use quorate_admin::telemetry::stages::Trace;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::frame::{FRAME_VERSION, FrameHeader, Predecessor};
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::types::{NodeId, Position, Sequence, Term, Timestamp};
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;

use crate::log::decode::Commands;
use crate::log::list::starts;
use crate::log::parse::kind;
use crate::log::render::{self, json_line};
use crate::log::walk::{Step, walk};

/// Name of a node's admin socket in its data directory, unless its configuration says otherwise.
const SOCKET_NAME: &str = "admin.sock";

/// A remote member, which is queried through the local node.
pub struct Peer {
    socket: PathBuf,
    pub node: u16,
}

/// All nodes of the group but the one that runs in `data`.
pub fn others(data: &Path) -> io::Result<Vec<Peer>> {
    let own = Peer::new(data, 0);
    let node = own.ask::<Status>(&Request::Status)?.identity.node;
    let Members { members, .. } = own.ask(&Request::Members)?;
    let members = members.into_iter().map(|located| located.member);
    let others = members.filter(|member| member.node != node && !member.is_removed());
    Ok(others.map(|member| Peer::new(data, member.node)).collect())
}

/// The `disk.full_bytes` of the node that runs in `data`, if it answers there and reports it.
#[must_use]
pub fn full_bytes(data: &Path) -> Option<u64> {
    Peer::new(data, 0).ask::<Status>(&Request::Status).ok()?.disk.full_bytes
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
    pub fn new(data: &Path, node: u16) -> Self {
        Self { socket: data.join(SOCKET_NAME), node }
    }

    /// Prints where the two logs diverge.
    pub fn diff(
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
    pub fn has(&self, position: Position, frame: &FrameHeader) -> io::Result<bool> {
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
        Ok(match self.ask(&Request::Frame(NodeId(self.node), position))? {
            RemoteFrame::Purged { begins } => There::Gone(Position(begins)),
            RemoteFrame::Retained { frame, .. } => {
                frame.as_ref().and_then(header).map_or(There::Nothing, There::Frame)
            }
        })
    }

    /// The remote member's per-stage latency sample for this entry.
    pub fn stages(&self, entry: &FrameHeader) -> io::Result<Verbatim<Trace>> {
        self.ask(&Request::Stages(NodeId(self.node), entry.sequence(), entry.chain()))
    }

    /// Sends a request to the local node, which limits the wait for a remote member's answer.
    fn ask<T: DeserializeOwned>(&self, request: &Request) -> io::Result<T> {
        AdminClient(&self.socket).ask(request).map_err(|error| match error {
            AdminError::Unreachable { socket, error } => io::Error::other(format!(
                "{}: {error}; the local node must be running to query other members",
                socket.display()
            )),
            other => io::Error::other(other),
        })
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

/// Rebuilds a frame header from a node's answer. `None` if its kind is unknown.
fn header(frame: &FrameSummary) -> Option<FrameHeader> {
    let kind = kind(frame.kind.as_deref()?).ok()?;
    let (term, sequence) = (Term(frame.term), Sequence(frame.sequence));
    let mut header = FrameHeader::new(frame.length, kind, term, sequence, Timestamp(frame.time_ns));
    header.crc.set(frame.chain);
    Some(header)
}
