//! The result of `quorate doctor`, as text and as JSON.

use core::fmt;

use serde_json::{Value, json};

use quorate_base::text::escape;
use quorate_base::types::NodeId;

/// The outcome of one check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Verdict {
    /// Nothing to do.
    Good,
    /// It works, at a cost that may be intended.
    Note,
    /// A problem to fix.
    Finding,
    /// The check could not be made.
    Unknown,
}

impl Verdict {
    /// The word in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Note => "note",
            Self::Finding => "finding",
            Self::Unknown => "unknown",
        }
    }
}

/// One check of this host, or of its connection to one peer.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Check {
    /// The peer; `None` for a check of this host.
    pub peer: Option<NodeId>,
    /// What was checked, such as "data port". Scripts may rely on these names.
    pub name: &'static str,
    pub verdict: Verdict,
    /// What was observed.
    pub detail: String,
    /// What to do. Every finding has a fix.
    pub fix: Option<String>,
}

impl Check {
    pub(super) fn good(name: &'static str, detail: impl Into<String>) -> Self {
        Self { peer: None, name, verdict: Verdict::Good, detail: detail.into(), fix: None }
    }

    pub(super) fn unknown(name: &'static str, detail: impl Into<String>) -> Self {
        Self { verdict: Verdict::Unknown, ..Self::good(name, detail) }
    }

    pub(super) fn note(
        name: &'static str,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self { verdict: Verdict::Note, fix: Some(fix.into()), ..Self::good(name, detail) }
    }

    pub(super) fn finding(
        name: &'static str,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self { verdict: Verdict::Finding, ..Self::note(name, detail, fix) }
    }
}

/// All checks of one run. [`fmt::Display`] gives the text for people.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The node whose configuration was used.
    pub node: NodeId,
    /// The checks of this host, then those of each peer.
    pub checks: Vec<Check>,
}

impl Report {
    /// The number of problems.
    #[must_use]
    pub fn findings(&self) -> usize {
        self.checks.iter().filter(|check| check.verdict == Verdict::Finding).count()
    }

    /// The object that `quorate doctor --json` prints.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let check = |check: &Check| {
            json!({
                "peer": check.peer.map(|peer| peer.0), "name": check.name,
                "verdict": check.verdict.name(), "detail": check.detail, "fix": check.fix,
            })
        };
        let checks: Vec<_> = self.checks.iter().map(check).collect();
        json!({ "node": self.node.0, "findings": self.findings(), "checks": checks })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for checks in self.checks.chunk_by(|one, next| one.peer == next.peer) {
            match checks[0].peer {
                None => writeln!(f, "this host (node {})", self.node)?,
                Some(peer) => writeln!(f, "node {peer}")?,
            }
            for Check { name, verdict, detail, fix, .. } in checks {
                writeln!(f, "  {:<8} {name:<19} {}", verdict.name(), escape::text(detail))?;
                if let Some(fix) = fix {
                    writeln!(f, "{:30} fix: {}", "", escape::text(fix))?;
                }
            }
        }
        writeln!(f, "findings: {}", self.findings())
    }
}
