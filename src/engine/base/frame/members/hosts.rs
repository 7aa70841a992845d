//! DNS names in the member list (feature level 1).
//!
//! Host records follow the member records and have the same size. Node ids are below 16 and a
//! list has 32 slots, so every member's name fits. An address with an unspecified IP means "the
//! member's DNS name, at this port"; resolved addresses are never logged.

use zerocopy::little_endian::U16;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned, transmute};

use super::{ListedMember, MemberList};
use crate::limits::HOST_NAME_BYTES_MAX;
use crate::types::NodeId;

/// The `kind` of a host record.
const KIND_HOST: u8 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct HostRecord {
    node: U16,
    /// Always 0, which distinguishes the record from a member's.
    role: u8,
    kind: u8,
    length: u8,
    reserved: [u8; 3],
    host: [u8; HOST_NAME_BYTES_MAX],
}

/// The node and its name, if `record` is a valid host record.
fn host_of(record: &ListedMember) -> Option<(NodeId, &str)> {
    let record = HostRecord::ref_from_bytes(record.as_bytes()).ok()?;
    let host = record.host.get(..usize::from(record.length))?;
    let printable = !host.is_empty() && host.iter().all(u8::is_ascii_graphic);
    let valid = record.role == 0 && record.kind == KIND_HOST && printable;
    Some((NodeId(record.node.get()), core::str::from_utf8(host).ok().filter(|_| valid)?))
}

impl MemberList {
    /// The DNS name of a member, or `None` if the list has only IP addresses for it.
    #[must_use]
    pub fn host(&self, node: NodeId) -> Option<&str> {
        self.hosts().find(|(named, _)| *named == node).map(|(_, host)| host)
    }

    /// All members that have a DNS name.
    pub fn hosts(&self) -> impl Iterator<Item = (NodeId, &str)> + '_ {
        self.members[self.all().count()..].iter().map_while(host_of)
    }

    /// The same members, each with the name that `host` returns for it. Names longer than
    /// [`HOST_NAME_BYTES_MAX`] are left out; callers validate them first.
    #[must_use]
    pub fn with_hosts<'a>(&self, host: impl Fn(NodeId) -> Option<&'a str>) -> Self {
        let records = self.members().filter_map(|member| {
            let name = host(member.node())?.as_bytes();
            let mut record = HostRecord::new_zeroed();
            record.host.get_mut(..name.len())?.copy_from_slice(name);
            (record.node, record.kind, record.length) = (member.node, KIND_HOST, name.len() as u8);
            Some(transmute!(record))
        });
        let members = Self::of(self.all().copied()).unwrap_or_default();
        members.with_host_records(records).with_sites(self.sites())
    }

    /// The same names and sites, with every member record passed through `change`.
    #[must_use]
    pub fn map(&self, change: impl FnMut(&ListedMember) -> ListedMember) -> Self {
        let members = Self::of(self.all().map(change)).unwrap_or_default();
        members.with_hosts(|node| self.host(node)).with_sites(self.sites())
    }

    /// The same list, where each member that `other` has too gets its addresses and name.
    #[must_use]
    pub fn with_addresses_of(&self, other: &Self) -> Self {
        let find = |node| other.members().find(|member| member.node() == node);
        let moved = self.map(|member| match find(member.node()) {
            Some(&ListedMember { data, control, catch_up, .. }) => {
                ListedMember { data, control, catch_up, ..*member }
            }
            None => *member,
        });
        moved.with_hosts(|node| if find(node).is_some() { other } else { self }.host(node))
    }

    /// Appends the host records among `records` to a list that has none yet.
    pub(super) fn with_host_records(mut self, records: impl Iterator<Item = ListedMember>) -> Self {
        let first = self.all().count();
        let hosts = records.filter(|record| host_of(record).is_some());
        for (slot, record) in self.members[first..].iter_mut().zip(hosts) {
            *slot = record;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::members::{ListImage, MemberRole};
    use crate::limits::NODES_MAX;
    use crate::types::Sequence;

    fn full_list() -> MemberList {
        let member = |node| ListedMember::new(NodeId(node), MemberRole::Voter, 1, "n");
        MemberList::of((0..NODES_MAX as u16).map(member)).unwrap()
    }

    #[test]
    fn the_longest_names_of_the_largest_group_survive_log_and_snapshot() {
        let name = "h".repeat(HOST_NAME_BYTES_MAX);
        let list = full_list().with_hosts(|_| Some(&name));
        assert_eq!(list.hosts().count(), NODES_MAX);
        assert_eq!(list.members().count(), NODES_MAX);
        assert_eq!(MemberList::read(list.payload()), list);
        let (_, restored) = ListImage::new((Sequence(3), list)).read().unwrap();
        assert_eq!(restored.host(NodeId(15)), Some(&*name));
    }

    #[test]
    fn a_list_without_names_has_no_host_records() {
        let list = full_list().with_hosts(|_| None);
        assert_eq!(list.payload().len(), NODES_MAX * size_of::<ListedMember>());
    }

    #[test]
    fn a_removed_member_loses_its_name_and_the_others_keep_theirs() {
        let list = full_list().with_hosts(|node| (node.0 < 2).then_some("a.example"));
        let list = list.map(|member| match member.node().0 {
            0 => member.with(MemberRole::Removed, 0),
            _ => *member,
        });
        assert_eq!(list.hosts().collect::<Vec<_>>(), [(NodeId(1), "a.example")]);
    }
}
