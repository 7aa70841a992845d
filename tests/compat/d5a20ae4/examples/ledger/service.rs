//! A ledger: accounts, transfers, and holds that expire.

use quorate::typed::prelude::*;

#[derive(Serialize, Deserialize, Debug)]
pub(crate) enum Command {
    Open { account: u64, balance: u64 },
    Transfer { from: u64, to: u64, amount: u64 },
    Hold { account: u64, amount: u64, millis: u64 },
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(crate) enum Reject {
    Exists(u64),
    NoAccount(u64),
    Insufficient { available: u64 },
    Overflow,
}

state! {
    pub(crate) struct Ledger {
        pub(crate) balances: Map<u64, u64>,
        /// The account and amount of each hold, by timer id.
        pub(crate) holds: Map<u64, (u64, u64)>,
        last_hold: Cell<u64>,
        /// All money in the ledger. Bounding it bounds every balance.
        pub(crate) total: Cell<u64>,
    }
}

impl Ledger {
    fn withdraw(&mut self, account: u64, amount: u64) -> Result<u64, Reject> {
        let available = *self.balances.get(&account).ok_or(Reject::NoAccount(account))?;
        let left = available.checked_sub(amount).ok_or(Reject::Insufficient { available })?;
        self.balances.insert(account, left);
        Ok(left)
    }
}

impl Machine for Ledger {
    const NAME: &'static str = "ledger";
    type Command = Command;
    /// The new balance of the account that was opened or charged.
    type Reply = u64;
    type Error = Reject;
    type Query = u64;
    type Answer = Option<u64>;
    /// The account of a hold that has expired.
    type Event = u64;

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
            Command::Hold { account, amount, millis } => {
                self.last_hold.update(|id| *id += 1);
                self.holds.insert(*self.last_hold.get(), (account, amount));
                cx.schedule(*self.last_hold.get(), Duration::from_millis(millis));
                self.withdraw(account, amount)
            }
        }
    }

    fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        if let Some((account, amount)) = self.holds.remove(&id) {
            self.balances.update(&account, |balance| *balance += amount);
            cx.emit(&account);
        }
    }

    fn query(&self, account: u64) -> Option<u64> {
        self.balances.get(&account).copied()
    }
}
