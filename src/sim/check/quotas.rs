//! Checks the limits on the sessions of an identity.
//!
//! # Invariants
//!
//! * `session_quota`: on no node does a credential have more open sessions than its limit, and neither do
//!   the anonymous clients together. The numbers by which a leader refuses are those of the session table.

use std::collections::BTreeMap;

use super::{Checked, Violation};
use crate::host::machine::SimCore;
use crate::world::plan::Plan;

pub(super) fn check(plan: &Plan, node: usize, core: &SimCore) -> Checked {
    if plan.load.identity_sessions_max.is_none() {
        return Ok(());
    }
    let identities = core.state().identities();
    let mut counts = BTreeMap::<_, usize>::new();
    for issued in identities.registry().credentials() {
        counts.insert(Some((issued.name, issued.id)), 0);
    }
    for session in core.state().sessions().iter() {
        *counts.entry(identities.of_session(session.id)).or_default() += 1;
    }
    for (credential, open) in counts {
        let limit = match credential {
            Some(_) => plan.load.identity_sessions_max,
            None => plan.load.anonymous_sessions_max,
        };
        let counted = credential.map_or(open, |(name, id)| identities.sessions_of(name, id));
        if counted != open || limit.is_some_and(|limit| open > usize::from(limit)) {
            let text = format!(
                "on node {node}, {credential:?} has {open} sessions, which count as {counted}, \
                 and a limit of {limit:?}"
            );
            return Err(Violation::new("session_quota", text));
        }
    }
    Ok(())
}
