//! Hellos that are of now.
//!
//! A hello that somebody has captured would open a session, or take a lane, whenever it is sent again. So where datagrams have
//! tags a leader answers a hello with an invitation first: a number that lets in one hello, once.

use core::net::SocketAddr;

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U32, U64};

use super::core::{Core, HelloBytes, Now, Work};
use crate::journal::SegmentMemory;
use crate::service::Service;
use crate::stream::datagram::{DatagramHeader, DatagramKind, HelloBody, RefuseBody, RefuseReason};
use crate::stream::network::{Destination, Network};
use crate::stream::proof::HelloProof;
use crate::stream::replay::NodeWindow;

/// The invitations of one life of a node. As many are good at once as fit in a window.
#[derive(Debug)]
pub(super) struct Invitations {
    first: u64,
    next: u64,
    taken: NodeWindow,
}

impl Invitations {
    /// `seed` keeps them apart from those of other nodes, and of other lives of this one.
    pub(super) fn new(seed: u64) -> Self {
        let first = (seed >> 1).max(1);
        Self { first, next: first, taken: NodeWindow::default() }
    }

    fn draw(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    fn take(&mut self, number: u64) -> bool {
        (self.first..self.next).contains(&number) && self.taken.take(number)
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Whether a hello may be answered here: only a leader gives out what is worth a fraud. If not, its client is invited to say
    /// it again.
    pub(super) fn is_of_now(
        &mut self,
        now: Now,
        from: SocketAddr,
        header: &DatagramHeader,
        hello: &HelloBytes,
    ) -> bool {
        // A proof covers its own copy of the invitation, but not the header.
        let proof = hello.bytes().get(size_of::<HelloBody>()..).and_then(HelloProof::read);
        let invitation = proof.map_or(header.stamp.get(), |(proof, ..)| proof.invitation());
        let (leads, plain) = (matches!(self.work, Work::Leader(_)), header.key_id == 0);
        if (plain && proof.is_none()) || !leads || self.clients.invitations.take(invitation) {
            return true;
        }
        // The first one of a client comes without.
        self.counters.replayed += u64::from(invitation != 0);
        let reason = U32::new(RefuseReason::SayAgain as u32);
        let body = RefuseBody { nonce: U64::new(hello.nonce()), reason, reserved: U32::new(0) };
        let mut header = self.header(DatagramKind::Refuse, now);
        header.stamp = self.clients.invitations.draw().into();
        self.send(Destination::Address(from), &header, body.as_bytes());
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_lets_in_one_hello_once_and_only_where_it_was_given() {
        let [mut one, mut two] = [77, 1 << 40].map(Invitations::new);
        let given = [one.draw(), one.draw(), one.draw()];
        assert!(!one.take(0) && !one.take(given[2] + 1), "not given");
        for number in [given[1], given[0]] {
            assert!(!two.take(number) && one.take(number) && !one.take(number));
        }
        two.draw();
        assert!(!two.take(given[2]) && one.take(given[2]));
    }
}
