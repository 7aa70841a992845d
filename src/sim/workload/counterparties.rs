//! The part of the ledger that stands in for a FIX gateway. It has sessions that an operator can
//! suspend, but no FIX messages.

use std::io::{self, Read, Write};

use quorate_base::frame::output::IdentityName;
use quorate_machine::service::Context;
use quorate_machine::service::fix_acceptor::{Action, Ending, FixAcceptor, Operation, Row, Who};
use quorate_machine::service::hash::Fingerprint;
use quorate_machine::service::image::{read_words, write_words};

pub(crate) const PARTIES: usize = 3;

#[derive(Clone, Copy, Debug, Default)]
struct Session {
    revision: u64,
    last_ticket: u64,
    is_suspended: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counterparties {
    sessions: [Session; PARTIES],
    /// A digest of every call that the engine has made, so that the state hash compares them.
    pub(super) calls: u64,
}

pub(crate) fn party(index: usize) -> IdentityName {
    IdentityName::parse(&[b'p', b'0' + index as u8]).expect("a letter and a digit")
}

impl Counterparties {
    fn note(&mut self, word: u64) {
        self.calls = Fingerprint::new(self.calls).word(word).finish();
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> {
        self.sessions.iter().enumerate().map(|(index, session)| Row {
            suspension: session.is_suspended.then(<(_, Who)>::default),
            revision: session.revision,
            last: (session.last_ticket, Ending::Done),
            ..Row::new(party(index))
        })
    }

    pub(super) fn write(&self, writer: &mut dyn Write) -> io::Result<()> {
        for it in &self.sessions {
            write_words(writer, &[it.revision, it.last_ticket, it.is_suspended.into()])?;
        }
        write_words(writer, &[self.calls])
    }

    pub(super) fn read(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        for session in &mut self.sessions {
            let [revision, last_ticket, is_suspended] = read_words(reader)?;
            *session = Session { revision, last_ticket, is_suspended: is_suspended == 1 };
        }
        [self.calls] = read_words(reader)?;
        Ok(())
    }
}

impl FixAcceptor for Counterparties {
    fn operate(&mut self, context: &Context<'_>, operation: &Operation) {
        self.note(context.sequence.0);
        let Some(index) = (0..PARTIES).find(|it| party(*it) == operation.party) else { return };
        let session = &mut self.sessions[index];
        if operation.ticket.revision == session.revision {
            session.revision += 1;
            session.last_ticket = operation.ticket.id;
            session.is_suspended = operation.action != Action::Resume;
        }
    }
    fn start_term(&mut self, context: &Context<'_>) {
        self.note(context.sequence.0);
    }
    fn note_lost_entries(&mut self) {
        self.note(0);
    }
    fn accepts_fix(&self, _version: u32) -> bool {
        true
    }
    fn list_sessions(&mut self, add: &mut dyn FnMut(Row)) {
        self.rows().for_each(add);
    }
}
