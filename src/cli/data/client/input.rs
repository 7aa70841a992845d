//! The input of `send`, `query` and `demo`.

use std::path::PathBuf;

pub(crate) use quorate_inspect::input::{Format, Input, Next, Requests};

/// The flags that choose the input.
#[derive(clap::Args)]
pub(crate) struct InputFlags {
    /// Read lines from this file; - is standard input
    ///
    /// A regular file is validated before its first line is sent.
    #[arg(long, value_name = "FILE", default_value = "-")]
    pub(crate) input: PathBuf,
    /// Validate the input and exit, without contacting the cluster
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Ignore the cluster's schema, and send bytes
    #[arg(long, hide = crate::program::is_custom())]
    pub(crate) raw: bool,
}
