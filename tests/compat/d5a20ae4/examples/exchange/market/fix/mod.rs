//! FIX order entry. Each message becomes an OUCH request, and each OUCH report an ExecutionReport, so
//! both protocols share the book and its rules.

mod reports;
mod requests;

use quorate::fix::{self, BusinessReject, Message, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

use super::ouch::{Symbol, Token};
use super::wire::Text;
use super::{Command, Context, Error, Exchange};

const PRICE_PLACES: u8 = 4;

state! {
    pub(super) struct Fix {
        sessions: fix::Sessions,
        /// The accounts whose private stream carries FIX instead of OUCH.
        accounts: OrderedMap<u32, IdentityName>,
        /// Every `ClOrdID` that was accepted, with its `OrderID`.
        ids: OrderedMap<(u32, ClientId), u64>,
        /// By account and `OrderID`.
        open: OrderedMap<(u32, u64), Order>,
        /// The last `OrdStatus` of the other orders.
        closed: OrderedMap<u64, char>,
        /// The last `OrderID` or `ExecID`.
        last_id: Cell<u64>,
    }
}

/// A `ClOrdID` of up to 40 bytes, padded with zeros. Words hash and compare faster than bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
struct ClientId([u64; 5]);

impl ClientId {
    fn read(message: Message<'_>, tag: u32) -> Option<Self> {
        let (text, mut words) = (message.get(tag).filter(|text| !text.contains(&0))?, [[0; 8]; 5]);
        words.as_flattened_mut().get_mut(..text.len())?.copy_from_slice(text);
        Some(Self(words.map(u64::from_be_bytes)))
    }

    fn write(self, tag: u32, message: &mut fix::Outgoing) {
        let words = self.0.map(u64::to_be_bytes);
        message.field(tag, words.as_flattened().split(|&byte| byte == 0).next());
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

    /// Ids follow the cluster time, because a counter would repeat those that a recovery has lost.
    fn next_id(&mut self, cx: &Context<'_>) -> u64 {
        self.last_id.update(|last| *last = cx.time.0.max(*last + 1));
        *self.last_id.get()
    }
}

impl Exchange {
    /// An identity's first login decides its protocol.
    pub(super) fn apply_fix(
        &mut self,
        cx: &mut Context<'_>,
        sender: IdentityName,
        input: &fix::Input,
    ) -> Result<(), Error> {
        match self.account(sender) {
            Some(account) if self.fix.serves(account) => {}
            Some(_) => return Err(Error::OtherProtocol),
            None => {
                self.fix.accounts.insert(self.accounts.len() as u32, sender);
                self.login(cx, sender)?;
            }
        }
        fix::apply(self, cx, input);
        Ok(())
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
        let is_known = |id| self.fix.ids.contains_key(&(account, id));
        match message.kind() {
            "D" | "F" | "G"
                if message.flag(tag::POSS_RESEND)
                    && ClientId::read(message, tag::CL_ORD_ID).is_some_and(is_known) => {}
            "D" => {
                if let Err(refusal) = self.enter(cx, account, message) {
                    self.fix.reject_order(cx, from, message, refusal);
                }
            }
            "F" | "G" => {
                if let Err(refusal) = self.change(cx, account, message) {
                    self.fix.reject_change(cx, (account, from), message, refusal);
                }
            }
            _ => return Err(BusinessReject::UNSUPPORTED),
        }
        Ok(())
    }

    fn cancel_orders(&mut self, cx: &mut Context<'_>, party: IdentityName) {
        let Some(account) = self.account(party) else { return };
        let first = |exchange: &Self| {
            let (_, order) = exchange.fix.open.range((account, 0)..=(account, u64::MAX)).next()?;
            exchange.live(account, order.token())
        };
        while let Some(order) = first(self) {
            self.cancel(cx, &order, order.terms.shares, b'S');
        }
    }
}
