//! A typed service that publishes: it moves money between accounts, and reports each transfer on
//! the stream `paid`. `quorate-bench service` measures it for the performance page.

use quorate::typed::prelude::*;

#[derive(Serialize, Deserialize)]
enum Command {
    Open { account: u64, balance: u64 },
    Transfer { from: u64, to: u64, amount: u64 },
}

#[derive(Serialize, Deserialize, Debug)]
enum Reject {
    Exists(u64),
    NoAccount(u64),
    Insufficient { available: u64 },
    Overflow,
}

#[derive(Serialize, Deserialize)]
struct Transferred {
    from: u64,
    to: u64,
    amount: u64,
}

const PAID: TypedStream<Transferred> = TypedStream::public("paid");

state! {
    struct Payments {
        balances: Map<u64, u64>,
    }
}

impl Payments {
    fn balance(&self, account: u64) -> Result<u64, Reject> {
        self.balances.get(&account).copied().ok_or(Reject::NoAccount(account))
    }
}

impl Machine for Payments {
    const NAME: &'static str = "payments";
    type Command = Command;
    /// The new balance of the account that was opened or charged.
    type Reply = u64;
    type Error = Reject;
    /// An account for its balance, or none for the sum of all balances.
    type Query = Option<u64>;
    type Answer = Option<u64>;
    type Event = ();

    fn declare(types: &mut Types) {
        PAID.declare(types);
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<u64, Reject> {
        match command {
            Command::Open { account, balance } => {
                if self.balances.contains_key(&account) {
                    return Err(Reject::Exists(account));
                }
                self.balances.insert(account, balance);
                Ok(balance)
            }
            Command::Transfer { from, to, amount } => {
                let available = self.balance(from)?;
                let left =
                    available.checked_sub(amount).ok_or(Reject::Insufficient { available })?;
                self.balances.insert(from, left);
                // An error here also undoes the withdrawal.
                let credited = self.balance(to)?.checked_add(amount).ok_or(Reject::Overflow)?;
                self.balances.insert(to, credited);
                PAID.publish(cx, &Transferred { from, to, amount });
                Ok(if from == to { credited } else { left })
            }
        }
    }

    fn query(&self, account: Option<u64>) -> Option<u64> {
        match account {
            Some(account) => self.balances.get(&account).copied(),
            // This visits every account, so ask for it in a report.
            None => self.balances.sum(|_, balance| *balance).try_into().ok(),
        }
    }
}

fn main() -> std::process::ExitCode {
    quorate::main(Payments::default)
}
