//! The admin commands for FIX sessions.

use std::sync::atomic::Ordering;

use super::fix_sessions::FixHandler;
use super::thread::ControlThread;
use quorate_admin::fix_sessions::{FixPage, FixSession};
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_base::link::ControlToCore;
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_io::clock::wall_time;
use quorate_machine::service::IdentityName;
use quorate_machine::service::fix_acceptor::{
    Action, Operation, Row, SEQUENCE_NUMBER_MAX, Ticket, Who,
};
use strsim::osa_distance;

/// Sessions in one answer to `fix list`.
const PAGE: usize = 256;
/// Names that the refusal of an unknown one offers.
const NEAR_NAMES_MAX: usize = 5;

impl ControlThread {
    /// The admin command `fix list [AFTER]`.
    pub(super) fn list_fix_sessions(&self, after: Option<IdentityName>, now: Nanos) -> Answer {
        let all = &self.fix_handler()?.rows;
        let rest = &all[all.partition_point(|row| Some(row.party) <= after)..];
        let (page, more) = rest.split_at(rest.len().min(PAGE));
        self.fix_page(page, more.len(), now)
    }

    /// The admin command `fix show NAME`.
    pub(super) fn show_fix_session(&self, name: &str, now: Nanos) -> Answer {
        self.fix_page(&[self.find_fix_session(name)?], 0, now)
    }

    /// The admin command `fix set-numbers`.
    pub(super) fn set_fix_numbers(
        &self,
        party: IdentityName,
        inbound: u64,
        outbound: u64,
        ticket: Ticket,
        by: Who,
    ) -> Answer {
        if !(1..=SEQUENCE_NUMBER_MAX).contains(&inbound.max(outbound)) {
            let why = format!("a sequence number must be from 1 to {SEQUENCE_NUMBER_MAX}");
            return Err(Refusal::Invalid(why));
        }
        self.operate_fix(party, Action::SetNumbers { inbound, outbound }, ticket, by)
    }

    /// The admin command `fix reconciled`.
    pub(super) fn reconcile_fix(&self, party: IdentityName, ticket: Ticket, by: Who) -> Answer {
        self.operate_fix(party, Action::RECONCILED, ticket, by)
    }

    /// Gives an operation to the core. `fix show` reports when it has taken effect.
    pub(super) fn operate_fix(
        &self,
        party: IdentityName,
        action: Action,
        ticket: Ticket,
        by: Who,
    ) -> Answer {
        let handler = self.fix_handler()?;
        if !handler.accepts_fix {
            return Err(Refusal::declined(
                "the service does not accept FIX at the version in force; see `quorate set \
                 service-version`",
            ));
        }
        self.find_fix_session(party.as_str())?;
        if handler.operations.try_send(Operation { party, action, ticket, by }).is_err() {
            return Err(Refusal::declined("too many commands for FIX sessions wait; try again"));
        }
        self.core.send(ControlToCore::FixOperations);
        Ok(Response::Started)
    }

    fn fix_handler(&self) -> Result<&FixHandler, Refusal> {
        self.fix.as_ref().ok_or_else(|| {
            Refusal::declined(
                "this node's service has no FIX sessions: its `state!` struct does not implement \
                 `fix::Application`",
            )
        })
    }

    fn fix_page(&self, rows: &[Row], more: usize, now: Nanos) -> Answer {
        let handler = self.fix_handler()?;
        let session = |row: &Row| {
            let open = handler.cancels.iter().find(|it| it.party == row.party);
            FixSession {
                open_cancels: open.map(Into::into),
                unreconciled: open.is_some_and(|it| it.is_unreconciled),
                ..FixSession::from(&row.at(wall_time()))
            }
        };
        Ok(Response::FixSessions(FixPage {
            sessions: rows.iter().map(session).collect(),
            more: more as u64,
            omitted: handler.omitted,
            entry: handler.entry.0,
            applied: self.shared.words().applied_sequence.load(Ordering::Relaxed),
            stale: self.currency(now).stale.map(|stale| stale.to_string()),
        }))
    }

    /// An issued identity that has never logged on has a new session.
    fn find_fix_session(&self, name: &str) -> Result<Row, Refusal> {
        let (rows, directory) = (&self.fix_handler()?.rows, self.security.identities.directory());
        let contents = directory.read();
        if let Ok(party) = name.parse::<IdentityName>() {
            if let Ok(index) = rows.binary_search_by_key(&party, |row| row.party) {
                return Ok(rows[index]);
            }
            if contents.registry.find(party).is_some() {
                return Ok(Row::new(party));
            }
        }
        let issued = contents.registry.credentials().iter().map(|issued| issued.name.as_str());
        let known = rows.iter().map(|row| row.party.as_str()).chain(issued);
        Err(Refusal::Declined(unknown_name(name, known)))
    }
}

fn unknown_name<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    // The edit distance is quadratic, and no identity has a longer name.
    let wanted: String = name.chars().take(32).map(|it| it.to_ascii_lowercase()).collect();
    let limit = 2.max(wanted.len() / 4);
    let score = |candidate: &str| {
        if candidate.contains(wanted.as_str()) {
            Some(usize::from(candidate != wanted) * limit)
        } else if candidate.len().abs_diff(wanted.len()) <= limit {
            Some(osa_distance(&wanted, candidate)).filter(|&edits| edits <= limit)
        } else {
            None
        }
    };
    let mut near: Vec<_> = known.filter_map(|name| Some((score(name)?, name))).collect();
    near.sort_unstable();
    near.dedup();
    let near: Vec<_> = near.iter().take(NEAR_NAMES_MAX).map(|(_, name)| *name).collect();
    let advice = if near.is_empty() {
        "give the name of the counterparty's identity, as `fix list` shows it".to_owned()
    } else {
        format!("did you mean {}?", near.join(" or "))
    };
    format!("no FIX session or identity is named {}; {advice}", escape::quoted(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_name_is_refused_with_the_near_ones() {
        let refusal = |name| unknown_name(name, ["alice", "alice-2", "bob", "alice"].into_iter());
        assert!(refusal("ALICE").ends_with("did you mean alice or alice-2?"));
        assert!(refusal("alcie").ends_with("did you mean alice?"));
        assert!(refusal("mallory").ends_with("as `fix list` shows it"));
    }
}
