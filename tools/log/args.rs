//! What every verb is told: which log, how much of it, and for whom the answer is.

use core::sync::atomic::{AtomicBool, Ordering};
use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use quorate::error::{EXIT_FAILURE, EXIT_USAGE};
use quorate::io::background;
use quorate::io::hot_tier::told_tier;
use quorate::io::log_reader::{LogReader, OpenError, ReadOptions, Target, Tiers};
use quorate::io::shared_page::SharedReader;
use quorate::runtime::terminal::complain;

/// Which log, and for whom.
#[derive(clap::Args)]
pub(crate) struct Source {
    /// Data directory, directory of segments, segment file, or quarantine file
    path: PathBuf,
    /// Read on above the commit position: what is there may still be cut
    #[arg(long)]
    uncommitted: bool,
    /// Read the durable files alone, not the hot ones
    #[arg(long)]
    durable: bool,
    /// One JSON object to a line
    #[arg(long)]
    pub(crate) json: bool,
}

impl Source {
    /// Where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Another log, read as this one.
    pub(crate) fn beside(&self, path: &Path) -> Self {
        Self { path: path.to_owned(), ..*self }
    }

    /// What to read, as the flags say.
    pub(crate) fn options(&self) -> ReadOptions {
        let tiers = if self.durable { Tiers::Durable } else { Tiers::Both };
        ReadOptions { uncommitted: self.uncommitted, tiers }
    }

    /// Opens it as far as it goes now, or says why not and with which exit code to end.
    pub(crate) fn open(&self) -> Result<LogReader, u8> {
        self.open_with(self.options())
    }

    /// As [`Source::open`], whatever the flags say.
    pub(crate) fn open_with(&self, options: ReadOptions) -> Result<LogReader, u8> {
        // Before it is opened: that reads a page of every file.
        stand_back_if(|| {
            let tier = told_tier(&self.path).ok();
            let page = tier.and_then(|tier| SharedReader::open(&tier).ok());
            page.is_some_and(|page| page.node_runs())
        });
        let mut reader = LogReader::open(&self.path, options).map_err(|error| refused(&error))?;
        reader.end_here();
        Ok(reader)
    }

    /// As [`Source::open`], for one place of it.
    pub(crate) fn open_for(&self, target: Target) -> Result<LogReader, u8> {
        LogReader::open_for(&self.path, self.options(), target).map_err(|error| refused(&error))
    }
}

/// `--hurry` was given.
pub(crate) static HURRY: AtomicBool = AtomicBool::new(false);

/// The calling thread leaves the CPU to a node from now on, if one runs.
pub(crate) fn stand_back_if(node_runs: impl FnOnce() -> bool) {
    if !HURRY.load(Ordering::Relaxed) && !background::is_entered() && node_runs() {
        // Where the host refuses, it still gives way by itself.
        let _ = background::stand_back(background::Work::Guest);
    }
}

/// Says why a log cannot be opened, and with which exit code to end.
pub(crate) fn refused(error: &OpenError) -> u8 {
    complain(error);
    if let OpenError::NoSegments { path } = error
        && let Some(below) = below(path)
    {
        complain(&format_args!("there is one in {}", below.display()));
    }
    match error {
        OpenError::Host { error, .. } if error.kind() == io::ErrorKind::NotFound => EXIT_USAGE,
        OpenError::NoSegments { .. } => EXIT_USAGE,
        _ => EXIT_FAILURE,
    }
}

/// The first folder of a folder with a log: who names a group's may mean one of its nodes'.
fn below(path: &Path) -> Option<PathBuf> {
    let folders = fs::read_dir(path).ok()?.flatten().map(|entry| entry.path());
    folders.filter(|path| LogReader::open(path, EVERYTHING).is_ok() && path.is_dir()).min()
}

/// To the end, whatever is committed.
pub(crate) const EVERYTHING: ReadOptions = ReadOptions { uncommitted: true, tiers: Tiers::Both };

/// Whether stdout is a terminal whose user does not mind colours.
pub(crate) fn colour() -> bool {
    static COLOUR: LazyLock<bool> = LazyLock::new(|| {
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        !unwanted && io::stdout().is_terminal()
    });
    *COLOUR
}
