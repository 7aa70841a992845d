//! Reads and changes a node's table of session names with admin requests.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Hex, Refusal, Request, Route};
use quorate_admin::session_names::{
    ListedName, NameAnswer, NamePage, PAGE, RowIds, RowState, SessionName,
};
use quorate_base::frame::names::ExpiredNames;
use quorate_data::node::admin::Admin;
use quorate_io::random::random_u64;
use quorate_machine::service::IdentityName;

use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A leader without log space or without a quorum drops a change, so it is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const NOT_COMMITTED: &str = "the leader has no quorum or no log space";

/// The deadline applies to each lookup and each change, because a command may have very many.
#[derive(Clone, Copy)]
pub(crate) struct NameTable<'a> {
    deadline: &'a Deadline,
    route: Route,
}

impl<'a> NameTable<'a> {
    /// `route` chooses the node whose table is read. Changes always go to the leader.
    pub(crate) const fn new(deadline: &'a Deadline, route: Route) -> Self {
        Self { deadline, route }
    }

    /// The rows of one identity or all rows, by id.
    pub(super) fn list(self, identity: Option<IdentityName>) -> Result<Vec<ListedName>, Failure> {
        self.pages(&|ticket, below| Request::ListNames(ticket, below, identity))
    }

    /// The rows whose credential was replaced or revoked.
    pub(super) fn retired(self) -> Result<Vec<ListedName>, Failure> {
        self.pages(&Request::ListRetiredNames)
    }

    pub(super) fn row(self, id: u64) -> Result<ListedName, Failure> {
        let request = Request::ShowNames(ticket(), RowIds(vec![id]));
        let found = self.deadline.excluding(|| self.page(&request))?.names.pop();
        found.ok_or_else(|| {
            Failure::refused(format!("there is no row {id}; see `quorate names list`"))
        })
    }

    /// The row of a name under the identity's current credential, or else under that of `like`.
    pub(super) fn find(
        self,
        identity: Option<IdentityName>,
        name: &SessionName,
        like: Option<&ListedName>,
    ) -> Result<Option<ListedName>, Failure> {
        let id = like.and_then(|row| row.credential);
        let key = like.and_then(|row| row.key);
        let request = Request::FindName(ticket(), name.clone(), identity, id, key);
        Ok(self.deadline.excluding(|| self.page(&request))?.names.pop())
    }

    /// Moves a row to the name under the identity's current credential, and returns it.
    pub(super) fn keep(
        self,
        row: u64,
        identity: IdentityName,
        name: &SessionName,
    ) -> Result<ListedName, Failure> {
        let cause = format!("a session of the name is still open, or {NOT_COMMITTED}");
        self.change(&Request::KeepName(row, identity, name.clone()), &cause, || {
            let request = Request::FindName(ticket(), name.clone(), Some(identity), None, None);
            let found = self.page(&request)?.names.pop();
            Ok(found.filter(|found| found.row == row && found.state == RowState::Active))
        })
    }

    /// Removes rows. Returns those that stay, because they are open or have been used again.
    pub(super) fn end(self, rows: &[ListedName]) -> Result<Vec<ListedName>, Failure> {
        let mut in_use = Vec::new();
        for rows in rows.chunks(PAGE) {
            // The session of a retired row may yet be closed, but no client can use it again.
            let is_retired = |row: &ListedName| {
                matches!(row.state, RowState::Retired | RowState::Suspended | RowState::Renewed)
            };
            let last_use =
                |row: &ListedName| if row.open && is_retired(row) { u64::MAX } else { row.used_ns };
            let used_ns = rows.iter().map(last_use).max().unwrap_or(0);
            let stays = |row: &ListedName| row.used_ns > used_ns || row.open && !is_retired(row);
            let ids = RowIds(rows.iter().map(|row| row.row).collect());
            in_use.extend(self.change(
                &Request::EndNames(used_ns, ids.clone()),
                NOT_COMMITTED,
                || {
                    let left = self.page(&Request::ShowNames(ticket(), ids.clone()))?.names;
                    Ok(left.iter().all(stays).then_some(left))
                },
            )?);
        }
        Ok(in_use)
    }

    /// Sets `expired_names`, and waits until the node that was asked shows the value.
    pub(crate) fn set_expired(self, rule: ExpiredNames) -> Result<(), Failure> {
        self.change(&Request::SetExpiredNames(rule), NOT_COMMITTED, || {
            let setting = Admin(self.deadline).status()?.controls.expired_names;
            Ok(setting.filter(|it| it.value == rule.as_str() && it.entry.is_some()).map(drop))
        })
    }

    /// Repeats a change until `effect` returns something. `cause` explains a timeout.
    fn change<T>(
        self,
        request: &Request,
        cause: &str,
        effect: impl Fn() -> Result<Option<T>, Failure>,
    ) -> Result<T, Failure> {
        self.deadline.excluding(|| {
            let mut send_at = Instant::now();
            loop {
                if Instant::now() >= send_at {
                    self.ask::<Accepted>(request, Route::Leader)?;
                    send_at = Instant::now() + RETRY_INTERVAL;
                }
                if let Some(effect) = effect()? {
                    return Ok(effect);
                }
                if self.deadline.has_passed() {
                    return Err(Failure::refused(format!(
                        "the change has not taken effect yet: {cause}; run the command again"
                    )));
                }
                sleep(POLL_INTERVAL);
            }
        })
    }

    fn pages(self, request: &dyn Fn(Hex, u64) -> Request) -> Result<Vec<ListedName>, Failure> {
        // A listing repeats the rows that move meanwhile.
        let mut rows = BTreeMap::new();
        let mut below = u64::MAX;
        while below > 0 {
            let page = self.deadline.excluding(|| self.page(&request(ticket(), below)))?;
            rows.extend(page.names.into_iter().map(|row| (row.row, row)));
            below = page.below;
        }
        Ok(rows.into_values().collect())
    }

    /// The channel ends the wait shortly after the deadline.
    fn page(self, request: &Request) -> Result<NamePage, Failure> {
        loop {
            if let Some(page) = self.ask::<NameAnswer>(request, self.route)?.page {
                return Ok(page);
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Waits out an election. Every request for names may be repeated.
    fn ask<T: serde::de::DeserializeOwned>(
        self,
        request: &Request,
        route: Route,
    ) -> Result<T, Failure> {
        let node = Admin(self.deadline);
        loop {
            match node.reply(request, route)? {
                Err(Refusal::NoQuorum | Refusal::NoAnswer(_)) if !self.deadline.has_passed() => {
                    sleep(RETRY_INTERVAL);
                }
                reply => return Ok(node.accept(reply)?),
            }
        }
    }
}

fn ticket() -> Hex {
    Hex(random_u64())
}
