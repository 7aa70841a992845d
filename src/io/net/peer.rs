//! The credentials of a Unix socket's peer. The kernel supplies them, so they cannot be forged.

#![allow(unsafe_code)] // each block with its proof

use std::fs;
use std::io;
use std::mem::size_of;
use std::os::fd::AsRawFd;

/// The initial capacity of the group list. The kernel reports if more is needed.
const GROUPS_FIRST: usize = 32;
/// Groups a user may be in, at most: the kernel's own limit.
const GROUPS_MAX: usize = 65_536;

/// A user of this host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The user id.
    pub user: u32,
    /// The ids of all groups that the process was in when it connected.
    pub groups: Vec<u32>,
}

impl Peer {
    /// Reads the credentials of the process that connected to this Unix socket.
    ///
    /// # Errors
    /// The error of getsockopt(2).
    pub fn of(socket: &impl AsRawFd) -> io::Result<Self> {
        let descriptor = socket.as_raw_fd();
        let mut credentials = libc::ucred { pid: 0, uid: u32::MAX, gid: u32::MAX };
        let mut length = size_of::<libc::ucred>() as libc::socklen_t;
        // SAFETY: the kernel writes at most `length` bytes to `credentials`, which is that long, and the length to `length`.
        let result = unsafe {
            libc::getsockopt(
                descriptor,
                libc::SOL_SOCKET,
                libc::SO_PEERCRED,
                (&raw mut credentials).cast(),
                &raw mut length,
            )
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
        let mut groups = more_groups(descriptor)?;
        if !groups.contains(&credentials.gid) {
            groups.push(credentials.gid);
        }
        Ok(Self { user: credentials.uid, groups })
    }

    /// The user that this process runs as.
    #[must_use]
    pub fn own() -> Self {
        Self { user: rustix::process::geteuid().as_raw(), groups: Vec::new() }
    }

    /// The user's name in `/etc/passwd`, or `uid N` if it is not listed.
    #[must_use]
    pub fn name(&self) -> String {
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let name = named(&users, |_, number| number == self.user);
        name.map_or_else(|| format!("uid {}", self.user), |(name, _)| name.to_owned())
    }
}

/// The supplementary groups.
fn more_groups(descriptor: libc::c_int) -> io::Result<Vec<u32>> {
    let mut groups = vec![0_u32; GROUPS_FIRST];
    loop {
        let mut length = (groups.len() * size_of::<u32>()) as libc::socklen_t;
        // SAFETY: the kernel writes at most `length` bytes to `groups`, which is that long, and the length to `length`.
        let result = unsafe {
            libc::getsockopt(
                descriptor,
                libc::SOL_SOCKET,
                libc::SO_PEERGROUPS,
                groups.as_mut_ptr().cast(),
                &raw mut length,
            )
        };
        let count = length as usize / size_of::<u32>();
        if result == 0 {
            groups.truncate(count);
            return Ok(groups);
        }
        let error = io::Error::last_os_error();
        let more = error.raw_os_error() == Some(libc::ERANGE) && count > groups.len();
        if !more || count > GROUPS_MAX {
            return Err(error);
        }
        groups.resize(count, 0);
    }
}

/// Resolves a user name, or a decimal id, to the user id.
#[must_use]
pub fn user_number(name: &str) -> Option<u32> {
    number_of("/etc/passwd", name)
}

/// Resolves a group name, or a decimal id, to the group id.
#[must_use]
pub fn group_number(name: &str) -> Option<u32> {
    number_of("/etc/group", name)
}

/// The groups that name this user as a member in `/etc/group`.
pub(crate) fn listed_groups(user: u32) -> Vec<u32> {
    let name = Peer { user, groups: Vec::new() }.name();
    let list = fs::read_to_string("/etc/group").unwrap_or_default();
    let groups = list.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let number = fields.nth(2)?.parse().ok()?;
        fields.next()?.split(',').any(|member| member == name).then_some(number)
    });
    groups.collect()
}

fn number_of(path: &str, name: &str) -> Option<u32> {
    if let Ok(number) = name.parse() {
        return Some(number);
    }
    let list = fs::read_to_string(path).unwrap_or_default();
    named(&list, |known, _| known == name).map(|(_, number)| number)
}

/// The name and id in the first `name:password:id:…` line that satisfies `holds`.
fn named(list: &str, holds: impl Fn(&str, u32) -> bool) -> Option<(&str, u32)> {
    let lines = list.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?))
    });
    lines.into_iter().find(|(name, number)| holds(name, *number))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn the_kernel_says_who_is_there() {
        let (one, _other) = UnixStream::pair().expect("a pair of sockets");
        let peer = Peer::of(&one).expect("it has two ends");
        assert_eq!(peer.user, Peer::own().user);
        assert!(!peer.groups.is_empty());
        assert_eq!(user_number(&peer.name()).unwrap_or(peer.user), peer.user);
    }

    #[test]
    fn names_and_numbers_are_found_on_the_hosts_lists() {
        let list = "root:x:0:0:root:/root:/bin/sh\nbroken\nann:x:1001:50::/home/ann:\n";
        assert_eq!(named(list, |name, _| name == "ann"), Some(("ann", 1001)));
        assert_eq!(named(list, |_, number| number == 0), Some(("root", 0)));
        assert_eq!(named(list, |name, _| name == "broken"), None);
        assert_eq!(user_number("4711"), Some(4711));
        assert_eq!(user_number("no such user, surely"), None);
        assert_eq!(Peer { user: u32::MAX - 7, groups: vec![] }.name(), "uid 4294967288");
    }
}
