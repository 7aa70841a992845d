//! Replay protection for client hellos.
//!
//! A captured hello could open a session, or take over a channel, whenever it is resent. So if a hello
//! has a MAC or a credential proof, the leader first answers with an *invitation*: a single-use
//! challenge number that the next hello must carry.

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U32, U64};

use super::gateway::Origin;
use crate::core::{Core, HelloBytes, Now, Work};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::auth::proof::HelloProof;
use quorate_transport::auth::replay::NodeWindow;
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, HelloBody, RefuseBody, RefuseReason,
};
use quorate_transport::stream::network::Network;

/// The invitations of one process instance. The replay window limits how many are valid at once.
#[derive(Debug)]
pub(crate) struct Invitations {
    first: u64,
    next: u64,
    taken: NodeWindow,
}

impl Invitations {
    /// `seed` separates the numbers from those of other nodes and of earlier process instances.
    pub(crate) fn new(seed: u64) -> Self {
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
    /// Whether a hello is fresh enough to be handled. If not, sends its client an invitation. Only a
    /// leader checks, because other nodes grant nothing.
    pub(super) fn is_of_now(
        &mut self,
        now: Now,
        from: Origin,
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
        // A client's first hello has no invitation, and is not a replay.
        self.counters.replayed += u64::from(invitation != 0);
        let reason = U32::new(RefuseReason::SayAgain as u32);
        let body = RefuseBody { nonce: U64::new(hello.nonce()), reason, reserved: U32::new(0) };
        let mut header = self.header(DatagramKind::Refuse, now);
        header.stamp = self.clients.invitations.draw().into();
        self.clients.answer_hello(from, &header, body.as_bytes(), &[], &mut self.network);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invitation_is_valid_once_and_only_on_the_issuing_node() {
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
