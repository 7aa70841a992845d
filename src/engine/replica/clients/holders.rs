//! Decides which client of a session may use it, from feature level 5 on.
//!
//! A client that claims a session, with a ticket or a name, is welcomed only after a [`HolderRecord`]
//! that names it has been applied. The leader closes the session's channel when it appends that record, and opens
//! none while one is unapplied. So no command of an earlier client follows the record.
//!
//! Channel epochs order the holders. A holder is welcomed only with an epoch less than
//! [`HOLDER_EPOCHS`] above the recorded one, and the next holder must start above that. Thus neither a
//! replaced client nor a delayed copy of its claim can win the session back. The order goes on
//! across the sessions of one name, so a delayed hello cannot open a name again that has ended.
//!
//! Clients before release 0.1.3 send no id, so only their epochs tell them apart. They raise the epoch
//! by 2^32 when they resume, and again for each refusal with back-pressure until they are welcomed.

use zerocopy::IntoBytes;

use super::PendingHello;
use super::gateway::Origin;
use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::holder::{Holder, HolderRecord};
use quorate_base::frame::levels::Capability;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, SessionId};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::service::hash::Fingerprint;
use quorate_machine::session::Sessions;
use quorate_transport::channel::claimant::{ClaimKind, Claimant, ID_BIT};
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::datagram::{
    DatagramKind, HelloBody, REFUSE_LOW_EPOCH, REFUSE_OLD_CLIENT, REFUSE_REPLACED, RefuseBody,
    RefuseReason,
};
use quorate_transport::stream::network::Network;

/// The epochs that a holder may use before it needs a new record. Each reconnection takes a few.
const HOLDER_EPOCHS: u64 = 1 << 16;
/// The least distance between the epochs of two holders, unless both are old clients.
const TAKEOVER_EPOCHS: u64 = 1 << 31;
/// The recorded id of an old client is this plus its port, which is 0 behind a gateway.
const OLD_CLIENT: u64 = 1 << 16;
/// The recorded id of a session that waits for its next client.
const NOBODY: u64 = 1;

/// An old client that keeps its epoch through this many refusals, and for this long, is not resuming.
const STALLED_HELLOS: u32 = 4;
const STALLED_NS: u64 = 2 * Nanos::SECOND;
/// A searching client sends its hellos at shorter intervals than this.
const STALLED_GAP_NS: u64 = 1500 * Nanos::MILLISECOND;
const STALLED_MAX: usize = 1024;

/// What to do with a hello for an open session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Decision {
    Welcome,
    /// Record its client as the holder, and welcome it then.
    Record,
    Replaced,
    /// The client must claim the session again, with at least this epoch.
    RaiseTo(u64),
    /// Refuse an old client with back-pressure. If it is resuming, it comes back with a higher epoch.
    Stall {
        may_be_replaced: bool,
    },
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

/// As [`decide`], for an old client. `opens` says that the hello names no session.
fn decide_for_old(
    sender: Holder,
    opens: bool,
    holder: Option<Holder>,
    channel: Option<Holder>,
) -> Decision {
    let Some(holder) = holder else {
        // A reconnection looks like a takeover, so both are recorded.
        return match channel {
            Some(open) if open.epoch > sender.epoch => Decision::Stall { may_be_replaced: false },
            _ if opens || channel == Some(sender) => Decision::Welcome,
            _ => Decision::Record,
        };
    };
    let is_old = holder.client & ID_BIT == 0 && holder.client != NOBODY;
    let distance = if is_old { HOLDER_EPOCHS } else { TAKEOVER_EPOCHS };
    if sender.epoch >= holder.epoch.saturating_add(distance) {
        Decision::Record
    } else if is_old && (sender.epoch > holder.epoch || sender == holder) {
        Decision::Welcome
    } else {
        // A slightly lower epoch is that of a delayed hello of the holder.
        let may_be_replaced = !is_old || holder.epoch - sender.epoch >= HOLDER_EPOCHS;
        Decision::Stall { may_be_replaced }
    }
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
        let client = match self.from {
            _ if !self.claimant.is_old() => self.claimant.id,
            Origin::Address(from) => OLD_CLIENT + u64::from(from.port()),
            Origin::Gateway(_) => OLD_CLIENT,
        };
        Holder { client, epoch: self.epoch }
    }
}

/// The old clients that are being refused with back-pressure.
#[derive(Debug)]
pub(super) struct Stalled(Box<[StalledClient]>);

#[derive(Clone, Copy, Debug, Default)]
struct StalledClient {
    key: u64,
    first: Nanos,
    last: Nanos,
    hellos: u32,
}

impl Stalled {
    pub(super) fn new() -> Self {
        Self(vec![StalledClient::default(); STALLED_MAX].into())
    }

    /// Counts a hello. Returns whether its client has shown that it only reconnects.
    fn only_reconnects(&mut self, now: Nanos, session: SessionId, sender: Holder) -> bool {
        let key = Fingerprint::new(session.0).pair(sender.client, sender.epoch / HOLDER_EPOCHS);
        let key = key.finish();
        let known = &mut self.0[key as usize % STALLED_MAX];
        if known.hellos == 0 || now.since(known.last) > STALLED_GAP_NS {
            *known = StalledClient { key, first: now, last: now, hellos: 0 };
        }
        if known.key != key {
            return false; // its turn comes when the other client has been told
        }
        (known.last, known.hellos) = (now, known.hellos.saturating_add(1));
        known.hellos >= STALLED_HELLOS && now.since(known.first) >= STALLED_NS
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

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Decides on a hello for `session`, which has no unapplied holder record.
    /// `has_unapplied` says whether it has unapplied commands.
    pub(super) fn admit_client(
        &mut self,
        now: Now,
        session: SessionId,
        hello: &PendingHello,
        has_unapplied: bool,
    ) -> Admission {
        let opened = matches!(&self.work, Work::Leader(leading) if leading.opened);
        let (sender, Claimant { standing, .. }) = (hello.sender(), hello.claimant);
        if !Capability::SessionTakeover.is_enabled_at(self.state.feature_level()) {
            // Until the term is open, a committed switch to level 5 may be unapplied.
            let waits = standing != ClaimKind::Unrecorded && !opened;
            return if waits { Admission::Later } else { Admission::Welcome };
        }
        let holder = self.state.sessions().holder(session);
        let channel = self.clients.channels.find(session).map(|index| self.channel_client(index));
        let decision = if hello.claimant.is_old() {
            decide_for_old(sender, hello.opens, holder, channel)
        } else {
            decide(sender, standing, holder, channel)
        };
        let PendingHello { from, nonce, .. } = *hello;
        match decision {
            // Two old clients may be indistinguishable, and only applied commands can be compared.
            Decision::Welcome if hello.claimant.is_old() && has_unapplied => {
                return Admission::Later;
            }
            Decision::Welcome => return Admission::Welcome,
            Decision::Replaced if self.planted(Mutant::WelcomeReplaced) => {
                return Admission::Welcome;
            }
            Decision::Record if hello.opens && self.planted(Mutant::NameWithoutFence) => {
                return Admission::Welcome;
            }
            Decision::Record if !self.may_append(now) => return Admission::Later,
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
            Decision::Stall { may_be_replaced } => {
                if may_be_replaced && self.clients.stalled.only_reconnects(now.at, session, sender)
                {
                    let reason = RefuseReason::UnknownSession as u32;
                    self.refuse_claim(now, from, nonce, reason, REFUSE_OLD_CLIENT, 0);
                } else {
                    self.refuse(now, hello.from, hello.nonce.into(), RefuseReason::BackPressure);
                }
            }
        }
        Admission::Handled
    }

    /// Whether an applied record has replaced the sender of this hello. That is final, so a follower
    /// that lags may say so, and it still holds after the session has ended.
    pub(super) fn was_replaced(&self, hello: &HelloBody, claimant: Claimant) -> bool {
        let session = SessionId(hello.session.get());
        let holder = self.state.sessions().last_holder(session, hello.nonce.get());
        let sender = Holder { client: claimant.id, epoch: hello.epoch.get() };
        !claimant.is_old()
            && holder.is_some()
            && decide(sender, claimant.standing, holder, None) == Decision::Replaced
    }

    pub(super) fn channel_client(&self, channel: ChannelIndex) -> Holder {
        let client = self.clients.ingress[channel.0 as usize].client;
        Holder { client, epoch: self.clients.channels.end(channel).epoch() }
    }

    /// Appends the record for the hello's client, and closes the channel of the previous one.
    fn start_takeover(&mut self, now: Now, session: SessionId, hello: &PendingHello) {
        self.state.sessions_mut().hear(session, now.at); // even if the log has no room
        // A client that resumes may resend the commands that follow a rejected one.
        let resets = hello.takes_over || !hello.claimant.is_strict;
        let record = HolderRecord::new(session, hello.sender())
            .with_order_reset(
                resets && Capability::StrictOrder.is_enabled_at(self.state.feature_level()),
            )
            .with_name(
                hello.is_named() && Capability::KeptNames.is_enabled_at(self.state.feature_level()),
            );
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
            if !self.clients.channels.is_carried(channel) {
                self.refuse_open_channel(now, channel, RefuseReason::UnknownSession);
            }
            self.clients.channels.close(channel);
        }
    }

    /// Keeps an old client from opening another channel after a mismatch, because its hellos would
    /// not tell the next leader of that.
    pub(super) fn shut_out_old_client(&mut self, now: Now, channel: ChannelIndex) {
        let epoch = self.channel_client(channel).epoch.saturating_add(HOLDER_EPOCHS);
        let session = self.clients.ingress[channel.0 as usize].session;
        let record = HolderRecord::new(session, Holder { client: NOBODY, epoch });
        if self.append_entry(now, Kind::GroupSetting, &[record.as_bytes()]) {
            self.clients.untracked_end = self.log.tail().position;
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
        self.answer_hello(to, &header, body.as_bytes(), &[]);
    }
}
