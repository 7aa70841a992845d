//! `quorate-log info`: summarizes a log and its node's state.

use std::io::{self, Read, Write};
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::failure::{Failure, Outcome};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_base::link::CoreRole;
use quorate_base::types::Generation;
use quorate_io::disk::links;
use quorate_io::log_reader::{LogReader, Tier};
use quorate_journal::segment::header::Content;
use quorate_journal::state::node_state::{
    NODE_STATE_COPY_BYTES, NODE_STATE_NAME, NodeState, decode_node_state,
};

use crate::log::args::Source;
use crate::log::decode::Fields;
use crate::log::ls::saved;
use crate::log::render::print_record;
use crate::log::walk::{End, lowest, start_at, walk};

/// Summarize a log: cluster, range, commit position and node state
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log info cluster/node-0
  quorate-log info cluster/node-0 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
}

pub fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| info(out, args, reader))
}

fn info(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let mut fields = log_fields(args, reader)?;
    fields.extend(live_fields(reader));
    let state = node_state(args.source.path());
    let code = if matches!(state, Some(Err(_))) { EXIT_FAILURE } else { EXIT_DONE };
    match state {
        Some(Ok((state, number))) => fields.extend(state_fields(&state, number)),
        Some(Err(error)) => fields.push(("node_state", json!(error.to_string()))),
        None => {}
    }
    print_record(out, args.source.json, fields)?;
    Ok(code)
}

fn log_fields(args: &Args, reader: &mut LogReader) -> io::Result<Fields> {
    // Read only the last segment. Checking the earlier ones is the job of `verify`.
    let first = reader.before();
    start_at(reader, |_| true);
    let mut generation = header_generation(reader);
    let End { at, .. } = walk(reader, |step| {
        if let crate::log::walk::Step::Frame(_, found, _) = step
            && let Some(leadership) = found.leadership(generation)
        {
            generation = leadership.generation;
        }
        Ok(core::ops::ControlFlow::Continue(()))
    })?;
    let segments = reader.segments();
    let content = segments.iter().find_map(|segment| segment.header.ok());
    let what = match content.map(|header| header.content) {
        Some(Content::Quarantine) => "saved bytes",
        _ if args.source.path().is_file() => "segment",
        _ => "directory",
    };
    let count = |tier| segments.iter().filter(|segment| segment.tier == tier).count();
    let seal = reader.seal();
    Ok(vec![
        ("path", json!(args.source.path().display().to_string())),
        ("what", json!(what)),
        ("group", json!(format!("{:016x}", reader.group().0))),
        ("segment_bytes", json!(reader.segment_bytes())),
        ("durable_files", json!(count(Tier::Durable))),
        ("hot_files", json!(count(Tier::Hot))),
        ("hot_directory", json!(reader.tier().map(|tier| tier.display().to_string()))),
        ("saved_files", json!(saved(args.source.path()).len())),
        ("first_position", json!(lowest(reader).0)),
        ("first_sequence", json!(first.sequence.next().0)),
        ("end_position", json!(at.position.0)),
        ("end_sequence", json!(at.sequence.0)),
        ("end_term", json!(at.term.0)),
        ("end_generation", json!(generation.to_string())),
        ("end_chain", json!(format!("{:08x}", at.chain.0))),
        ("commit_known", json!(reader.commit().map(|commit| commit.position().0))),
        ("sealed_certain", json!(seal.map(|seal| seal.certain.position.0))),
        ("sealed_claimed", json!(seal.map(|seal| seal.claimed.position.0))),
        ("cut_epoch", json!(seal.map(|seal| seal.epoch.0))),
    ])
}

/// The generation in the header of the segment that starts at the reader's position.
pub fn header_generation(reader: &LogReader) -> Generation {
    let here = reader.before().position;
    let headers = reader.segments().iter().filter_map(|segment| segment.header.ok());
    let mut headers = headers.filter(|header| header.before.position == here);
    headers.next().map_or(Generation::default(), |header| header.generation)
}

/// The node's published counters. For a stopped node, these are the last values.
fn live_fields(reader: &LogReader) -> Fields {
    let Some(shared) = reader.shared() else { return Vec::new() };
    let words: Map<_, _> =
        shared.words().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    let role = match words.get("role").and_then(Value::as_u64).map(CoreRole::from_counter) {
        Some(CoreRole::Follower) => "follower",
        Some(CoreRole::Leader) => "leader",
        _ => "none",
    };
    vec![
        ("process", json!(shared.process())),
        ("running", json!(reader.is_live())),
        ("role", json!(role)),
        ("verified", json!(shared.verified().position().0)),
        ("committed", json!(shared.commit().position().0)),
        ("durable", json!(shared.durable().position().0)),
        ("applied", words.get("applied").cloned().unwrap_or_default()),
        ("sessions", words.get("sessions").cloned().unwrap_or_default()),
    ]
}

/// The newest valid copy of the node state, or what is wrong with it; none where there is no such file.
pub fn node_state(data: &Path) -> Option<Result<(NodeState, u64), Failure>> {
    let path = data.join(NODE_STATE_NAME);
    let mut bytes = Vec::new();
    // The file starts with two copies of the state.
    let length = 2 * NODE_STATE_COPY_BYTES as u64;
    match links::open(&path).and_then(|file| file.take(length).read_to_end(&mut bytes)) {
        Ok(_) => {}
        // `data` may also be a single segment file, which has no node state.
        Err(error) if !path.exists() || error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => return Some(Err(Failure::failed(error))),
    }
    let copies = bytes.chunks(NODE_STATE_COPY_BYTES).map(decode_node_state);
    let (good, bad): (Vec<_>, Vec<_>) = copies.partition(Result::is_ok);
    let newest = good.into_iter().flatten().max_by_key(|&(_, number)| number);
    Some(newest.ok_or_else(|| match bad.into_iter().next() {
        Some(Err(error)) => Failure::failed(error),
        _ => Failure::failed("the node state file is empty"),
    }))
}

fn state_fields(state: &NodeState, number: u64) -> Fields {
    let mark = state.clean_mark.map(|mark| mark.tail.position.0);
    let cut = state.truncation.map(|cut| cut.at.position.0);
    vec![
        ("node", json!(state.node.0)),
        ("state_number", json!(number)),
        ("promised", json!(state.leadership.to_string())),
        ("vote", json!(state.vote.map(|node| node.0))),
        ("incarnation", json!(state.incarnation.0)),
        ("boot_id", json!(state.boot_id.to_string())),
        ("hot_tier_id", json!(format!("{:016x}", state.hot_tier_id))),
        ("may_ack_memory", json!(state.may_ack_memory)),
        ("provisional", json!(state.provisional)),
        ("founded", json!(state.founded)),
        ("won_founding", json!(state.won_founding)),
        ("clean_mark", json!(mark)),
        ("last_cut_at", json!(cut)),
    ]
}
