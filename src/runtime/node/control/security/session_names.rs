//! Session names: their admin commands, their events, and their part of the status.

use std::collections::VecDeque;
use std::time::Duration;

use crate::node::answer::answer;
use crate::node::control::core_link::CoreLink;
use quorate_admin::protocol::{Answer, Hex, Refusal, Response};
use quorate_admin::session_names::{
    ListedName, NameAnswer, NamePage, RESOLVE_SUSPENDED, RowIds, RowState, SessionName,
};
use quorate_admin::status::{Control, SessionNames};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::frame::names::{ExpiredNames, NameChange};
use quorate_base::frame::output::IdentityName;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Nanos, Timestamp};
use quorate_client::name_nonce;
use quorate_machine::session::{NameOwner, NameRow, NameSummary};
use quorate_replica::clients::names::{NameChannels, NameFilter, NameQuery};
use quorate_sdk::security::directory::Directory;
use quorate_transport::auth::proof::Prover;

const TICKETS_KEPT: usize = 32;

#[derive(Debug)]
pub(crate) struct NameHandler {
    channels: NameChannels,
    directory: Directory,
    summary: NameSummary,
    /// The suspended rows at the last poll. It starts at 0, so that each start reports them.
    known_suspended: u64,
    /// The queries by ticket, newest first, with the results that have arrived.
    tickets: VecDeque<(u64, Option<NamePage>)>,
}

impl NameHandler {
    pub(crate) fn new(channels: NameChannels, directory: Directory, summary: NameSummary) -> Self {
        Self { channels, directory, summary, known_suspended: 0, tickets: VecDeque::new() }
    }

    /// Takes the core's totals, and reports the names that have lost their credential.
    pub(crate) fn poll(&mut self, events: &mut EventSink) {
        let Ok(summary) = self.channels.summaries.try_recv() else { return };
        if summary.suspended > self.known_suspended {
            events.names_suspended(summary.suspended, RESOLVE_SUSPENDED);
        }
        let restarted = summary.restarted.saturating_sub(self.summary.restarted);
        if let Some(identity) = summary.last_restarted.filter(|_| restarted > 0) {
            events.names_restarted(restarted, identity.as_str());
        }
        self.known_suspended = summary.suspended;
        self.summary = summary;
    }

    pub(crate) fn status(&self) -> SessionNames {
        answer!(SessionNames { suspended: self.summary.suspended, unowned: self.summary.unowned })
    }

    /// The setting `expired_names`, once the cluster has it.
    pub(crate) fn setting(&self) -> Option<Control> {
        let rule = self.summary.expiry?;
        let is_chosen = rule.entry.0 > 0;
        let from = match rule.value {
            _ if is_chosen => "log",
            ExpiredNames::Keep => "default",
            ExpiredNames::Forget => Control::FROM_UPGRADE,
        };
        let since = jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(rule.time.0);
        Some(answer!(Control {
            value: rule.value.to_string(),
            from: from.to_owned(),
            by: is_chosen.then(|| rule.by.to_string()),
            entry: is_chosen.then_some(rule.entry.0),
            since: is_chosen.then(|| format!("{since:.3}")),
        }))
    }

    pub(crate) fn list(
        &mut self,
        ticket: Hex,
        below: u64,
        filter: NameFilter,
        core: &CoreLink,
    ) -> Response {
        self.query(ticket, &NameQuery::List { below: below as usize, filter }, core)
    }

    pub(crate) fn show(&mut self, ticket: Hex, rows: &RowIds, core: &CoreLink) -> Response {
        let ids = core::array::from_fn(|at| rows.0.get(at).copied().unwrap_or(0));
        self.query(ticket, &NameQuery::Ids(ids), core)
    }

    /// Looks a name up for anonymous clients, for an identity's current credential, or for the
    /// credential with the id and the key in `earlier`. Nothing is found without that credential's key.
    pub(crate) fn find(
        &mut self,
        ticket: Hex,
        name: &SessionName,
        identity: Option<IdentityName>,
        earlier: Option<(Hex, Hex)>,
        core: &CoreLink,
    ) -> Response {
        let nonce = match identity {
            Some(identity) => {
                let credential = earlier.or_else(|| self.current(identity));
                credential.and_then(|credential| self.derive(name, identity, credential))
            }
            None => Some(name_nonce(&name.0, None)),
        };
        match nonce {
            Some(nonce) => self.query(ticket, &NameQuery::Nonce(nonce), core),
            None => Response::Names(NameAnswer { page: Some(NamePage::default()) }),
        }
    }

    pub(crate) fn keep(
        &self,
        row: u64,
        identity: IdentityName,
        name: &SessionName,
        by: Who,
        core: &CoreLink,
    ) -> Answer {
        let (id, key) = self.current(identity).ok_or_else(|| {
            Refusal::Declined(format!(
                "{identity} has no credential; run `quorate identity issue {identity}` first"
            ))
        })?;
        let nonce = self.derive(name, identity, (id, key)).ok_or_else(|| {
            Refusal::Declined(format!(
                "the leader lacks the identity key of the credential of {identity}; run `quorate \
                 identity issue --replace {identity}` first"
            ))
        })?;
        Ok(self.propose([NameChange::Keep { row, identity, credential: id.0, nonce }], by, core))
    }

    pub(crate) fn end(&self, used_ns: u64, rows: &RowIds, by: Who, core: &CoreLink) -> Response {
        let end = |&row: &u64| NameChange::End { row, used: Timestamp(used_ns) };
        self.propose(rows.0.iter().map(end), by, core)
    }

    pub(crate) fn set_expired(&self, rule: ExpiredNames, by: Who, core: &CoreLink) -> Response {
        self.propose([NameChange::SetExpired(rule)], by, core)
    }

    fn propose(
        &self,
        changes: impl IntoIterator<Item = NameChange>,
        by: Who,
        core: &CoreLink,
    ) -> Response {
        for change in changes {
            // The caller repeats a change that finds no room, like any that the core drops.
            let _ = self.channels.changes.try_send((change, by));
        }
        core.send(ControlToCore::Identities);
        Response::Started
    }

    /// The id and the key of the identity's credential.
    fn current(&self, identity: IdentityName) -> Option<(Hex, Hex)> {
        self.directory
            .read()
            .registry
            .find(identity)
            .map(|issued| (Hex(issued.id), Hex(issued.key)))
    }

    fn derive(
        &self,
        name: &SessionName,
        identity: IdentityName,
        (id, key): (Hex, Hex),
    ) -> Option<u64> {
        let contents = self.directory.read();
        let (_, key) = contents.keys.find(key.0)?;
        let secret = key.session_secret(contents.group, identity, id.0);
        Some(name_nonce(&name.0, Some(&Prover::new(identity, id.0, secret))))
    }

    /// Starts the query of a new ticket. Without room for it, the caller's next request tries again.
    fn query(&mut self, Hex(ticket): Hex, query: &NameQuery, core: &CoreLink) -> Response {
        self.take_results();
        let known = self.tickets.iter().find(|known| known.0 == ticket);
        let page = known.and_then(|known| known.1.clone());
        if known.is_none() && self.channels.queries.try_send((ticket, *query)).is_ok() {
            self.tickets.push_front((ticket, None));
            self.tickets.truncate(TICKETS_KEPT);
            core.send(ControlToCore::Identities);
        }
        Response::Names(NameAnswer { page })
    }

    fn take_results(&mut self) {
        let now = quorate_io::clock::wall_time();
        while let Ok((ticket, found)) = self.channels.results.try_recv() {
            if let Some((_, page)) = self.tickets.iter_mut().find(|known| known.0 == ticket) {
                let names = found.rows.iter().flatten().map(|row| describe(row, now)).collect();
                *page = Some(NamePage { names, below: found.below as u64 });
            }
        }
    }
}

fn describe(row: &NameRow, now: Timestamp) -> ListedName {
    let credential = row.owner.credential();
    ListedName {
        row: row.id,
        identity: credential.map(|(identity, _)| identity.to_string()),
        credential: credential.map(|(_, id)| Hex(id)),
        key: if let NameOwner::Credential { key, .. } = row.owner { Some(Hex(key)) } else { None },
        state: match row.owner {
            NameOwner::Unknown => RowState::Unowned,
            _ if row.is_renewed => RowState::Renewed,
            _ if row.is_suspended => RowState::Suspended,
            _ if row.is_retired => RowState::Retired,
            _ => RowState::Active,
        },
        open: row.is_open,
        last: row.last.0,
        used_ns: row.used.0,
        idle_ms: now.0.saturating_sub(row.used.0) / Nanos::MILLISECOND,
    }
}
