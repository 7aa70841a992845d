//! What each side holds since two histories forked: as data for `status`, and as sentences.

use core::fmt;

use super::recovery::time_text;
use super::status::Fork;
use quorate_control::history::arbiter::HistoryView;
use quorate_control::history::meetings::Comparison;

/// Stands for a comparison if a log is unreadable or below feature level 8, or a node does not answer.
pub const NOT_COMPARED: &str =
    "either side may have taken commands that the other lacks; the logs could not be compared";

impl From<&Comparison> for Fork {
    fn from(comparison: &Comparison) -> Self {
        Self {
            node: comparison.node.0,
            generation: comparison.generation.to_string(),
            own_commands: comparison.only_own,
            own_last_time: time_text(comparison.own.time),
            own_given_up: comparison.is_own_given_up,
            other_commands: comparison.only_theirs,
            other_last_time: time_text(comparison.theirs.time),
            other_given_up: comparison.is_theirs_given_up,
            is_current: true,
        }
    }
}

/// The comparisons with the nodes that answer. If there are none, `or_earlier` gives the last ones.
#[must_use]
pub fn known(history: HistoryView<'_>, or_earlier: bool) -> Vec<Fork> {
    let current = history.comparisons();
    if !current.is_empty() || !or_earlier {
        return current.iter().map(Fork::from).collect();
    }
    let outdated = |comparison| Fork { is_current: false, ..Fork::from(comparison) };
    history.last_comparisons().iter().map(outdated).collect()
}

/// One sentence for each fork. `has_forked`: another history is known to exist, even without a comparison.
#[must_use]
pub fn sentences(forks: &[Fork], has_forked: bool) -> Vec<String> {
    if has_forked && forks.is_empty() {
        return vec![NOT_COMPARED.to_owned()];
    }
    forks.iter().map(Fork::to_string).collect()
}

/// As [`sentences`], for the histories of which a recovery on this node may lose commands.
#[must_use]
pub fn lost(forks: &[Fork], has_forked: bool) -> Vec<String> {
    let may_lose = |fork: &&Fork| fork.other_commands > 0 || !fork.is_current;
    let losing: Vec<_> = forks.iter().filter(may_lose).cloned().collect();
    sentences(&losing, has_forked && forks.is_empty())
}

fn write_side(
    f: &mut fmt::Formatter<'_>,
    commands: u64,
    last_time: &str,
    is_given_up: bool,
) -> fmt::Result {
    match commands {
        0 => return f.write_str("no command of its own"),
        1 => write!(f, "1 command of its own, from {last_time}")?,
        _ => write!(f, "up to {commands} commands of its own, the last from {last_time}")?,
    }
    f.write_str(if is_given_up { ", which a recovery has given up" } else { "" })
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this node has ")?;
        write_side(f, self.own_commands, &self.own_last_time, self.own_given_up)?;
        write!(f, "; node {} in generation {} has ", self.node, self.generation)?;
        write_side(f, self.other_commands, &self.other_last_time, self.other_given_up)?;
        if !self.is_current {
            f.write_str("; that was at their last contact, and either side may have more now")?;
        }
        Ok(())
    }
}
