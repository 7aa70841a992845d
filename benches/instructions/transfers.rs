//! The same transfer logic on the raw `Service` trait and on the typed layer.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::io::{self, Read, Write};

use quorate::service::{read_words, write_words};
use quorate::typed::prelude::*;
use quorate::types::ClientSequence;
use quorate::{Context, Fingerprint, Rejection, Reply, Sequence, Service};
use zerocopy::{FromBytes, IntoBytes};

use crate::counted;

const ACCOUNTS: u64 = 1_000;
const BALANCE: u64 = 1_000_000;

/// From, to and amount.
type Transfer = [u64; 3];

#[derive(Default)]
struct ByHand {
    balances: BTreeMap<u64, u64>,
    undo: Vec<(u64, u64)>,
    hash: u64,
    kept_hash: u64,
}

fn entry_hash(account: u64, balance: u64) -> u64 {
    Fingerprint::new(1).word(account).word(balance).finish()
}

impl ByHand {
    fn change(&mut self, account: u64, new: impl FnOnce(u64) -> Option<u64>) -> Option<u64> {
        let balance = self.balances.get_mut(&account)?;
        let old = std::mem::replace(balance, new(*balance)?);
        self.undo.push((account, old));
        self.hash = self.hash.wrapping_sub(entry_hash(account, old));
        self.hash = self.hash.wrapping_add(entry_hash(account, *balance));
        Some(*balance)
    }

    fn fill(&mut self, entries: impl Iterator<Item = (u64, u64)>) {
        self.balances = entries.collect();
        let hashes = self.balances.iter().map(|(account, balance)| entry_hash(*account, *balance));
        self.hash = hashes.fold(0, u64::wrapping_add);
    }
}

impl Service for ByHand {
    fn name(&self) -> &'static str {
        "transfers"
    }
    fn begin(&mut self) {
        self.kept_hash = self.hash;
    }
    fn keep(&mut self) {
        self.undo.clear();
    }
    fn roll_back(&mut self) {
        self.balances.extend(self.undo.drain(..).rev());
        self.hash = self.kept_hash;
    }
    fn apply(
        &mut self,
        _: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let [from, to, amount] = Transfer::read_from_bytes(command).map_err(|_| Rejection(2))?;
        let left = self.change(from, |balance| balance.checked_sub(amount)).ok_or(Rejection(1))?;
        self.change(to, |balance| balance.checked_add(amount)).ok_or(Rejection(1))?;
        reply.write(left.as_bytes())
    }
    fn query(&self, _: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        reply.write(self.balances.len().as_bytes())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.balances.len() as u64])?;
        self.balances.iter().try_for_each(|(key, value)| write_words(writer, &[*key, *value]))
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [count] = read_words(reader)?;
        let entries: io::Result<Vec<[u64; 2]>> = (0..count).map(|_| read_words(reader)).collect();
        self.fill(entries?.into_iter().map(Into::into));
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.hash
    }
}

state! {
    struct Typed {
        balances: OrderedMap<u64, u64>,
    }
}

impl Typed {
    fn with_accounts(accounts: u64) -> Self {
        let mut typed = Self::default();
        (0..accounts).for_each(|account| typed.balances.insert(account, BALANCE));
        typed.keep();
        typed
    }

    fn change(&mut self, account: u64, new: impl FnOnce(u64) -> Option<u64>) -> Option<u64> {
        self.balances.update(&account, |balance| {
            *balance = new(*balance)?;
            Some(*balance)
        })?
    }
}

impl Machine for Typed {
    const NAME: &'static str = "transfers";
    type Command = Raw<Transfer>;
    type Reply = Raw<u64>;
    type Error = Raw<u8>;
    type Query = ();
    type Answer = Raw<usize>;
    type Event = ();

    fn apply(
        &mut self,
        _: &mut Cx<'_, Self>,
        Raw([from, to, amount]): Raw<Transfer>,
    ) -> Result<Raw<u64>, Raw<u8>> {
        let left = self.change(from, |balance| balance.checked_sub(amount)).ok_or(Raw(1))?;
        self.change(to, |balance| balance.checked_add(amount)).ok_or(Raw(1))?;
        Ok(Raw(left))
    }
    fn query(&self, (): ()) -> Raw<usize> {
        Raw(self.balances.len())
    }
}

fn transfers(mut service: impl Service, times: u64) {
    let context = Context::alone(Sequence(1), Timestamp(0), SessionId(1), ClientSequence(1));
    let mut buffer = [0; 64];
    counted(|| {
        for n in 0..times {
            let command: Transfer = [n % ACCOUNTS, n * 7 % ACCOUNTS, 1];
            let mut reply = Reply::new(&mut buffer);
            service.begin();
            service.apply(&context, black_box(command.as_bytes()), &mut reply).expect("funded");
            service.keep();
            black_box(reply.written());
        }
    });
}

pub(crate) fn raw_transfer(times: u64) {
    let mut service = ByHand::default();
    service.fill((0..ACCOUNTS).map(|account| (account, BALANCE)));
    transfers(service, times);
}

pub(crate) fn typed_transfer(times: u64) {
    transfers(Typed::with_accounts(ACCOUNTS), times);
}

pub(crate) fn state_hash(accounts: u64, times: u64) {
    let service = Typed::with_accounts(accounts);
    counted(|| {
        for _ in 0..times {
            black_box(black_box(&service).state_hash());
        }
    });
}
