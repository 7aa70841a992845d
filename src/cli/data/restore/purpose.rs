//! What a restored node is for, which the other members' answers must allow.

use std::io::{self, Write};
use std::path::Path;

use quorate_admin::calls::HOLD_NOTICE;
use quorate_admin::recovery::{fencing_step, majority_warning};
use quorate_base::frame::history::Seen;
use quorate_base::generations::{Holding, Wait};
use quorate_base::types::{Generation, Leadership, Timestamp};
use quorate_io::disk::files::{DiskError, FileDisk};
use quorate_io::net::peer::Peer;
use quorate_journal::state::history_notes::store_wait;
use quorate_runtime::node::recovery::force_new_cluster::force_restored_over;
use quorate_runtime::node::recovery::peers::Peers;

use crate::failure::Failure;
use crate::recovery::set_aside::OldData;
use crate::restore::Job;

pub const NO_LEADER: &str = "no reachable node is in contact with a leader; this node's log may \
    be the only copy, so nothing is discarded. Start the other nodes, or run `quorate recover`";

/// The subcommand that restores.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// `recover --from`. The operator states that the members in `down` do not run.
    Recover { down: &'a [u16] },
    /// `rejoin --from`, with what the node's old data and the cluster each hold since they forked.
    Rejoin { forks: &'a [String] },
    /// `drill start`. The new cluster has exactly the entries of its source.
    Drill,
}

/// What the node does after the restore.
pub(crate) enum Sequel {
    /// It leads a new generation.
    Leads(Box<Peers>),
    /// It follows the cluster that is serving. It begins no history.
    Follows(Wait),
    /// It bootstraps a cluster with the empty voters of its drill.
    Open,
}

impl Sequel {
    /// Asks the other members.
    pub(crate) fn of(job: &Job<'_>, backup: &Path, old: Option<&OldData>) -> Result<Self, Failure> {
        let settings = job.settings;
        let ask = |down| {
            if let Some(Err(error)) = old.map(|old| &old.lock) {
                let runs = matches!(error, DiskError::InUse { .. });
                return Err(if runs { Failure::refused(error) } else { Failure::failed(error) });
            }
            Ok(Peers::ask(settings, job.program.codec(&settings.group).name(), Some(backup), down)?)
        };
        let follows = |peers: Peers| {
            let (leader, log) = peers.witness()?;
            let theirs =
                Holding { generation: log.last.generation, end: log.tail.0, ..Holding::default() };
            Some(Self::Follows(Wait { own: Leadership::default(), leader, theirs, rivalry: None }))
        };
        match job.purpose {
            Purpose::Recover { down } => {
                let peers = ask(Some(down))?;
                match peers.witness() {
                    None => Ok(Self::Leads(Box::new(peers))),
                    Some((node, _)) => Err(Failure::refused(format_args!(
                        "node {node} is part of a majority that is still serving. To repair only this \
                         node, run `quorate rejoin`. To roll the whole cluster back, stop its nodes first"
                    ))),
                }
            }
            Purpose::Rejoin { .. } => {
                follows(ask(None)?).ok_or_else(|| Failure::refused(NO_LEADER))
            }
            Purpose::Drill => Ok(Self::Open),
        }
    }

    /// Prints the end of the plan.
    pub(crate) fn print(
        &self,
        out: &mut dyn Write,
        is_new_cluster: bool,
        was_stopped: bool,
    ) -> io::Result<()> {
        if !matches!(self, Self::Follows(_)) {
            writeln!(out, "holds      {HOLD_NOTICE}")?;
        }
        match self {
            Self::Follows(_) => writeln!(
                out,
                "\nThe cluster is serving, and loses nothing. Start this node afterwards, and it fetches \
                 the later entries.\nLeave the other nodes as they are."
            ),
            Self::Leads(peers) if !is_new_cluster => {
                if let Some((node, log)) = peers.newest().filter(|(_, log)| log.tail.0.0 > 0) {
                    let theirs = Holding {
                        generation: log.last.generation,
                        end: log.tail.0,
                        ..Holding::default()
                    };
                    writeln!(out, "overwrites node {node}, which holds {theirs}")?;
                }
                let now = jiff::Timestamp::now();
                writeln!(
                    out,
                    "gives up   the later commands until {now:.0}, by the clock of this host"
                )?;
                let silent = peers.silent_majority();
                let about_silent = if was_stopped && !silent.is_empty() {
                    format!(
                        "\nThe log ends with a cluster stop. Start the voters {silent:?} only once this \
                         node leads.\n"
                    )
                } else {
                    majority_warning(&silent) + &fencing_step(&silent)
                };
                writeln!(
                    out,
                    "{about_silent}\nThe cluster loses every later entry, including those that these \
                     sources lack. The other nodes move\nthem to quarantine/ when they hear this \
                     one. It commits alone until they have caught up."
                )
            }
            Self::Leads(_) | Self::Open => writeln!(
                out,
                "\nThe new cluster starts without any later entry. The old cluster is not changed, \
                 and its nodes can\nkeep running."
            ),
        }
    }

    /// Completes the restore in `disk`. Returns the new generation, which replaces those in `ended`.
    /// Their last known entry has the time `latest`.
    pub(crate) fn finish(
        &self,
        job: &Job<'_>,
        disk: FileDisk,
        ended: &[Generation],
        latest: Timestamp,
    ) -> Result<Option<Generation>, Failure> {
        match self {
            Self::Open => Ok(None),
            Self::Follows(wait) => store_wait(&disk, Some(*wait))
                .map(|()| None)
                .map_err(|error| Failure::file(disk.directory(), error)),
            Self::Leads(peers) => {
                drop(disk);
                let heard = peers.newest().map(|(_, log)| log.last.generation);
                let highest = ended.iter().copied().chain(heard).max().unwrap_or_default();
                let named = peers.generations().chain(ended.iter().copied());
                let seen = Seen::default().with_generations(named).with_time(latest);
                let service = job.program.service(&job.settings.group);
                let opened =
                    force_restored_over(job.settings, service, highest, &seen, &Peer::own().name());
                opened.map(Some).map_err(|error| {
                    Failure::failed(error)
                        .hint("no data was deleted; remove the cause, and repeat the command")
                })
            }
        }
    }
}
