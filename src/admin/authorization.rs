//! Authorizes admin commands by the Unix user that the kernel reports for the connection.

use core::fmt::{self, Display};

use serde::{Deserialize, Serialize};

use super::protocol::Refusal;
use crate::telemetry::event_sink::EventSink;
use quorate_base::limits::WHO_BYTES_MAX;
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_io::net::peer::{Peer, group_number, user_number};
use quorate_sdk::config::AccessSettings;

/// The user id of root.
const ROOT: u32 = 0;

/// Least time between two reports of denied commands, ns.
const REPORT_NS: u64 = Nanos::SECOND;

/// An access level. Each includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    /// Read-only commands.
    View,
    /// Reversible changes that cannot lose data.
    Operate,
    /// Changes that can lose acknowledged commands.
    Unsafe,
}

impl Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::View => "view",
            Self::Operate => "operate",
            Self::Unsafe => "unsafe",
        })
    }
}

/// A text that names no [`Role`].
#[derive(Debug, thiserror::Error)]
#[error("unknown role {}; expected view, operate or unsafe", escape::quoted(.found))]
pub struct UnknownRole {
    found: String,
}

impl core::str::FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        let mut roles = [Self::View, Self::Operate, Self::Unsafe].into_iter();
        roles
            .find(|role| role.to_string().eq_ignore_ascii_case(text))
            .ok_or_else(|| UnknownRole { found: text.to_owned() })
    }
}

/// The part of an authorization that depends on replicated state. A follower's state may be old, so
/// the condition is forwarded with the command, and the leader checks it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The caller lacks the role `unsafe`.
    KeepsDurability,
    /// The caller lacks the role, but matches these entries of locations' lists of admins.
    Administers(Vec<String>),
}

/// The condition under which a caller may send a command, if any; or the role that the caller lacks.
pub type Permission = Result<Option<Condition>, Role>;

/// Who has which role: the node's own user and root have all.
#[derive(Debug)]
pub struct Access {
    own: u32,
    named: AccessSettings,
    /// Commands denied so far.
    denied: u64,
    report_at: Nanos,
}

impl Access {
    pub fn new(named: AccessSettings) -> Self {
        Self { own: Peer::own().user, named, denied: 0, report_at: Nanos(0) }
    }

    /// Counts a denied command, reports it unless one was reported within the last second, and returns the refusal.
    pub fn deny(
        &mut self,
        now: Nanos,
        who: &str,
        command: &str,
        needed: Role,
        events: &mut EventSink,
    ) -> Refusal {
        self.denied += 1;
        let why = format!("permission denied for {who}: {command} needs the role {needed}");
        if now >= self.report_at {
            self.report_at = now.plus(REPORT_NS);
            events.admin_denied(who, command, &needed, self.denied, &why);
        }
        Refusal::Declined(why)
    }

    /// Whether this user has the role, or a higher one.
    pub fn allows(&self, peer: &Peer, needed: Role) -> bool {
        let AccessSettings { view, operate, all } = &self.named;
        let lists = [(Role::View, view), (Role::Operate, operate), (Role::Unsafe, all)];
        let named = lists.iter().any(|(role, list)| *role >= needed && is_on(peer, list));
        named || peer.user == self.own || peer.user == ROOT
    }
}

/// Whether a user is on a list of users and `@` groups, each given by name or number. An unknown name matches nobody.
pub fn is_on(peer: &Peer, list: &[impl AsRef<str>]) -> bool {
    list.iter().map(AsRef::as_ref).any(|entry| match entry.strip_prefix('@') {
        Some(group) => group_number(group).is_some_and(|number| peer.groups.contains(&number)),
        None => user_number(entry) == Some(peer.user),
    })
}

/// Shortens `NAME@ADDRESS at node N` by whole parts until it fits a log record. A cut address would
/// look like another one.
pub fn short_name(mut who: &str) -> &str {
    for separator in [" at node ", "@"] {
        if who.len() > WHO_BYTES_MAX && who.contains('@') {
            who = who.rsplit_once(separator).map_or(who, |(before, _)| before);
        }
    }
    who
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_name_never_has_a_cut_address() {
        for (who, short) in [
            ("ann@10.0.0.9 at node 1", "ann@10.0.0.9 at node 1"),
            ("ann.smith@192.168.100.123 at node 12", "ann.smith@192.168.100.123"),
            ("firstname.lastname@192.168.100.123", "firstname.lastname"),
        ] {
            assert_eq!(short_name(who), short);
        }
    }

    #[test]
    fn each_user_has_the_listed_role_and_the_lower_ones() {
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
