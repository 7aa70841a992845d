//! Decides whether a caller may send an admin command.

use core::cell::RefCell;

use super::cluster::settings::requested_durability;
use super::thread::ControlThread;
use quorate_admin::authorization::{Condition, Permission, Role, is_on};
use quorate_admin::protocol::Request;
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_io::net::peer::Peer;

/// The strictest durability policy. A change to it never lowers the durability.
const STRICTEST: Durability =
    Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk };

/// Who sends a command.
#[derive(Clone, Copy)]
pub(super) enum Sender<'a> {
    /// A local user, at the admin socket.
    User(&'a Peer),
    /// An operator whom the HTTP server has authenticated.
    #[cfg(feature = "http")]
    Operator(&'a quorate_monitoring::http::bridge::Caller),
}

impl Sender<'_> {
    /// The name in the audit trail.
    pub(super) fn name(self) -> String {
        match self {
            Self::User(peer) => peer.name(),
            #[cfg(feature = "http")]
            Self::Operator(caller) => caller.name.clone(),
        }
    }
}

fn lowers(request: &Request, current: Durability) -> bool {
    let Request::Set(setting) = request else { return false };
    requested_durability(*setting).is_some_and(|to| to.stricter(current) != to)
}

impl ControlThread {
    pub(super) fn has_role(&self, sender: Sender<'_>, role: Role) -> bool {
        match sender {
            Sender::User(peer) => self.admin.access.allows(peer, role),
            #[cfg(feature = "http")]
            Sender::Operator(caller) => role <= caller.role,
        }
    }

    /// A local user who is an admin of a location needs no role to manage it.
    pub(super) fn permission(&self, sender: Sender<'_>, request: &Request) -> Permission {
        let role = request.form().role;
        if self.has_role(sender, role) {
            let is_limited = lowers(request, STRICTEST) && !self.has_role(sender, Role::Unsafe);
            return Ok(is_limited.then_some(Condition::KeepsDurability));
        }
        #[cfg_attr(not(feature = "http"), expect(irrefutable_let_patterns))]
        let Sender::User(peer) = sender else { return Err(role) };
        let matched = RefCell::new(Vec::new());
        let is_admin = self.administers(request, |admins| {
            let entry = admins.iter().find(|entry| is_on(peer, &[entry]));
            matched.borrow_mut().extend(entry.map(|entry| (*entry).to_owned()));
            entry.is_some()
        });
        if is_admin { Ok(Some(Condition::Administers(matched.take()))) } else { Err(role) }
    }

    /// The role that the request needs, if `condition` does not hold on this node.
    pub(super) fn missing_role(&self, request: &Request, condition: &Condition) -> Option<Role> {
        match condition {
            Condition::KeepsDurability => {
                lowers(request, self.controller.election().durability()).then_some(Role::Unsafe)
            }
            Condition::Administers(entries) => {
                let is_admin =
                    |admins: &[&str]| entries.iter().any(|it| admins.contains(&it.as_str()));
                (!self.administers(request, is_admin)).then_some(request.form().role)
            }
        }
    }

    fn administers(&self, request: &Request, is_admin: impl Fn(&[&str]) -> bool) -> bool {
        match request {
            Request::Location(change) => self.locations.is_administered(change, is_admin),
            Request::Task(task) | Request::Part(task) => self.locations.may_ask(task, is_admin),
            _ => false,
        }
    }
}
