//! FIX order entry. Each message becomes an OUCH request, and each OUCH report an ExecutionReport, so
//! both protocols share the book and its rules.

mod drop_copy;
mod labels;
mod mass;
mod outbox;
mod reports;
mod requests;
mod revoke;
mod status;
mod steps;

use quorate::fix::{self, BusinessReject, Message, Version, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

use self::drop_copy::DropCopies;
use self::labels::Labels;
use self::mass::{Listing, MassCancel, Scope};
use self::outbox::Outbox;
use self::requests::DUPLICATE;
use self::revoke::Revocation;
use self::steps::Task;
use super::ouch::{Symbol, Token};
use super::wire::Text;
use super::{Command, Context, Error, Exchange};

const PRICE_PLACES: u8 = 4;

/// Whether the rules of service version 2 apply. They remain so that old logs give the same results.
fn has_old_rules(cx: &Context<'_>) -> bool {
    cx.version() < 3
}

state! {
    pub(super) struct Fix {
        sessions: fix::Sessions,
        /// The accounts whose private stream carries FIX instead of OUCH.
        accounts: OrderedMap<u32, IdentityName>,
        /// Every `ClOrdID` that was accepted, with its `OrderID`.
        ids: Map<(u32, ClientId), u64>,
        /// By account and `OrderID`.
        open: OrderedMap<(u32, u64), Order>,
        /// The other orders, with their last `OrdStatus`.
        ended: OrderedMap<(u32, u64), (Order, char)>,
        /// The last `OrdStatus` of the orders that ended under service version 2.
        closed: OrderedMap<u64, char>,
        /// By `OrderID`, for the orders that have any.
        labels: OrderedMap<u64, Labels>,
        /// The `ClOrdID` of each rejected cancel or replacement, with the `OrderID` and the number of
        /// replacements that the order had then. The trader may have named it in its next request.
        refused: OrderedMap<(u32, ClientId), (u64, u32)>,
        mass_cancels: OrderedMap<(u32, ClientId), MassCancel>,
        /// By account, the cancels that have not reached all their orders yet, oldest first.
        revocations: OrderedMap<u32, Vec<Revocation>>,
        /// The unfinished mass statuses, by the account that has asked.
        listings: OrderedMap<u32, Listing>,
        /// One for each entry of `revocations` and `listings`, in the order of their next steps.
        tasks: Queue<Task>,
        drop_copies: DropCopies,
        outbox: Outbox,
        /// The last `OrderID` or `ExecID`.
        last_id: Cell<u64>,
    }
}

/// A `ClOrdID` or another name of up to 40 bytes that the trader has chosen, padded with zeros. Words
/// hash and compare faster than bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
struct ClientId([u64; 5]);

impl ClientId {
    fn read(message: Message<'_>, tag: u32) -> Option<Self> {
        let (text, mut words) = (message.get(tag).filter(|text| !text.contains(&0))?, [[0; 8]; 5]);
        words.as_flattened_mut().get_mut(..text.len())?.copy_from_slice(text);
        Some(Self(words.map(u64::from_be_bytes)))
    }

    /// It is inlined so that the tag is a constant, and an empty name costs no call.
    #[inline(always)]
    fn write(&self, tag: u32, message: &mut fix::Outgoing) {
        if !self.is_empty() {
            let words = self.0.map(u64::to_be_bytes);
            let last = self.0.iter().rposition(|&word| word != 0).unwrap_or(0);
            let length = 8 * (last + 1) - self.0[last].trailing_zeros() as usize / 8;
            message.field(tag, &words.as_flattened()[..length]);
        }
    }

    fn is_empty(self) -> bool {
        self.0[0] == 0
    }
}

/// What an ExecutionReport repeats.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Order {
    id: u64,
    replacements: u32,
    client_id: ClientId,
    /// The `OrigClOrdID` of the request that is being answered.
    previous_id: Option<ClientId>,
    symbol: Symbol,
    side: char,
    quantity: u32,
    price: u32,
    executed: u32,
    /// The sum of shares times price over all executions.
    turnover: i64,
}

impl Order {
    /// The order's name in the book, which starts with its `OrderID`.
    fn token(&self) -> Token {
        let mut token = [0; 14];
        token[..8].copy_from_slice(&self.id.to_be_bytes());
        token[10..].copy_from_slice(&self.replacements.to_be_bytes());
        Text(token)
    }

    fn id_in(Text([id @ .., _, _, _, _, _, _]): Token) -> u64 {
        u64::from_be_bytes(id)
    }

    fn status(&self) -> char {
        match self.executed {
            0 => '0',
            executed if executed < self.quantity => '1',
            _ => '2',
        }
    }
}

impl Fix {
    pub(super) fn serves(&self, account: u32) -> bool {
        self.accounts.contains_key(&account)
    }

    fn owner(&self, account: u32) -> IdentityName {
        *self.accounts.get(&account).expect("accounts are never removed")
    }

    /// The `OrderID` of the order to which the `ClOrdID` in the field `tag` belongs.
    fn order_named(&self, account: u32, request: Message<'_>, tag: u32) -> Option<u64> {
        let key = (account, ClientId::read(request, tag)?);
        self.ids.get(&key).copied().or_else(|| Some(self.refused.get(&key)?.0))
    }

    /// An open or ended order, with its `OrdStatus`.
    fn order(&self, account: u32, id: u64) -> Option<(Order, char)> {
        let open = self.open.get(&(account, id)).map(|order| (*order, order.status()));
        open.or_else(|| self.ended.get(&(account, id)).copied())
    }

    /// Ids follow the cluster time, because a counter would repeat those that a recovery has lost.
    fn next_id(&mut self, cx: &Context<'_>) -> u64 {
        self.last_id.update(|last| *last = cx.time.0.max(*last + 1));
        *self.last_id.get()
    }
}

impl Exchange {
    pub(super) fn apply_fix(
        &mut self,
        cx: &mut Context<'_>,
        sender: IdentityName,
        input: &fix::Input,
    ) -> Result<(), Error> {
        self.fix_account(cx, sender)?;
        fix::apply(self, cx, input);
        Ok(())
    }

    pub(super) fn fix_timer(&mut self, cx: &mut Context<'_>, id: u64) {
        if id == steps::TIMER {
            self.take_step(cx);
        } else {
            self.fix.resume_sending(cx);
        }
    }

    /// Opens the account unless it exists. An identity's first login decides its protocol.
    fn fix_account(&mut self, cx: &mut Context<'_>, name: IdentityName) -> Result<u32, Error> {
        match self.account(name) {
            Some(account) if self.fix.serves(account) => Ok(account),
            Some(_) => Err(Error::OtherProtocol),
            None => {
                let account = self.accounts.len() as u32;
                self.fix.accounts.insert(account, name);
                self.login(cx, name).map(|()| account)
            }
        }
    }
}

impl fix::Application for Exchange {
    fn command(input: fix::Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut fix::Sessions {
        &mut self.fix.sessions
    }

    fn message(
        &mut self,
        cx: &mut Context<'_>,
        from: IdentityName,
        message: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let account = self.account(from).expect("`apply_fix` has opened the account");
        self.cancel_named_if_revoked(cx, account, message);
        let is_known = |id| self.fix.ids.contains_key(&(account, id));
        let is_old = has_old_rules(cx);
        let has_mass_requests = || !is_old && self.fix.sessions.version(from) > Version::Fix42;
        match message.kind() {
            "H" if !is_old => {
                let trader = self.subject(account, message)?;
                self.cancel_named_if_revoked(cx, trader, message);
                self.fix.order_status(cx, from, trader, message)?;
            }
            "AF" if has_mass_requests() => {
                let trader = self.subject(account, message)?;
                self.mass_status(cx, account, trader, message)?;
            }
            _ if self.fix.drop_copies.is_reader(account) => {
                return Err(self.fix.not_authorized(from, "A drop-copy session cannot trade"));
            }
            "q" if has_mass_requests() => self.mass_cancel(cx, account, message),
            "D" | "F" | "G"
                if message.flag(tag::POSS_RESEND)
                    && ClientId::read(message, tag::CL_ORD_ID).is_some_and(is_known) =>
            {
                if !is_old {
                    self.fix.order_status(cx, from, account, message)?;
                }
            }
            "D" => match self.enter(cx, account, message) {
                Ok(()) => {}
                Err(DUPLICATE) if !is_old => self.fix.reject_duplicate(cx, account, message)?,
                Err(refusal) => self.fix.reject_order(cx, from, message, refusal),
            },
            "F" | "G" => {
                if let Err(refusal) = self.change(cx, account, message) {
                    self.fix.reject_change(cx, account, message, refusal);
                    if !is_old {
                        self.remember_refused(cx, account, message);
                    }
                }
            }
            _ => return Err(BusinessReject::UNSUPPORTED),
        }
        Ok(())
    }

    fn cancel_orders(&mut self, cx: &mut Context<'_>, party: IdentityName) {
        // An operator may name any identity, also one that uses OUCH.
        if let Some(account) = self.account(party) {
            self.revoke(cx, account, Scope::default());
        }
    }
}
