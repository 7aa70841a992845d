//! Authorizes admin commands by the Unix user that the kernel reports for the connection.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::commands::{Role, refused};
use crate::io::net::peer::{Peer, group_number, user_number};
use crate::runtime::config::AccessSettings;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::Nanos;

/// The user who may do everything on a host anyway.
const ROOT: u32 = 0;

/// Least time between two reports of denied commands, ns.
const REPORT_NS: u64 = Nanos::SECOND;

/// The part of an authorization that depends on replicated state. A follower's state may be old, so
/// the condition is forwarded with the command, and the leader checks it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Condition {
    /// The caller lacks the role `unsafe`.
    KeepsDurability,
    /// The caller lacks the role, but matches these entries of locations' lists of admins.
    Administers(Vec<String>),
}

/// The condition under which a caller may send a command, if any; or the role that the caller lacks.
pub(crate) type Permission = Result<Option<Condition>, Role>;

/// Who has which role: the node's own user and root have all.
#[derive(Debug)]
pub(crate) struct Access {
    own: u32,
    named: AccessSettings,
    /// Commands denied so far.
    denied: u64,
    report_at: Nanos,
}

impl Access {
    pub(crate) fn new(named: AccessSettings) -> Self {
        Self { own: Peer::own().user, named, denied: 0, report_at: Nanos(0) }
    }

    /// Counts a denied command, reports it unless one was reported within the last second, and returns the answer.
    pub(crate) fn deny(
        &mut self,
        now: Nanos,
        who: &str,
        command: &str,
        needed: Role,
        events: &mut EventSink,
    ) -> Value {
        self.denied += 1;
        let why = format!("permission denied for {who}: {command} needs the role {needed}");
        if now >= self.report_at {
            self.report_at = now.plus(REPORT_NS);
            let (count, role) = (self.denied, needed.to_string());
            let fields = json!({"who": who, "order": command, "role": role, "count": count});
            events.emit(EventCode::ADMIN_DENIED, format!("{why} ({count} denied so far)"), fields);
        }
        refused(why)
    }

    /// Whether this user may do what wants that role.
    pub(crate) fn allows(&self, peer: &Peer, needed: Role) -> bool {
        let AccessSettings { view, operate, all } = &self.named;
        let lists = [(Role::View, view), (Role::Operate, operate), (Role::Unsafe, all)];
        let named = lists.iter().any(|(role, list)| *role >= needed && is_on(peer, list));
        named || peer.user == self.own || peer.user == ROOT
    }
}

/// Whether a user is on a list of users and, with an `@`, groups, by name or by number. A name that the host does not know is
/// nobody's.
pub(crate) fn is_on(peer: &Peer, list: &[impl AsRef<str>]) -> bool {
    list.iter().map(AsRef::as_ref).any(|entry| match entry.strip_prefix('@') {
        Some(group) => group_number(group).is_some_and(|number| peer.groups.contains(&number)),
        None => user_number(entry) == Some(peer.user),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_may_what_it_is_for_and_nobody_else_may_anything() {
        let list = |text: &str| text.split(',').map(ToOwned::to_owned).collect();
        let named = AccessSettings {
            view: list("4001,@5001"),
            operate: list("4002,no such user"),
            all: list("@5003"),
        };
        let access = Access { own: 4000, ..Access::new(named) };
        let peer = |user, group| Peer { user, groups: vec![group] };
        for (who, may) in [
            (peer(ROOT, 0), 3),
            (peer(4000, 1), 3),
            (peer(4001, 1), 1),
            (peer(4444, 5001), 1),
            (peer(4002, 1), 2),
            (peer(4444, 5003), 3),
            (peer(4444, 4001), 0),
            (peer(5001, 1), 0),
        ] {
            let roles = [Role::View, Role::Operate, Role::Unsafe];
            let count = roles.into_iter().filter(|role| access.allows(&who, *role)).count();
            assert_eq!(count, may, "{who:?}");
        }
    }
}
