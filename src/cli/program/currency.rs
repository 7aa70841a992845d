//! Keeps a listing of a node's own state from passing for the cluster's current one.

use crate::failure::{Failure, Outcome};
use quorate_base::text::escape;
use quorate_data::node::admin::Admin;

/// The exit code of a command that has printed a listing: `code`, unless the node may be outdated.
pub(crate) fn unless_stale(node: Admin<'_>, code: u8) -> Outcome {
    match &node.status()?.stale {
        Some(why) => Err(Failure::finding(format!(
            "this may be stale: {}; ask another node",
            escape::text(why)
        ))),
        None => Ok(code),
    }
}
