//! The second build of the ledger. Version 2 adds `Freeze`, and publishes each hold that expires
//! with the time at which it was placed.

use quorate::typed::prelude::*;

#[derive(Serialize, Deserialize, Debug)]
pub(crate) enum Command {
    Open { account: u64, balance: u64 },
    Transfer { from: u64, to: u64, amount: u64 },
    Hold { account: u64, amount: u64, millis: u64 },
    // New variants go at the end.
    Freeze { account: u64 },
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(crate) enum Reject {
    Exists(u64),
    NoAccount(u64),
    Insufficient { available: u64 },
    Overflow,
    Frozen(u64),
}

/// The first build stored this as `(u64, u64)`.
#[derive(Serialize, Deserialize, Clone)]
pub(crate) struct Hold {
    account: u64,
    amount: u64,
    /// Empty in holds from version 1.
    placed: Since<2, Timestamp>,
}

state! {
    pub(crate) struct Ledger {
        balances: Map<u64, u64>,
        /// By timer id.
        holds: Map<u64, Hold>,
        last_hold: Cell<u64>,
        /// All money in the ledger. Bounding it bounds every balance.
        total: Cell<u64>,
        /// Empty under version 1, so the state hash and the snapshots match the first build.
        frozen: Map<u64, ()>,
    }
}

impl Ledger {
    fn withdraw(&mut self, account: u64, amount: u64) -> Result<u64, Reject> {
        if self.frozen.contains_key(&account) {
            return Err(Reject::Frozen(account));
        }
        let available = *self.balances.get(&account).ok_or(Reject::NoAccount(account))?;
        let left = available.checked_sub(amount).ok_or(Reject::Insufficient { available })?;
        self.balances.insert(account, left);
        Ok(left)
    }
}

impl Machine for Ledger {
    const NAME: &'static str = "ledger";
    const VERSIONS: RangeInclusive<u32> = 1..=2;
    type Command = Command;
    /// The new balance of the account that was opened or charged.
    type Reply = u64;
    type Error = Reject;
    type Query = u64;
    type Answer = Option<u64>;
    /// The account of a hold that has expired.
    type Event = u64;

    fn declare(types: &mut Types) {
        types.stream::<Hold>("expired");
    }

    fn introduced_in(command: &Command) -> u32 {
        if matches!(command, Command::Freeze { .. }) { 2 } else { 1 }
    }

    /// Migrates existing data: an account 0 from version 1 is frozen for review.
    fn upgrade(&mut self, _: &mut Cx<'_, Self>, _from: u32) {
        if self.balances.contains_key(&0) {
            self.frozen.insert(0, ());
        }
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<u64, Reject> {
        match command {
            Command::Open { account, balance } => {
                if self.balances.contains_key(&account) {
                    return Err(Reject::Exists(account));
                }
                self.total.set(self.total.get().checked_add(balance).ok_or(Reject::Overflow)?);
                self.balances.insert(account, balance);
                Ok(balance)
            }
            Command::Transfer { from, to, amount } => {
                let left = self.withdraw(from, amount)?;
                // An error here also undoes the withdrawal.
                self.balances
                    .update(&to, |balance| *balance += amount)
                    .ok_or(Reject::NoAccount(to))?;
                Ok(if from == to { left + amount } else { left })
            }
            Command::Freeze { account } => {
                self.frozen.insert(account, ());
                self.balances.get(&account).copied().ok_or(Reject::NoAccount(account))
            }
            Command::Hold { account, amount, millis } => {
                self.last_hold.update(|id| *id += 1);
                let placed = Since::new(cx, cx.time);
                self.holds.insert(*self.last_hold.get(), Hold { account, amount, placed });
                cx.schedule(*self.last_hold.get(), Duration::from_millis(millis));
                self.withdraw(account, amount)
            }
        }
    }

    fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        if let Some(hold) = self.holds.remove(&id) {
            self.balances.update(&hold.account, |balance| *balance += hold.amount);
            cx.emit(&hold.account);
            if cx.version() >= 2 {
                cx.publish(StreamName::public("expired"), &hold);
            }
        }
    }

    fn query(&self, account: u64) -> Option<u64> {
        self.balances.get(&account).copied()
    }
}
