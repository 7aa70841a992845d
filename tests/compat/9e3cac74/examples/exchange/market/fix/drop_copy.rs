//! Drop-copy sessions, which get the reports on other accounts' orders and cannot trade.

use quorate::fix::{BusinessReject, Message, Outgoing, Version, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

use super::super::{Context, Error, Exchange};
use super::Fix;
use super::reports::{EXECUTION_REPORT, Execution};

const READERS_PER_TRADER_MAX: usize = 4;
/// Values of `PartyIDSource` and `PartyRole`.
const PROPRIETARY: char = 'D';
const EXECUTING_FIRM: u32 = 1;

state! {
    pub(super) struct DropCopies {
        /// The accounts of a trader and of its reader.
        grants: OrderedMap<(u32, u32), ()>,
        /// Every account that has ever had a grant, so that a revocation does not let it trade.
        readers: OrderedMap<u32, ()>,
    }
}

impl DropCopies {
    pub(super) fn is_reader(&self, account: u32) -> bool {
        self.readers.contains_key(&account)
    }

    fn readers_of(&self, trader: u32, first: u32) -> impl Iterator<Item = u32> {
        self.grants.range((trader, first)..=(trader, u32::MAX)).map(|(&(_, reader), ())| reader)
    }

    fn next_reader(&self, trader: u32, first: u32) -> Option<u32> {
        self.readers_of(trader, first).next()
    }
}

impl Exchange {
    /// Opens both accounts for FIX, so that no later login can make the grant useless.
    pub(crate) fn grant_drop_copy(
        &mut self,
        cx: &mut Context<'_>,
        reader: IdentityName,
        trader: IdentityName,
    ) -> Result<(), Error> {
        let (reader, trader) = (self.fix_account(cx, reader)?, self.fix_account(cx, trader)?);
        let has_traded = self.tokens_used(reader) > 0;
        let copies = &mut self.fix.drop_copies;
        copies.readers.insert(reader, ());
        copies.grants.insert((trader, reader), ());
        // An error rolls back the whole command.
        if has_traded || copies.is_reader(trader) || copies.next_reader(reader, 0).is_some() {
            return Err(Error::OtherRole);
        }
        if copies.readers_of(trader, 0).count() > READERS_PER_TRADER_MAX {
            return Err(Error::TooManyDropCopies);
        }
        Ok(())
    }

    pub(crate) fn revoke_drop_copy(
        &mut self,
        reader: IdentityName,
        trader: IdentityName,
    ) -> Result<(), Error> {
        let grant = self.account(trader).zip(self.account(reader));
        let removed = grant.and_then(|grant| self.fix.drop_copies.grants.remove(&grant));
        removed.ok_or(Error::NoSuchDropCopy)
    }

    /// The account whose orders a status request is about. A reader names it as the copies do.
    pub(super) fn subject(&self, asker: u32, request: Message<'_>) -> Result<u32, BusinessReject> {
        let copies = &self.fix.drop_copies;
        if !copies.is_reader(asker) {
            return Ok(asker);
        }
        let parties = request.group(tag::NO_PARTY_IDS).filter_map(|it| it.get(tag::PARTY_ID));
        let names = parties.chain(request.get(tag::CLIENT_ID));
        let mut accounts = names.filter_map(|name| self.account(IdentityName::parse(name).ok()?));
        accounts.find(|&trader| copies.grants.contains_key(&(trader, asker))).ok_or_else(|| {
            let text = "PartyID or ClientID must name a trader whose reports this session gets";
            self.fix.not_authorized(self.fix.owner(asker), text)
        })
    }
}

impl Fix {
    pub(super) fn send_copies(&mut self, cx: &mut Context<'_>, trader: u32, execution: &Execution) {
        let mut first = 0;
        while let Some(reader) = self.drop_copies.next_reader(trader, first) {
            let to = self.owner(reader);
            let copy = self.report_for(cx, to, trader, execution);
            self.send(cx, to, &copy);
            first = reader + 1;
        }
    }

    /// Writes a report in the receiver's version of FIX, as a copy unless the order is its own.
    pub(super) fn report_for(
        &self,
        cx: &Context<'_>,
        to: IdentityName,
        trader: u32,
        execution: &Execution,
    ) -> Outgoing {
        let (version, owner) = (self.sessions.version(to), self.owner(trader));
        let mut report = Outgoing::new(EXECUTION_REPORT);
        execution.write(cx, version, &mut report);
        if to != owner && version == Version::Fix42 {
            report.field(tag::CLIENT_ID, owner.as_str());
        } else if to != owner {
            report
                .field(tag::COPY_MSG_INDICATOR, 'Y')
                .field(tag::NO_PARTY_IDS, 1)
                .field(tag::PARTY_ID, owner.as_str())
                .field(tag::PARTY_ID_SOURCE, PROPRIETARY)
                .field(tag::PARTY_ROLE, EXECUTING_FIRM);
        }
        report
    }

    pub(super) fn not_authorized(&self, to: IdentityName, text: &'static str) -> BusinessReject {
        // FIX 4.2 has only the reason "other" for this.
        BusinessReject::new(if self.sessions.version(to) == Version::Fix42 { 0 } else { 6 }, text)
    }
}
