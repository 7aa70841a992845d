//! Who may order what of a running node. Who somebody is the kernel says: the user at the other end of the admin socket.

use core::fmt;

use crate::io::peer::{Peer, group_number, user_number};
use crate::runtime::config::AccessSettings;
use crate::types::Nanos;

/// The user who may do everything on a host anyway.
const ROOT: u32 = 0;

/// Somebody who tries again and again is told of this often, ns.
const TELL_NS: u64 = Nanos::SECOND;

/// What somebody may do; each role may also what those before it may.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    /// Ask.
    View,
    /// Change what can be changed back, and loses nothing.
    Operate,
    /// All the rest.
    Unsafe,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::View => "view",
            Self::Operate => "operate",
            Self::Unsafe => "unsafe",
        })
    }
}

/// Who has which role: the node's own user and root have all.
#[derive(Debug)]
pub(crate) struct Access {
    own: u32,
    named: AccessSettings,
    /// Refusals so far, and when the next one is told.
    refused: u64,
    tell_at: Nanos,
}

impl Access {
    pub(crate) fn new(named: AccessSettings) -> Self {
        Self { own: Peer::own().user, named, refused: 0, tell_at: Nanos(0) }
    }

    /// Counts a refusal; returns what is to be told of it, if it is time for that.
    pub(crate) fn refuse(
        &mut self,
        now: Nanos,
        who: &str,
        order: &str,
        needed: Role,
    ) -> Option<String> {
        self.refused += 1;
        let tells = now >= self.tell_at;
        tells.then(|| {
            self.tell_at = now.plus(TELL_NS);
            let count = self.refused;
            format!(
                "{who} may not {order}, which needs the role {needed}: refused ({count} so far)"
            )
        })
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
