//! `quorate tail`: prints the committed log as it grows.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::json;

use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::output::StreamName;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::text::escape;
use quorate_base::types::{Position, Sequence};
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::segment::reader::Found;
use quorate_machine::service::MessageKind;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::Settings;
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;
use zerocopy::FromBytes;

use super::dead_commands::DeadCommands;
use super::remote::{Extent, RemoteFlags};
use crate::codec::Codec;
use crate::failure::{Failure, Outcome, with_output};
use crate::flags::ConfigFlags;
use crate::node::local_node::{Stale, staleness};
use crate::program::Program;
use crate::streams::follow::LogFollower;

/// How often an idle log is checked for new entries.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often the node of an idle log is asked whether it is current.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Print the committed log and follow it as it grows
///
/// Reads the node's data directory; the node may be running or stopped. If the directory is not on
/// this host, or with --network, subscribes to the log at the nodes' output addresses. That needs
/// the group key, or a credential that may read all streams.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Start at this entry [default: the oldest entry in the log]
    #[arg(long, value_name = "SEQUENCE")]
    from: Option<u64>,
    /// Exit after this many entries
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    /// Exit at the end of the committed log
    #[arg(long)]
    no_follow: bool,
    /// Print one JSON object per entry
    #[arg(long)]
    json: bool,
    /// Read over the network even if the data directory is here
    #[arg(long = "network")]
    force_remote: bool,
    #[command(flatten)]
    remote: RemoteFlags,
}

pub fn run(args: &Args, program: &dyn Program) -> Outcome {
    if !args.force_remote && !args.remote.is_used() {
        let settings = args.config.settings()?;
        if settings.node.data_dir.exists() || settings.subscription().addresses.is_empty() {
            return local(args, &settings, program);
        }
    }
    let (client, codec) = args.remote.client(&args.config, program)?;
    let start = args.from.filter(|&from| from > 0).map_or(Start::Oldest, Start::At);
    let extent = Extent { start, count: args.count, no_follow: args.no_follow };
    remote(&args.remote, &client, extent, codec, args.json, false)
}

/// Prints the log that a node serves. With `resumable`, JSON has the value for `--after`.
pub(crate) fn remote(
    flags: &RemoteFlags,
    client: &ClientConfig,
    extent: Extent,
    codec: Codec,
    as_json: bool,
    resumable: bool,
) -> Outcome {
    let mut dead = DeadCommands::default();
    flags.follow(client, StreamName::LOG, extent, |out, message| {
        match message.log_entry().filter(|found| dead.judge(found).is_none()) {
            Some(Found { position, header, payload }) => {
                let after = resumable.then_some(&message.position);
                print(out, codec, as_json, position, &header, payload, after).map(|()| true)
            }
            None => Ok(false),
        }
    })
}

fn local(args: &Args, settings: &Settings, program: &dyn Program) -> Outcome {
    let directory = &settings.node.data_dir;
    // Asked first, so that the end of the log is at least as new as the answer.
    let (mut stale, mut asked_at) = (staleness(settings), Instant::now());
    if let Some(stale) = stale.as_ref().filter(|stale| stale.has_diverged) {
        return Err(Failure::failed(warning(stale)));
    }
    let mut reader = LogReader::open(directory, ReadOptions::default()).map_err(Failure::failed)?;
    let kind = program.codec(&settings.group);
    let mut ignored = reader.ignored_commands();
    let mut follower = LogFollower::new(POLL_INTERVAL);
    with_output(|out| {
        let mut left = args.count.unwrap_or(u64::MAX);
        let (mut from, mut warned) = (args.from, false);
        while left > 0 {
            let next = match from.map(|from| reader.seek_sequence(Sequence(from))) {
                None | Some(Ok(true)) => {
                    from = None;
                    reader.next_frame()
                }
                Some(unreached) => unreached.map(|_| None),
            };
            match next {
                Ok(Some(found)) => {
                    if found.header.kind() == Some(Kind::Padding) {
                        continue;
                    }
                    match ignored.check(&found) {
                        Ok(None) => {}
                        Ok(Some(_)) => continue,
                        Err(error) => complain(&format!(
                            "{}: cannot check term {} for repeated commands: {error}",
                            directory.display(),
                            found.header.term()
                        )),
                    }
                    let Found { position, header, payload } = found;
                    print(out, kind, args.json, position, &header, payload, None)?;
                    left -= 1;
                }
                Ok(None) => {
                    out.flush()?;
                    if !args.no_follow && asked_at.elapsed() >= ASK_INTERVAL {
                        (stale, asked_at) = (staleness(settings), Instant::now());
                    }
                    match &stale {
                        Some(stale) if args.no_follow || stale.has_diverged => {
                            return Err(Failure::failed(warning(stale)).into());
                        }
                        Some(stale) if !warned => complain(&warning(stale)),
                        None if args.no_follow => break,
                        _ => {}
                    }
                    warned = stale.is_some();
                    follower.wait(&mut reader)?;
                }
                Err(error) => return Err(Failure::file(directory, error).into()),
            }
        }
        Ok(EXIT_DONE)
    })
}

fn warning(stale: &Stale) -> String {
    format!(
        "this log may lack committed entries: {}; read another node, or use --network",
        stale.reason
    )
}

fn print(
    out: &mut dyn Write,
    service: Codec,
    as_json: bool,
    position: Position,
    header: &FrameHeader,
    payload: &[u8],
    after: Option<&StreamPosition>,
) -> std::io::Result<()> {
    let kind = header.kind().map_or("unknown", Kind::name);
    let command = match header.kind() {
        Some(Kind::Command) => CommandPrefix::read_from_prefix(payload).ok(),
        _ => None,
    };
    let text = command.map(|(_, bytes)| service.describe(MessageKind::Command, bytes).text);
    if as_json {
        let mut object = json!({
            "sequence": header.sequence().0, "position": position.0, "term": header.term().0,
            "kind": kind, "timestamp": header.timestamp().0, "bytes": payload.len(),
            "session": command.map(|(prefix, _)| prefix.session.get()),
            "client_sequence": command.map(|(prefix, _)| prefix.client_sequence.get()),
            "command": text,
        });
        if let Some(after) = after {
            object["after"] = after.to_string().into();
        }
        return writeln!(out, "{}", escape::json(&object.to_string()));
    }
    let sequence = header.sequence().0;
    match (command, text) {
        (Some((prefix, _)), Some(text)) => {
            writeln!(out, "{sequence} {kind} {}/{} {text}", prefix.session, prefix.client_sequence)
        }
        _ => writeln!(out, "{sequence} {kind}"),
    }
}
