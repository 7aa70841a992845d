//! Reading, checking and repairing a log. `tools/log` has the other subcommands of `quorate-log`.

pub mod args;
pub mod backup;
pub mod by_hand;
pub mod counters;
pub(crate) mod coverage;
pub mod cursor;
pub mod decode;
pub mod decoder;
pub mod dump;
pub mod find;
pub mod get;
pub mod ignored;
pub mod info;
pub mod list;
pub mod loss;
pub mod loss_reports;
pub mod ls;
pub mod parallel;
pub mod parse;
pub mod pass;
pub mod peer;
pub mod printer;
pub mod problem;
pub mod render;
pub mod resume;
pub mod schema;
pub mod select;
pub(crate) mod senders;
pub mod sessions;
pub mod snapshots;
pub mod streams;
pub mod trace;
pub mod verify;
pub mod walk;

use crate::failure::Outcome;

// Building every subcommand takes a millisecond, during which the process would not yet yield to a running node.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum Action {
    Info(info::Args),
    Ls(ls::Args),
    Dump(dump::Args),
    Get(get::Args),
    Find(find::Args),
    Verify(verify::Args),
    Sessions(sessions::Args),
    Snapshots(snapshots::Args),
    Schema(schema::Args),
    Streams(streams::Streams),
    Messages(streams::Messages),
    Counters(counters::Args),
    Loss(loss::Args),
    Repair(by_hand::Repair),
    Index(by_hand::Index),
    Truncate(by_hand::Truncate),
}

impl Action {
    pub fn run(&self) -> Outcome {
        quorate_io::disk::links::guard();
        match self {
            Self::Info(args) => info::run(args),
            Self::Ls(args) => ls::run(args),
            Self::Dump(args) => dump::run(args),
            Self::Get(args) => get::run(args),
            Self::Find(args) => find::run(args),
            Self::Verify(args) => verify::run(args),
            Self::Sessions(args) => sessions::run(args),
            Self::Snapshots(args) => snapshots::run(args),
            Self::Schema(args) => schema::run(args),
            Self::Streams(args) => streams::streams(args),
            Self::Messages(args) => streams::messages(args),
            Self::Counters(args) => Ok(counters::run(args)),
            Self::Loss(args) => loss::run(args),
            Self::Repair(args) => by_hand::repair(args),
            Self::Index(args) => by_hand::index(args),
            Self::Truncate(args) => by_hand::truncate(args),
        }
    }
}
