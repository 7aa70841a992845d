//! Decides whether a caller may send an admin command.

use core::cell::RefCell;

use super::cluster::settings::requested_durability;
use super::thread::ControlThread;
use crate::io::net::peer::Peer;
use crate::link::{Durability, Rung};
use crate::runtime::admin::authorization::{Condition, Permission, is_on};
use crate::runtime::admin::commands::{Command, Request, Role};

/// A change to this policy lowers no other.
const STRICTEST: Durability = Durability { leader: Rung::Disk, follower: Rung::Disk };

/// The permission of a caller who has the roles that `has` accepts.
pub(super) fn by_role(request: &Request<'_>, has: impl Fn(Role) -> bool) -> Permission {
    if !has(request.role) {
        return Err(request.role);
    }
    Ok((lowers(request, STRICTEST) && !has(Role::Unsafe)).then_some(Condition::KeepsDurability))
}

fn lowers(request: &Request<'_>, current: Durability) -> bool {
    request.command == Command::Set
        && requested_durability(request.argument).is_some_and(|to| to.stricter(current) != to)
}

impl ControlThread {
    /// The permission of a local user. The admins of a location need no role to manage it.
    pub(super) fn permission(&self, peer: &Peer, request: &Request<'_>) -> Permission {
        by_role(request, |role| self.admin.access.allows(peer, role)).or_else(|role| {
            let matched = RefCell::new(Vec::new());
            let is_admin = self.administers(request, |admins| {
                let entry = admins.iter().find(|entry| is_on(peer, &[entry]));
                matched.borrow_mut().extend(entry.map(|entry| (*entry).to_owned()));
                entry.is_some()
            });
            if is_admin { Ok(Some(Condition::Administers(matched.take()))) } else { Err(role) }
        })
    }

    /// The role that the request needs, if `condition` does not hold on this node.
    pub(super) fn missing_role(
        &self,
        request: &Request<'_>,
        condition: &Condition,
    ) -> Option<Role> {
        match condition {
            Condition::KeepsDurability => {
                lowers(request, self.controller.election().durability()).then_some(Role::Unsafe)
            }
            Condition::Administers(entries) => {
                let is_admin =
                    |admins: &[&str]| entries.iter().any(|it| admins.contains(&it.as_str()));
                (!self.administers(request, is_admin)).then_some(request.role)
            }
        }
    }

    fn administers(&self, request: &Request<'_>, is_admin: impl Fn(&[&str]) -> bool) -> bool {
        match request.command {
            Command::Location => self.locations.is_administered(request.argument, is_admin),
            Command::Task | Command::Part => self.locations.may_ask(request.argument, is_admin),
            _ => false,
        }
    }
}
