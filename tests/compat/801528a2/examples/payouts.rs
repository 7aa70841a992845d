//! A service that pays money out through a bank. `docs/how-to/call-another-system.md` explains it.
//!
//! The bank listens at the TCP address in `BANK`. It reads the line `KEY ACCOUNT ID CENTS`, and
//! answers `paid` or `declined`. For a key that it has seen, it only repeats its answer.

use std::error::Error;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use quorate::Program;
use quorate::events::{Call, Calls};
use quorate::typed::prelude::*;

const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Payment {
    id: u64,
    account: u32,
    cents: u64,
}

#[derive(Serialize, Deserialize, Clone)]
enum Status {
    Pending,
    Paid,
    Declined,
    /// The bank has not answered, so it may or may not have paid.
    Unknown(String),
}

#[derive(Serialize, Deserialize)]
enum Command {
    Pay(Payment),
    Settle { id: u64, status: Status },
}

#[derive(Serialize, Deserialize)]
enum Refusal {
    DuplicateId,
    NotFromTheBank,
}

state! {
    struct Payouts {
        payments: Map<u64, Status>,
    }
}

impl Machine for Payouts {
    const NAME: &'static str = "payouts";
    type Command = Command;
    type Reply = ();
    type Error = Refusal;
    type Query = u64;
    type Answer = Option<Status>;
    type Event = Payment;

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), Refusal> {
        match command {
            Command::Pay(payment) if self.payments.get(&payment.id).is_some() => {
                return Err(Refusal::DuplicateId);
            }
            Command::Pay(payment) => {
                self.payments.insert(payment.id, Status::Pending);
                cx.emit(&payment);
            }
            // The outcome of a call has no session, and every client has one.
            Command::Settle { .. } if cx.session.0 != 0 => return Err(Refusal::NotFromTheBank),
            Command::Settle { id, status } => self.payments.insert(id, status),
        }
        Ok(())
    }

    fn query(&self, id: u64) -> Option<Status> {
        self.payments.get(&id).cloned()
    }
}

fn pay(call: &Call, payment: &Payment) -> Result<Command, Box<dyn Error>> {
    let Payment { id, account, cents } = *payment;
    let mut bank = TcpStream::connect_timeout(&std::env::var("BANK")?.parse()?, TIMEOUT)?;
    bank.set_read_timeout(Some(TIMEOUT))?;
    bank.write_all(format!("{} {account} {id} {cents}\n", call.key).as_bytes())?;
    let mut answer = String::new();
    BufReader::new(bank.take(100)).read_line(&mut answer)?;
    match answer.trim() {
        "paid" => Ok(Command::Settle { id, status: Status::Paid }),
        "declined" => Ok(Command::Settle { id, status: Status::Declined }),
        other => Err(format!("the bank answered {other:?}").into()),
    }
}

fn give_up(payment: &Payment, error: &str) -> Command {
    Command::Settle { id: payment.id, status: Status::Unknown(error.to_owned()) }
}

fn main() -> std::process::ExitCode {
    let calls = Calls::new(|payment: &Payment| payment.account, pay, give_up)
        .concurrency(8)
        .attempts(4)
        .finish_within(2 * TIMEOUT + Duration::from_millis(500));
    Program::new(Payouts::default).calls(calls).main()
}
