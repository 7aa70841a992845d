//! Decides which client of a session may use it.
//!
//! A client that claims a session, with a ticket or a name, is welcomed only after a [`HolderRecord`]
//! that names it has been applied. The leader closes the session's channel when it appends that record, and opens
//! none while one is unapplied. So no command of an earlier client follows the record.
//!
//! Channel epochs order the holders. A holder is welcomed only with an epoch less than
//! [`HOLDER_EPOCHS`] above the recorded one, and the next holder must start above that. Thus neither a
//! replaced client nor a delayed copy of its claim can win the session back. The order goes on
//! across the sessions of one name, so a delayed hello cannot open a name again that has ended.

use zerocopy::IntoBytes;

use super::channel_refusal::ChannelRefusal;
use super::gateway::Origin;
use super::{Clients, PendingHello};
use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::holder::{Holder, HolderRecord};
use quorate_base::mutants::Mutant;
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::Sessions;
use quorate_transport::channel::claimant::{ClaimKind, Claimant};
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::datagram::{
    DatagramKind, HelloBody, REFUSE_LOW_EPOCH, REFUSE_REPLACED, RefuseBody, RefuseReason,
};
use quorate_transport::stream::network::Network;

/// The epochs that a holder may use before it needs a new record. Each reconnection takes a few.
const HOLDER_EPOCHS: u64 = 1 << 16;
/// The least distance between the epochs of two holders.
const TAKEOVER_EPOCHS: u64 = 1 << 31;

/// What to do with a hello for an open session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Decision {
    Welcome,
    /// Record its client as the holder, and welcome it then.
    Record,
    Replaced,
    /// The client must claim the session again, with at least this epoch.
    RaiseTo(u64),
}

/// The lowest epoch of a client that follows `other`.
fn above(other: Option<Holder>) -> u64 {
    other.map_or(0, |it| it.epoch.saturating_add(TAKEOVER_EPOCHS))
}

/// `sender` is the hello's client and epoch, and `channel` those of the session's open channel.
fn decide(
    sender: Holder,
    standing: ClaimKind,
    holder: Option<Holder>,
    channel: Option<Holder>,
) -> Decision {
    if let Some(holder) = holder.filter(|holder| holder.client == sender.client) {
        let in_range = sender.epoch.saturating_sub(holder.epoch) < HOLDER_EPOCHS;
        return if in_range { Decision::Welcome } else { Decision::Record };
    }
    match standing {
        ClaimKind::Unrecorded if holder.is_none() => Decision::Welcome,
        // This leader may be out of date, or a forced recovery has discarded the client's record.
        ClaimKind::Holds if sender.epoch >= above(holder) => Decision::Record,
        ClaimKind::Unrecorded | ClaimKind::Holds => Decision::Replaced,
        ClaimKind::Claims => match above(holder).max(above(channel)) {
            least if sender.epoch < least => Decision::RaiseTo(least),
            _ => Decision::Record,
        },
    }
}

/// Whether an applied record has replaced the sender of this hello. That is final, so a follower
/// that lags may say so, and it still holds after the session has ended.
pub(super) fn was_replaced(sessions: &Sessions, hello: &HelloBody, claimant: Claimant) -> bool {
    let session = SessionId(hello.session.get());
    let holder = sessions.last_holder(session, hello.nonce.get());
    let sender = Holder { client: claimant.id, epoch: hello.epoch.get() };
    holder.is_some() && decide(sender, claimant.standing, holder, None) == Decision::Replaced
}

impl PendingHello {
    /// Only a name lets a client take over a session whose id it does not know.
    pub(super) fn is_named(&self) -> bool {
        self.opens && self.takes_over
    }

    /// The epoch that this hello must reach, if it may be from a client of the name's last session.
    /// A client that is still alive repeats it with that epoch.
    pub(super) fn epoch_to_reopen(&self, sessions: &Sessions) -> Option<u64> {
        if !self.is_named() {
            return None;
        }
        Some(above(sessions.former_holder(self.nonce))).filter(|least| self.epoch < *least)
    }

    /// The hello's client, as a record would name it.
    pub(super) fn sender(&self) -> Holder {
        Holder { client: self.claimant.id, epoch: self.epoch }
    }
}

/// The result of [`Core::admit_client`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    Welcome,
    /// The hello was refused, or is answered once its record is applied.
    Handled,
    /// It cannot be decided yet.
    Later,
}

impl Clients {
    /// The client of an open channel, as a record would name it.
    pub(super) fn channel_client(&self, channel: ChannelIndex) -> Holder {
        let client = self.ingress[channel.0 as usize].claimant.id;
        Holder { client, epoch: self.channels.end(channel).epoch() }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Decides on a hello for `session`, which has no unapplied holder record.
    pub(super) fn admit_client(
        &mut self,
        now: Now,
        session: SessionId,
        hello: &PendingHello,
    ) -> Admission {
        let (sender, Claimant { standing, .. }) = (hello.sender(), hello.claimant);
        let holder = self.state.sessions().holder(session);
        let channel =
            self.clients.channels.find(session).map(|index| self.clients.channel_client(index));
        let PendingHello { from, nonce, .. } = *hello;
        match decide(sender, standing, holder, channel) {
            Decision::Welcome => return Admission::Welcome,
            Decision::Replaced if self.planted(Mutant::WelcomeReplaced) => {
                return Admission::Welcome;
            }
            Decision::Record if hello.opens && self.planted(Mutant::NameWithoutFence) => {
                return Admission::Welcome;
            }
            Decision::Record if !self.work.may_append(now.at) => return Admission::Later,
            // Its own record is lost, and epochs do not order the clients of two generations.
            Decision::Record
                if hello.claimant.is_from_another(self.fence.generation)
                    && holder.is_some_and(|holder| holder.client != sender.client) =>
            {
                self.refuse_claim(now, from, nonce, REFUSE_REPLACED, 0, sender.client);
            }
            Decision::Record => self.start_takeover(now, session, hello),
            Decision::Replaced => {
                self.refuse_claim(now, from, nonce, REFUSE_REPLACED, 0, sender.client);
            }
            Decision::RaiseTo(epoch) => {
                self.refuse_claim(now, from, nonce, REFUSE_LOW_EPOCH, 0, epoch);
            }
        }
        Admission::Handled
    }

    /// Appends the record for the hello's client, and closes the channel of the previous one.
    fn start_takeover(&mut self, now: Now, session: SessionId, hello: &PendingHello) {
        self.state.sessions_mut().hear(session, now.at); // even if the log has no room
        // A client that resumes may resend the commands that follow a rejected one.
        let resets = hello.takes_over || !hello.claimant.is_strict;
        let record = HolderRecord::new(session, hello.sender())
            .with_order_reset(resets)
            .with_name(hello.is_named());
        if !self.append_for_hello(now, *hello, Kind::GroupSetting, &[record.as_bytes()]) {
            return;
        }
        if !self.planted(Mutant::OverlookTakeover) {
            self.clients.untracked_end = self.log.tail().position;
        }
        if let Some(channel) = self.clients.channels.find(session)
            && !self.planted(Mutant::KeepReplacedChannel)
        {
            // The client answers with a hello, and so learns that it was replaced.
            let refusal = ChannelRefusal::new(
                self.header(DatagramKind::Refuse, now),
                RefuseReason::UnknownSession,
            );
            self.clients.disconnect(channel, &refusal, &mut self.network, &mut self.counters);
        }
    }

    /// Refuses the hello with this nonce. The reason decides what `detail` and `stamp` mean.
    pub(super) fn refuse_claim(
        &mut self,
        now: Now,
        to: Origin,
        nonce: u64,
        reason: u32,
        detail: u32,
        stamp: u64,
    ) {
        let body =
            RefuseBody { nonce: nonce.into(), reason: reason.into(), reserved: detail.into() };
        let mut header = self.header(DatagramKind::Refuse, now);
        header.stamp = stamp.into();
        self.clients.answer_hello(to, &header, body.as_bytes(), &[], &mut self.network);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_transport::channel::claimant::ID_BIT;

    #[test]
    fn stored_holder_without_a_client_id_is_replaced_by_a_claim() {
        // Logs can name nobody, or a client by its port.
        for client in [1, (1 << 16) + 4000] {
            let stored = Some(Holder { client, epoch: 9 });
            let least = 9 + TAKEOVER_EPOCHS;
            let claim =
                |epoch| decide(Holder { client: ID_BIT, epoch }, ClaimKind::Claims, stored, None);
            assert_eq!(claim(9), Decision::RaiseTo(least));
            assert_eq!(claim(least), Decision::Record);
        }
    }
}
