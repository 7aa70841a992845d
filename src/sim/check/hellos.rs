//! Follows the handshakes of one node's process, by the datagrams that it accepts and sends.
//!
//! # Invariants
//!
//! * `replayed_hello`: with keys or a credential, each welcome answers a hello that has used up an
//!   invitation of this process. A captured hello therefore opens or takes over nothing.

use std::collections::{BTreeMap, BTreeSet};

use zerocopy::FromBytes;

use super::{Checked, Violation};
use crate::host::machine::GROUP;
use quorate_transport::stream::datagram::{
    DatagramKind, HelloBody, RefuseBody, RefuseReason, WelcomeBody, parse,
};

#[derive(Debug, Default)]
pub(crate) struct Hellos {
    /// The invitations that no hello has carried yet.
    unused: BTreeSet<u64>,
    /// By nonce: how many invited hellos have had no welcome.
    invited: BTreeMap<u64, u64>,
    /// A welcome that no invited hello explains.
    uninvited: Option<WelcomeBody>,
    /// The first welcome since this was last taken.
    pub(crate) welcome: Option<WelcomeBody>,
}

impl Hellos {
    /// Notes a datagram that the process has accepted.
    pub(crate) fn receives(&mut self, bytes: &[u8]) {
        if let Ok((header, DatagramKind::Hello, body)) = parse(bytes, GROUP)
            && let Ok((hello, _)) = HelloBody::read_from_prefix(body)
            && self.unused.remove(&header.stamp.get())
        {
            *self.invited.entry(hello.nonce.get()).or_default() += 1;
        }
    }

    /// Notes a datagram that `node` sends.
    pub(crate) fn sends(&mut self, node: usize, bytes: &[u8]) {
        let Ok((header, kind, body)) = parse(bytes, GROUP) else { return };
        // A follower relays the leader's answers under the leader's id.
        if usize::from(header.node.get()) != node {
            return;
        }
        if kind == DatagramKind::Refuse
            && let Ok((refusal, _)) = RefuseBody::read_from_prefix(body)
            && refusal.reason.get() == RefuseReason::SayAgain as u32
        {
            self.unused.insert(header.stamp.get());
        }
        if kind == DatagramKind::Welcome
            && let Ok((welcome, proof_or_mac)) = WelcomeBody::read_from_prefix(body)
        {
            self.welcome.get_or_insert(welcome);
            match self.invited.get_mut(&welcome.nonce.get()) {
                _ if proof_or_mac.is_empty() => {}
                Some(count) if *count > 0 => *count -= 1,
                _ => self.uninvited = Some(welcome),
            }
        }
    }

    pub(crate) fn check(&self, node: usize) -> Checked {
        let Some(welcome) = self.uninvited else { return Ok(()) };
        let text = format!("node {node} welcomes a hello without a new invitation: {welcome:?}");
        Err(Violation::new("replayed_hello", text))
    }
}
