//! Records which removed members may hold the keys of a key file.
//!
//! A removed member stays in the member list, so a rotation only notes who was already removed when it
//! drew its keys. A member that is removed later may hold them.

use core::fmt;

use quorate_base::limits::NODES_MAX;
use quorate_base::types::NodeId;

const _: () = assert!(NODES_MAX <= u16::BITS as usize);

/// A set of node ids.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Nodes(u16);

impl Nodes {
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub fn contains(self, node: NodeId) -> bool {
        1_u16.checked_shl(node.0.into()).is_some_and(|bit| self.0 & bit != 0)
    }

    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    #[must_use]
    pub fn ids(self) -> Vec<u16> {
        (0..NODES_MAX as u16).filter(|node| self.0 & (1 << node) != 0).collect()
    }
}

impl FromIterator<NodeId> for Nodes {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let bits = nodes.into_iter().filter_map(|node| 1_u16.checked_shl(node.0.into()));
        Self(bits.fold(0, |all, bit| all | bit))
    }
}

/// What is known of the keys that stay in use: those of the rotation in progress, or else all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Custody {
    /// The members that had been removed before these keys were drawn.
    cleared: Nodes,
    /// Removed members that may hold these keys, even if the member list no longer shows them.
    exposed: Nodes,
    /// Removed members that may hold the keys to which an abort would return.
    exposed_before: Nodes,
    /// Removed members that may hold an identity key from before these keys.
    identity: Nodes,
    /// Every id that a removed member has had. That member's certificate names the id too.
    pub former: Nodes,
    /// The rotation in progress returns to the client and identity keys from before an earlier one.
    pub is_abort: bool,
}

impl Custody {
    /// The removed members that may hold the keys. `removed` comes from the member list.
    #[must_use]
    pub const fn holders(self, removed: Nodes) -> Nodes {
        self.exposed.with(removed.without(self.cleared))
    }

    /// The removed members that may hold the identity key, unless a rotation is replacing it.
    #[must_use]
    pub const fn identity_holders(self, removed: Nodes) -> Nodes {
        self.identity.with(self.holders(removed))
    }

    #[must_use]
    pub const fn with_former(self, removed: Nodes) -> Self {
        Self { former: self.former.with(removed), ..self }
    }

    /// This record in place of `own`, which may know of removals that this one's author has missed.
    pub(super) const fn replacing(self, own: Self) -> Self {
        let identity = self.identity.with(own.identity).with(own.exposed);
        Self { identity, ..self.with_former(own.former) }
    }

    /// The record after the member list has changed. `seen` has the ids that were removed earlier. Only
    /// the leader records that one is in use again, because another node may be replaying old lists.
    #[must_use]
    pub const fn after_removals(self, seen: Nodes, removed: Nodes, leads: bool) -> Self {
        let custody = self.with_former(seen.with(removed));
        if leads { custody.after_reuse(seen, removed) } else { custody }
    }

    /// If an id of `seen` is in use again, the list no longer says that its first owner was removed.
    pub(super) const fn after_reuse(self, seen: Nodes, removed: Nodes) -> Self {
        let exposed = self.exposed.with(seen.without(removed).without(self.cleared));
        Self { cleared: Nodes(self.cleared.0 & removed.0), exposed, ..self }
    }

    pub(super) const fn of_new_keys(self, removed: Nodes) -> Self {
        let exposed_before = self.exposed_before.with(self.holders(removed));
        let (identity, former) = (self.identity_holders(removed), self.former.with(removed));
        let exposed = Nodes(0);
        Self { cleared: removed, exposed, exposed_before, identity, former, is_abort: false }
    }

    pub(super) const fn of_abort(self) -> Self {
        Self { exposed: self.exposed.with(self.exposed_before), is_abort: true, ..self }
    }

    pub(super) const fn finished(self, has_identity: bool) -> Self {
        let identity = if has_identity && !self.is_abort { Nodes(0) } else { self.identity };
        Self { exposed_before: Nodes(0), identity, is_abort: false, ..self }
    }

    /// Reads what `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_ascii_whitespace();
        let mut nodes = || u16::from_str_radix(words.next()?, 16).ok().map(Nodes);
        let (cleared, exposed, exposed_before) = (nodes()?, nodes()?, nodes()?);
        let (identity, former) = (nodes()?, nodes()?);
        let is_abort = words.next() == Some("abort");
        Some(Self { cleared, exposed, exposed_before, identity, former, is_abort })
    }
}

impl fmt::Display for Custody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let abort = if self.is_abort { " abort" } else { "" };
        write!(
            f,
            "{:04x} {:04x} {:04x} {:04x} {:04x}{abort}",
            self.cleared.0, self.exposed.0, self.exposed_before.0, self.identity.0, self.former.0
        )
    }
}
