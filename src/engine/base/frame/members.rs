//! The member list, as it stands in an entry of the log, in a state's image, and in memory: records of one size, so that no
//! thread has to allocate for it.

mod hosts;
pub mod sites;

use core::fmt;
use core::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::crc::crc32c;
use crate::limits::{LISTED_MAX, MEMBER_NAME_BYTES_MAX, SOLO_WAIT_S_DEFAULT};
use crate::types::{NodeId, Sequence};

/// What a node on the list is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum MemberRole {
    /// It votes and counts.
    Voter = 1,
    /// It gets the whole log, and decides nothing.
    Observer = 2,
    /// It has left: its number and its name are not given again by mistake.
    Removed = 3,
}

impl MemberRole {
    const fn of(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Voter),
            2 => Some(Self::Observer),
            3 => Some(Self::Removed),
            _ => None,
        }
    }

    /// Its name in tools.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Observer => "observer",
            Self::Removed => "removed",
        }
    }
}

/// What two voters have agreed on for the time when one of them is gone.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[repr(u8)]
pub enum Solo {
    /// Nothing.
    #[default]
    No = 0,
    /// It may go on alone.
    May = 1,
    /// It was gone, and the other one went on alone: it votes again as soon as it holds everything.
    Parted = 2,
}

/// Where a state's image has the list: see [`ListImage`].
pub const LIST_IMAGE: core::ops::Range<usize> = 8..8 + size_of::<ListImage>();

/// The list in a state's image. The hash of the state says nothing of it, so that a new group can begin with the state of another
/// one, and without its list.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct ListImage {
    /// Number of the entry; 0: there was none.
    sequence: U64,
    list: MemberList,
    /// CRC-32C of both.
    sum: U64,
}

impl ListImage {
    /// Of a list, and its entry.
    #[must_use]
    pub fn new((sequence, list): (Sequence, MemberList)) -> Self {
        let image = Self { sequence: sequence.0.into(), list, sum: 0.into() };
        Self { sum: image.computed().into(), ..image }
    }

    fn computed(&self) -> u64 {
        crc32c(crc32c(0, self.sequence.as_bytes()), self.list.as_bytes()).into()
    }

    /// The list, and its entry. None: the bytes have changed.
    #[must_use]
    pub fn read(&self) -> Option<(Sequence, MemberList)> {
        (self.sum.get() == self.computed()).then(|| (Sequence(self.sequence.get()), self.list))
    }
}

/// An address of a node.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct MemberAddress {
    /// IPv4 addresses as `::ffff:a.b.c.d`.
    pub ip: [u8; 16],
    /// Of a link-local IPv6 address: its interface; else 0.
    pub scope: U32,
    pub port: U16,
    /// Reserved, 0.
    pub reserved: U16,
}

impl From<SocketAddr> for MemberAddress {
    fn from(address: SocketAddr) -> Self {
        let (ip, scope) = match address {
            SocketAddr::V4(v4) => (v4.ip().to_ipv6_mapped(), 0),
            SocketAddr::V6(v6) => (*v6.ip(), v6.scope_id()),
        };
        Self {
            ip: ip.octets(),
            scope: scope.into(),
            port: address.port().into(),
            reserved: 0.into(),
        }
    }
}

impl From<MemberAddress> for SocketAddr {
    fn from(address: MemberAddress) -> Self {
        let (ip, port) = (Ipv6Addr::from(address.ip), address.port.get());
        match ip.to_canonical() {
            IpAddr::V4(v4) => (v4, port).into(),
            IpAddr::V6(v6) => SocketAddrV6::new(v6, port, 0, address.scope.get()).into(),
        }
    }
}

impl fmt::Debug for MemberAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        SocketAddr::from(*self).fmt(f)
    }
}

/// One node on the list. All zeros: none.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ListedMember {
    pub node: U16,
    /// [`MemberRole`]; 0: this is no member.
    pub role: u8,
    /// Tie-break among equally recent nodes; 0: it never leads.
    pub priority: u8,
    /// Bytes of its name.
    pub name_length: u8,
    /// [`Solo`]; or, on an observer, marks of a forced generation: 4 rejoins, 8 overwritten, 16 former voter;
    /// 32 spare; 64 tie-breaker.
    pub solo: u8,
    /// Of who may go on alone: for so many seconds the other one must have been gone; 0: [`SOLO_WAIT_S_DEFAULT`].
    pub solo_wait: U16,
    /// Where it takes datagrams of the log and of clients.
    pub data: MemberAddress,
    /// Where its control thread is reached.
    pub control: MemberAddress,
    /// Where others take from its files what they lack.
    pub catch_up: MemberAddress,
    /// What people call it (UTF-8), then zeros.
    pub name: [u8; MEMBER_NAME_BYTES_MAX],
}

const _: () = assert!(size_of::<ListedMember>() == 144);

impl ListedMember {
    /// In `solo`: the leader promotes this observer once it has caught up.
    pub const REJOINS: u8 = 4;
    /// In `solo`: this observer must discard entries of earlier generations that the leader lacks.
    pub const OVERWRITTEN: u8 = 8;
    /// In `solo`: this observer voted before a forced recovery, and waits for an operator to promote it.
    pub const FORMER_VOTER: u8 = 16;
    /// In `solo`, from feature level 7: this observer never leads, and has lost its vote for that reason.
    pub const SPARE: u8 = 32;
    /// In `solo`, from feature level 8: this member never leads, and votes only to break a tie.
    #[doc(hidden)]
    pub const TIE_BREAKER: u8 = 64;

    #[must_use]
    pub fn rejoins(&self) -> bool {
        self.role() == Some(MemberRole::Observer) && self.solo & Self::REJOINS != 0
    }

    /// A node; of a longer name the beginning is kept.
    #[must_use]
    pub fn new(node: NodeId, role: MemberRole, priority: u8, name: &str) -> Self {
        let mut member = Self::new_zeroed();
        (member.node, member.role, member.priority) = (node.0.into(), role as u8, priority);
        let longest = name.len().min(MEMBER_NAME_BYTES_MAX);
        let length = (0..=longest).rev().find(|end| name.is_char_boundary(*end)).unwrap_or(0);
        member.name[..length].copy_from_slice(&name.as_bytes()[..length]);
        member.name_length = length as u8;
        member
    }

    /// The same at these addresses.
    #[must_use]
    pub fn at(self, data: SocketAddr, control: SocketAddr, catch_up: SocketAddr) -> Self {
        let (data, control, catch_up) = (data.into(), control.into(), catch_up.into());
        Self { data, control, catch_up, ..self }
    }

    /// The same with another role and priority.
    #[must_use]
    pub fn with(self, role: MemberRole, priority: u8) -> Self {
        Self { role: role as u8, priority, ..self }
    }

    /// The same with another agreement.
    #[must_use]
    pub fn agreed(self, solo: Solo) -> Self {
        Self { solo: solo as u8, solo_wait: 0.into(), ..self }
    }

    /// The same, which may go on alone when the other one has been gone for so long.
    #[must_use]
    pub fn may_go_on_after(self, seconds: u16) -> Self {
        Self { solo_wait: seconds.into(), ..self.agreed(Solo::May) }
    }

    /// How long the other one must have been gone, s.
    #[must_use]
    pub const fn solo_wait_s(&self) -> u16 {
        match self.solo_wait.get() {
            0 => SOLO_WAIT_S_DEFAULT,
            seconds => seconds,
        }
    }

    /// What it has agreed on with the other one.
    #[must_use]
    pub const fn solo(&self) -> Solo {
        match self.solo {
            1 => Solo::May,
            2 => Solo::Parted,
            _ => Solo::No,
        }
    }

    /// Whether it votes.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.role() == Some(MemberRole::Voter)
    }

    #[must_use]
    pub const fn node(&self) -> NodeId {
        NodeId(self.node.get())
    }

    /// What it is. None: this is no member.
    #[must_use]
    pub const fn role(&self) -> Option<MemberRole> {
        MemberRole::of(self.role)
    }

    /// What people call it.
    #[must_use]
    pub fn name(&self) -> &str {
        let bytes = self.name.get(..usize::from(self.name_length)).unwrap_or_default();
        core::str::from_utf8(bytes).unwrap_or_default()
    }
}

impl fmt::Debug for ListedMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {:?} {}", self.node(), self.role(), self.data, self.priority)
    }
}

/// The list, the newest nodes last. Without members it says nothing: the configuration's holds.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct MemberList {
    members: [ListedMember; LISTED_MAX],
}

impl Default for MemberList {
    fn default() -> Self {
        Self::new_zeroed()
    }
}

impl fmt::Debug for MemberList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all()).finish()
    }
}

impl MemberList {
    /// Of these nodes. None: there are more than it holds.
    pub fn of(members: impl IntoIterator<Item = ListedMember>) -> Option<Self> {
        let mut list = Self::default();
        for (place, member) in members.into_iter().enumerate() {
            *list.members.get_mut(place)? = member;
        }
        Some(list)
    }

    /// As an entry has it; what is no member is passed over.
    #[must_use]
    pub fn read(payload: &[u8]) -> Self {
        let records = payload.chunks_exact(size_of::<ListedMember>());
        let records = records.filter_map(|record| ListedMember::read_from_bytes(record).ok());
        let members = records.clone().filter(|member| member.role().is_some());
        let list = Self::of(members.take(LISTED_MAX)).unwrap_or_default();
        let sites = records.clone().find_map(|record| sites::Sites::read(&record));
        list.with_host_records(records).with_sites(sites)
    }

    /// The payload of its entry.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        let extra = self.hosts().count() + usize::from(self.sites().is_some());
        self.members[..self.all().count() + extra].as_bytes()
    }

    /// All of them, those who have left too.
    pub fn all(&self) -> impl Iterator<Item = &ListedMember> + '_ {
        self.members.iter().take_while(|member| member.role().is_some())
    }

    /// Those who are in the group.
    pub fn members(&self) -> impl Iterator<Item = &ListedMember> + '_ {
        self.all().filter(|member| member.role() != Some(MemberRole::Removed))
    }

    /// Whether it says nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members().next().is_none()
    }

    /// A node that is in the group, or has left it.
    #[must_use]
    pub fn find(&self, node: NodeId) -> Option<&ListedMember> {
        self.all().find(|member| member.node() == node)
    }
}

/// Who may go on alone by the list that holds, and the other one of the two.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct DesignatedPrimary {
    pub alone: NodeId,
    /// The other one.
    pub other: NodeId,
    /// It was gone, and has no vote yet.
    pub parted: bool,
    /// For so long it must have been gone, s.
    pub wait_s: u16,
}

impl MemberList {
    /// What two have agreed on. Of one alone, and of more than two voters, nobody goes on without the rest.
    #[must_use]
    pub fn pact(&self) -> Option<DesignatedPrimary> {
        let takes_part =
            |member: &&ListedMember| member.is_voter() || member.solo() == Solo::Parted;
        let both: [Option<&ListedMember>; 3] = {
            let mut taking = self.members().filter(takes_part);
            core::array::from_fn(|_| taking.next())
        };
        let [Some(first), Some(second), None] = both else { return None };
        let (alone, other) =
            if first.solo() == Solo::May { (first, second) } else { (second, first) };
        let agreed = alone.solo() == Solo::May && alone.is_voter() && other.solo() != Solo::May;
        let parted = !other.is_voter();
        let (wait_s, other) = (alone.solo_wait_s(), other.node());
        agreed.then_some(DesignatedPrimary { alone: alone.node(), other, parted, wait_s })
    }

    /// Whether nothing is ever decided without `node`, and it may go on alone: by this list, and with this list alone.
    #[must_use]
    pub fn lets_go_on(&self, node: NodeId) -> bool {
        let voters = self.members().filter(|member| member.is_voter()).count();
        let own = self.find(node).filter(|own| own.is_voter() && own.solo() == Solo::May);
        own.is_some() && voters <= 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u16, role: MemberRole) -> ListedMember {
        let address = |port| SocketAddr::from(([10, 0, 0, node as u8], port));
        let name = format!("node-{node}");
        ListedMember::new(NodeId(node), role, 1, &name).at(address(1), address(2), address(3))
    }

    #[test]
    fn a_list_is_read_as_it_was_written() {
        let members = [member(0, MemberRole::Voter), member(7, MemberRole::Removed)];
        let list = MemberList::of(members).unwrap();
        assert_eq!(list.payload().len(), 2 * 144);
        assert_eq!(MemberList::read(list.payload()), list);
        assert_eq!(list.members().count(), 1);
        let left = list.find(NodeId(7)).unwrap();
        assert_eq!((left.name(), left.role()), ("node-7", Some(MemberRole::Removed)));
        assert_eq!(SocketAddr::from(left.control), "10.0.0.7:2".parse().unwrap());
        let v6: SocketAddr = "[fe80::1%3]:9".parse().unwrap();
        assert_eq!(SocketAddr::from(MemberAddress::from(v6)), v6);
    }

    #[test]
    fn of_two_one_at_most_may_go_on_alone() {
        let two = |first, second| {
            let members = [member(3, MemberRole::Voter), member(5, MemberRole::Voter)];
            let members = [members[0].agreed(first), members[1].agreed(second)];
            MemberList::of(members.into_iter().chain([member(7, MemberRole::Observer)])).unwrap()
        };
        let primary =
            DesignatedPrimary { alone: NodeId(5), other: NodeId(3), parted: false, wait_s: 5 };
        assert_eq!(two(Solo::No, Solo::May).pact(), Some(primary));
        let patient = two(Solo::No, Solo::No);
        let patient = patient.members().map(|member| match member.node() {
            NodeId(5) => member.may_go_on_after(30),
            _ => *member,
        });
        let patient = MemberList::of(patient).unwrap();
        assert_eq!(patient.pact(), Some(DesignatedPrimary { wait_s: 30, ..primary }));
        assert_eq!(two(Solo::No, Solo::No).pact(), None);
        assert_eq!(two(Solo::May, Solo::May).pact(), None);
        let three = two(Solo::May, Solo::No);
        let members = three.members().map(|member| member.with(MemberRole::Voter, 1));
        let three = MemberList::of(members).unwrap();
        assert_eq!((three.pact(), three.lets_go_on(NodeId(3))), (None, false), "three vote");
        let gone = member(3, MemberRole::Observer).agreed(Solo::Parted);
        let alone = MemberList::of([gone, member(5, MemberRole::Voter).agreed(Solo::May)]).unwrap();
        assert_eq!(alone.pact(), Some(DesignatedPrimary { parted: true, ..primary }));
        assert!(alone.lets_go_on(NodeId(5)) && !alone.lets_go_on(NodeId(3)));
    }

    #[test]
    fn what_is_no_list_says_nothing_and_more_than_fit_are_none() {
        assert!(MemberList::read(&[]).is_empty());
        assert!(MemberList::read(&[0; 288]).is_empty(), "written over: the configuration's holds");
        assert!(MemberList::read(&[0xFF; 500]).is_empty());
        let many = (0..=LISTED_MAX as u16).map(|node| member(node, MemberRole::Voter));
        assert_eq!(MemberList::of(many), None);
        let long = ListedMember::new(NodeId(1), MemberRole::Voter, 1, &"é".repeat(40));
        assert_eq!(long.name().len(), 64);
        assert_eq!(
            ListedMember::new(NodeId(1), MemberRole::Voter, 1, &format!("a{}", "é".repeat(40)))
                .name()
                .len(),
            63
        );
    }
}
