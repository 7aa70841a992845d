//! The arguments that all subcommands share: which log to read, how far, and the output format.

use core::sync::atomic::{AtomicBool, Ordering};
use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::failure::{Failure, Outcome, with_output};
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_io::disk::custom_storage;
use quorate_io::disk::files::lock_holder;
use quorate_io::log_reader::{JoinedArchive, LogReader, OpenError, ReadOptions, Target, Tiers};
use quorate_io::memory::hot_tier::told_tier;
use quorate_io::memory::shared_page::SharedReader;
use quorate_io::process::background;
use quorate_journal::state::node_state::NODE_STATE_NAME;

/// The log to read.
#[derive(clap::Args)]
pub struct Source {
    /// Data directory, directory of segments, backup, or a single .qlog file
    path: PathBuf,
    /// Read past the commit position; a new leader may still truncate those entries
    #[arg(long)]
    pub(crate) uncommitted: bool,
    /// Read only the segments on disk, not the hot segments in memory
    #[arg(long)]
    durable: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    #[arg(skip)]
    archive: Option<JoinedArchive>,
}

impl Source {
    /// The log at `path`, as read without flags.
    pub fn at(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            uncommitted: false,
            durable: false,
            json: false,
            archive: None,
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The log at `path`, with the same flags as this one.
    pub fn beside(&self, path: &Path) -> Self {
        Self { path: path.to_owned(), archive: None, ..*self }
    }

    /// From now on, takes the entries that the log lacks at its start from `archive`.
    pub(crate) fn join(&mut self, archive: &Path) -> Result<(), Failure> {
        if self.path.is_file() {
            return Err(
                Failure::usage("an archive can only be joined to a directory").at(&self.path)
            );
        }
        archive.metadata().map_err(|error| Failure::usage(error).at(archive))?;
        let reader = self.open()?;
        if reader.before().position.0 > 0 {
            self.archive = Some(reader.check_archive(archive).map_err(Failure::usage)?);
        }
        Ok(())
    }

    /// What to read, as the flags say.
    pub fn options(&self) -> ReadOptions {
        let tiers = if self.durable { Tiers::Durable } else { Tiers::Both };
        ReadOptions { uncommitted: self.uncommitted, tiers }
    }

    /// Opens the log and runs `body` with it and a buffered stdout.
    pub fn read(
        &self,
        body: impl FnOnce(&mut dyn Write, &mut LogReader) -> io::Result<u8>,
    ) -> Outcome {
        let mut reader = self.open()?;
        with_output(|out| body(out, &mut reader))
    }

    /// Opens the log up to its current end.
    pub fn open(&self) -> Result<LogReader, Failure> {
        self.open_with(self.options())
    }

    /// Like [`Source::open`], but with `options` instead of the flags.
    pub fn open_with(&self, options: ReadOptions) -> Result<LogReader, Failure> {
        // Start yielding the CPU first, because opening the log reads a page of every file.
        stand_back_if(|| {
            let tier = told_tier(&self.path).ok();
            let page = tier.and_then(|tier| SharedReader::open(&tier).ok());
            page.is_some_and(|page| page.node_runs())
        });
        self.require_files()?;
        let mut reader = LogReader::open(&self.path, options).map_err(|error| refused(&error))?;
        if let Some(archive) = &self.archive {
            reader.join(archive.clone()).map_err(|error| refused(&error))?;
        }
        reader.end_here();
        self.warn_if_unpublished(&reader);
        Ok(reader)
    }

    /// A custom storage may use plain files, yet keep the newest entries or the counters in its process.
    fn warn_if_unpublished(&self, reader: &LogReader) {
        static WARNED: AtomicBool = AtomicBool::new(false);
        if !reader.is_live()
            && self.path.join(NODE_STATE_NAME).exists()
            && let Some(process) = lock_holder(&self.path).filter(|it| *it != std::process::id())
            && !WARNED.swap(true, Ordering::Relaxed)
        {
            complain(&format_args!(
                "warning: process {process} uses this log but publishes no commit position, so the \
                 newest entries may be missing here; `quorate status` shows the current end"
            ));
        }
    }

    /// Like [`Source::open`], but reads only the headers needed to find `target`.
    pub fn open_for(&self, target: Target) -> Result<LogReader, Failure> {
        self.require_files()?;
        LogReader::open_for(&self.path, self.options(), target).map_err(|error| refused(&error))
    }

    /// The hot segments of a node on a custom storage would pass for its whole log.
    fn require_files(&self) -> Result<(), Failure> {
        custom_storage::refuse(&self.path).map_err(|why| Failure::failed(why).at(&self.path))
    }
}

/// `--hurry` was given.
pub static HURRY: AtomicBool = AtomicBool::new(false);

/// Makes the calling thread yield the CPU from now on, if a node is running and `--hurry` was not
/// given.
pub fn stand_back_if(node_runs: impl FnOnce() -> bool) {
    if !HURRY.load(Ordering::Relaxed) && !background::is_entered() && node_runs() {
        // Even if the kernel refuses the lower priority, the thread still yields.
        let _ = background::stand_back(background::Work::Guest);
    }
}

/// Explains why a log cannot be opened.
pub fn refused(error: &OpenError) -> Failure {
    match error {
        OpenError::Host { error: cause, .. } if cause.kind() == io::ErrorKind::NotFound => {
            Failure::usage(error)
        }
        OpenError::NoSegments { path } => match below(path) {
            Some(below) => {
                Failure::usage(error).hint(format_args!("did you mean {}?", escape::path(&below)))
            }
            None => Failure::usage(error),
        },
        _ => Failure::failed(error),
    }
}

/// The first subdirectory that holds a log, for a user who named the cluster's directory instead of a node's.
fn below(path: &Path) -> Option<PathBuf> {
    let folders = fs::read_dir(path).ok()?.flatten().map(|entry| entry.path());
    folders.filter(|path| LogReader::open(path, EVERYTHING).is_ok() && path.is_dir()).min()
}

/// Reads both tiers to their end, including uncommitted entries.
pub const EVERYTHING: ReadOptions = ReadOptions { uncommitted: true, tiers: Tiers::Both };

/// Whether to use colours: stdout is a terminal, and `NO_COLOR` is unset or empty.
pub fn colour() -> bool {
    static COLOUR: LazyLock<bool> = LazyLock::new(|| {
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        !unwanted && io::stdout().is_terminal()
    });
    *COLOUR
}
