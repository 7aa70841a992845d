//! The replicated service: symbols, accounts and one trading day.
//!
//! An account is a client identity. Its reports are the identity's private stream, and the ITCH
//! feed is the public stream [`FEED`]. The engine numbers, stores and serves both.

mod book;
#[cfg(feature = "fix-sessions")]
mod fix;
pub(crate) mod itch;
mod matching;
pub(crate) mod ouch;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use quorate::service::IdentityName;
use quorate::typed::prelude::*;
use quorate::typed::{Limit, Message};

use self::book::{Book, Place};
use self::itch::{Head, Itch};
use self::ouch::{Report, Request, Symbol, Token, code};
use self::wire::{OnWire, U48};

pub(crate) const FEED: StreamName = StreamName::public("itch");
/// The identity that may list symbols, grant drop copies and close the market.
pub(crate) const OPERATOR: &str = "operator";

/// Before service version 4, the close reports to every account in one transaction, which bounds how far
/// this can rise.
const ACCOUNTS_MAX: Limit<Exchange> =
    Limit::<Exchange>::new("accounts_max", 1024..=4096).with_used(|it| it.accounts.len());
const TOKENS_PER_ACCOUNT_MAX: u32 = 1_000_000;
/// The most orders of each side in the answer to a query.
const DEPTH_MAX: usize = 10_000;
/// The most orders that one firing of the timer cancels, so that it delays commands only briefly.
const EXPIRIES_PER_TIMER: usize = 256;
/// The most orders or accounts that one step of a mass request or of the close reports on.
const STEP_MAX: usize = 256;
const TIMER: u64 = 0;
const DAY_NS: u64 = 86_400_000_000_000;

#[derive(Serialize, Deserialize, Debug)]
#[allow(clippy::large_enum_variant)] // a box would allocate on the core thread
pub(crate) enum Command {
    /// Opens the sender's account, unless it exists.
    Login,
    Ouch(Request),
    /// Starts trading in a symbol. The first listing starts the day.
    List(String),
    /// Cancels all orders and ends the day.
    Close,
    /// Does nothing. `bench` measures it as the plain commit of an order's bytes.
    Ignore(Request),
    #[cfg(feature = "fix-sessions")]
    Fix(quorate::fix::Input),
    /// Sends `reader` a copy of each later report on the orders of `trader`. From then on, `reader`
    /// can never trade.
    #[cfg(feature = "fix-sessions")]
    GrantDropCopy {
        reader: IdentityName,
        trader: IdentityName,
    },
    #[cfg(feature = "fix-sessions")]
    RevokeDropCopy {
        reader: IdentityName,
        trader: IdentityName,
    },
}

/// Why a command had no effect. An invalid order is not an error: it gets an OUCH rejection.
#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(crate) enum Error {
    CredentialRequired,
    OperatorRequired,
    LoginRequired,
    TooManyAccounts,
    TooManyTokens,
    TooManySymbols,
    /// A symbol has 1 to 8 ASCII characters, without spaces or lower-case letters.
    InvalidSymbol,
    AlreadyListed,
    MarketNotOpen,
    /// An account uses either OUCH or FIX.
    OtherProtocol,
    /// An identity either trades or reads drop copies.
    OtherRole,
    TooManyDropCopies,
    NoSuchDropCopy,
}

/// A resting order, as the feed shows it.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Quote {
    pub(crate) reference: u64,
    pub(crate) buy: bool,
    pub(crate) price: u32,
    pub(crate) shares: u32,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Default)]
enum Phase {
    #[default]
    NotStarted,
    Open,
    /// The timer is canceling the remaining orders.
    Closing,
    Closed,
}

#[derive(Serialize, Deserialize, Clone)]
struct Account {
    name: [u8; 32],
    /// The tokens that it has used before service version 4.
    tokens: u32,
}

/// `state!` does not accept `#[cfg]` on a field.
macro_rules! exchange {
    ($($field:ident: $type:ty)?) => {
        state! {
            pub(crate) struct Exchange {
                phase: Cell<Phase>,
                locates: Map<Symbol, u16>,
                account_ids: Map<[u8; 32], u32>,
                accounts: OrderedMap<u32, Account>,
                /// Every token used, with the place of its order. The order is dead unless the book has
                /// that place.
                tokens: OrderedMap<(u32, Token), Place>,
                /// The number of each account's further tokens. A change hashes its whole entry, so a
                /// counter is cheaper apart from the name.
                token_counts: OrderedMap<u32, u32>,
                book: Book,
                last_reference: Cell<u64>,
                last_trade: Cell<u64>,
                /// The first account that has yet to learn of the close, between two steps.
                next_to_close: Cell<u32>,
                $($field: $type,)?
            }
        }
    };
}

#[cfg(feature = "fix-sessions")]
exchange!(fix: fix::Fix);
#[cfg(not(feature = "fix-sessions"))]
exchange!();

type Context<'a> = Cx<'a, Exchange>;

impl Machine for Exchange {
    const NAME: &'static str = "exchange";
    /// Version 2 adds FIX. Version 3 follows its order state matrices, and adds status requests, mass
    /// cancels and drop copies. Version 4 spreads mass requests and the close over several transactions,
    /// and repeats no id after a recovery.
    #[cfg(feature = "fix-sessions")]
    const VERSIONS: RangeInclusive<u32> = 1..=4;
    const LIMITS: &'static [Limit<Self>] = &[ACCOUNTS_MAX];
    type Command = Command;
    type Reply = ();
    type Error = Error;
    /// A symbol.
    type Query = String;
    /// The symbol's bids and then its asks, each best first; `None` if it is not listed.
    type Answer = Option<Vec<Quote>>;
    type Event = ();

    fn apply(&mut self, cx: &mut Context<'_>, command: Command) -> Result<(), Error> {
        let sender = cx.identity().ok_or(Error::CredentialRequired)?;
        match command {
            Command::Login => self.ouch_account(sender).and_then(|_| self.login(cx, sender)),
            Command::Ouch(request) => {
                self.handle(cx, self.ouch_account(sender)?.ok_or(Error::LoginRequired)?, &request)
            }
            #[cfg(feature = "fix-sessions")]
            Command::Fix(input) => self.apply_fix(cx, sender, &input),
            Command::Ignore(_) => Ok(()),
            _ if sender.as_str() != OPERATOR => Err(Error::OperatorRequired),
            Command::List(symbol) => self.list(cx, &symbol),
            #[cfg(feature = "fix-sessions")]
            Command::GrantDropCopy { reader, trader } => self.grant_drop_copy(cx, reader, trader),
            #[cfg(feature = "fix-sessions")]
            Command::RevokeDropCopy { reader, trader } => self.revoke_drop_copy(reader, trader),
            Command::Close if *self.phase.get() != Phase::Open => Err(Error::MarketNotOpen),
            Command::Close => {
                self.phase.set(Phase::Closing);
                announce(cx, b"M");
                self.expire(cx);
                Ok(())
            }
        }
    }

    #[cfg(feature = "fix-sessions")]
    fn introduced_in(command: &Command) -> u32 {
        match command {
            Command::GrantDropCopy { .. } | Command::RevokeDropCopy { .. } => 3,
            Command::Fix(_) => 2,
            _ => 1,
        }
    }

    #[cfg(feature = "fix-sessions")]
    fn session_closed(&mut self, cx: &mut Context<'_>, _: CloseReason) {
        quorate::fix::session_closed(self, cx);
    }

    fn timer(&mut self, cx: &mut Context<'_>, id: u64) {
        if id == TIMER {
            self.expire(cx);
        } else {
            #[cfg(feature = "fix-sessions")]
            self.fix_timer(cx, id);
        }
    }

    fn query(&self, symbol: String) -> Option<Vec<Quote>> {
        let locate = *self.locates.get(&Symbol::new(&symbol)?)?;
        let sides = [true, false].map(|buy| self.book.side(locate, buy).take(DEPTH_MAX));
        let quotes = sides.into_iter().flatten().map(|order| Quote {
            reference: order.place.reference,
            buy: order.terms.is_buy(),
            price: order.terms.price,
            shares: order.terms.shares,
        });
        Some(quotes.collect())
    }

    fn message_text(stream: StreamName, message: &[u8]) -> Option<String> {
        #[cfg(feature = "fix-sessions")]
        if let Some(text) = quorate::fix::message_text(message) {
            return Some(text);
        }
        if stream == FEED {
            OnWire::<Itch>::decode(message)?.to_text()
        } else {
            OnWire::<Report>::decode(message)?.to_text()
        }
    }
}

impl Exchange {
    fn account(&self, name: IdentityName) -> Option<u32> {
        self.account_ids.get(&name.to_bytes()).copied()
    }

    #[cfg_attr(not(feature = "fix-sessions"), allow(clippy::unnecessary_wraps))]
    fn ouch_account(&self, name: IdentityName) -> Result<Option<u32>, Error> {
        match self.account(name) {
            #[cfg(feature = "fix-sessions")]
            Some(account) if self.fix.serves(account) => Err(Error::OtherProtocol),
            account => Ok(account),
        }
    }

    fn login(&mut self, cx: &mut Context<'_>, name: IdentityName) -> Result<(), Error> {
        let name = name.to_bytes();
        if self.account_ids.contains_key(&name) {
            return Ok(());
        }
        if self.accounts.len() >= cx.limit(&ACCOUNTS_MAX) {
            return Err(Error::TooManyAccounts);
        }
        let account = self.accounts.len() as u32;
        self.account_ids.insert(name, account);
        self.accounts.insert(account, Account { name, tokens: 0 });
        self.report(cx, account, Report::SystemEvent { time: time(cx), event: code(b'S') });
        if *self.phase.get() == Phase::Closed {
            self.report(cx, account, Report::SystemEvent { time: time(cx), event: code(b'E') });
        }
        Ok(())
    }

    fn list(&mut self, cx: &mut Context<'_>, name: &str) -> Result<(), Error> {
        let valid = |c: u8| c.is_ascii_graphic() && !c.is_ascii_lowercase();
        let symbol = Symbol::new(name).filter(|_| !name.is_empty() && name.bytes().all(valid));
        let symbol = symbol.ok_or(Error::InvalidSymbol)?;
        if self.locates.contains_key(&symbol) {
            return Err(Error::AlreadyListed);
        }
        match self.phase.get() {
            Phase::NotStarted => announce(cx, b"OSQ"),
            Phase::Open => {}
            Phase::Closing | Phase::Closed => return Err(Error::MarketNotOpen),
        }
        self.phase.set(Phase::Open);
        let locate = u16::try_from(self.locates.len() + 1).map_err(|_| Error::TooManySymbols)?;
        self.locates.insert(symbol, locate);
        for message in Itch::listing(head(cx, locate), symbol) {
            publish(cx, message);
        }
        Ok(())
    }

    /// Cancels some of the orders that are due, which at the close are all, and sets the timer for
    /// the rest. One timer serves every order, so that the limit on timers does not bound the book.
    fn expire(&mut self, cx: &mut Context<'_>) {
        let closing = *self.phase.get() == Phase::Closing;
        let now = cx.time.0;
        let next = |book: &Book| {
            if closing { book.first().map(|order| (now, order)) } else { book.next_expiry() }
        };
        for _ in 0..EXPIRIES_PER_TIMER {
            let Some((_, order)) = next(&self.book).filter(|&(due, _)| due <= now) else { break };
            if !self.cancel_if_revoked(cx, &order) {
                self.cancel(cx, &order, order.terms.shares, b'T');
            }
        }
        if let Some((due, _)) = next(&self.book) {
            cx.schedule(TIMER, Duration::from_nanos(due.saturating_sub(now)));
        } else if closing {
            self.end_day(cx);
        }
    }

    /// Reports the close to some more accounts, and after the last one on the feed.
    fn end_day(&mut self, cx: &mut Context<'_>) {
        let mut accounts = *self.next_to_close.get()..self.accounts.len() as u32;
        for account in accounts.by_ref().take(step_max(cx)) {
            self.report(cx, account, Report::SystemEvent { time: time(cx), event: code(b'E') });
        }
        if accounts.is_empty() {
            self.next_to_close.set(0);
            self.phase.set(Phase::Closed);
            announce(cx, b"EC");
        } else {
            self.next_to_close.set(accounts.start);
            cx.schedule(TIMER, Duration::ZERO);
        }
    }

    /// Only FIX and its operators revoke orders.
    #[cfg(not(feature = "fix-sessions"))]
    #[allow(clippy::unused_self)]
    fn cancel_if_revoked(&mut self, _: &mut Context<'_>, _: &book::Order) -> bool {
        false
    }

    fn use_token(
        &mut self,
        cx: &Context<'_>,
        account: u32,
        token: Token,
        place: Place,
    ) -> Result<(), Error> {
        self.tokens.insert((account, token), place);
        // The error rolls back the whole command.
        self.take_token(cx, account).then_some(()).ok_or(Error::TooManyTokens)
    }

    /// Counts a stored request against the account's limit. Returns false if that has been reached.
    fn take_token(&mut self, cx: &Context<'_>, account: u32) -> bool {
        let has_room = self.tokens_used(account) < TOKENS_PER_ACCOUNT_MAX;
        if has_room && cx.version() < 4 {
            self.accounts.update(&account, |account| account.tokens += 1);
        } else if has_room && self.token_counts.update(&account, |count| *count += 1).is_none() {
            self.token_counts.insert(account, 1);
        }
        has_room
    }

    fn tokens_used(&self, account: u32) -> u32 {
        let earlier = self.accounts.get(&account).map_or(0, |account| account.tokens);
        earlier + self.token_counts.get(&account).unwrap_or(&0)
    }

    fn report(&mut self, cx: &mut Context<'_>, account: u32, report: Report) {
        #[cfg(feature = "fix-sessions")]
        if self.fix.serves(account) {
            return self.fix.report(cx, account, &report);
        }
        let name = self.accounts.get(&account).and_then(|it| IdentityName::from_bytes(it.name));
        cx.publish(StreamName::private(name.expect("accounts are never removed")), &OnWire(report));
    }
}

/// Before service version 4, one step does all the work. That remains so that old logs give the same results.
fn step_max(cx: &Context<'_>) -> usize {
    if cx.version() < 4 { usize::MAX } else { STEP_MAX }
}

/// Nanoseconds since midnight UTC.
fn time(cx: &Context<'_>) -> u64 {
    cx.time.0 % DAY_NS
}

fn head(cx: &Context<'_>, locate: u16) -> Head {
    Head { locate, tracking: 0, time: U48(time(cx)) }
}

fn publish(cx: &mut Context<'_>, message: Itch) {
    cx.publish(FEED, &OnWire(message));
}

/// Publishes ITCH system events.
fn announce(cx: &mut Context<'_>, events: &[u8]) {
    for &event in events {
        publish(cx, Itch::SystemEvent { head: head(cx, 0), event: code(event) });
    }
}
