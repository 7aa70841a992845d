//! Checks what clients are told about their commands and sessions against the committed log.
//!
//! # Invariants
//!
//! * `same_bytes`: every acknowledged command is in the log under its number, with the same bytes. A
//!   command is called a mismatch only if the log has other bytes, and none is called lost.
//! * `fenced`: a client that claims a session opens only after a holder record that names it. Only
//!   that client's commands follow the record, and a replaced client is never named again.
//! * `takeover`: a takeover reports the last command before its record, and the replies of the log's
//!   entries. Only a client that was replaced is told so. A name's numbers go on after an expiry,
//!   unless `expired_names` was `forget` then, or an operator has ended its row since.
//!   The row of each expired name has its last number, and there is no other closed row.
//! * `takeover`: a client whose open session another one holds is told that it was replaced, and not
//!   merely that the session is lost.
//! * `session_close`: a close that waits for its confirmation ends only once the log has closed the session.

use std::collections::{BTreeMap, BTreeSet};

use zerocopy::FromBytes;

use super::commands::may_release_replies;
use super::held_names::HeldNames;
use super::{Checked, Violation};
use crate::host::machine::SimCore;
use quorate_base::frame::Kind;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::holder::HolderRecord;
use quorate_base::frame::identities::SessionCredential;
use quorate_base::frame::names::{ExpiredNames, NameChange};
use quorate_base::frame::output::IdentityName;
use quorate_base::frame::payload::{SessionClose, SessionOpen};
use quorate_base::frame::run;
use quorate_base::types::{Position, Sequence, SessionId};
use quorate_client::{CommandRange, Outcome, Takeover};
use quorate_machine::service::hash::Fingerprint;
use quorate_machine::service::{CloseReason, Rejection};
use quorate_machine::session::possible_digests;

/// A command is compared at least while fewer than this many follow it.
const COMPARED: u64 = 1024;

/// Something that one instance of a client has done or learnt.
#[derive(Clone, Debug)]
pub(crate) struct Note {
    pub(crate) session: SessionId,
    /// The id in the client's hellos.
    pub(crate) client: u64,
    pub(crate) what: Noted,
}

#[derive(Clone, Debug)]
pub(crate) enum Noted {
    /// It accepts commands for the first time. `claimed`: it has a ticket or a name.
    Opened {
        claimed: bool,
        takeover: Option<Takeover>,
    },
    Sent {
        number: u64,
        hash: u64,
    },
    Answered {
        number: u64,
        hash: u64,
        outcome: Outcome,
        sequence: Sequence,
    },
    Replaced,
    /// It has lost its session, and was not told that it is replaced.
    SessionLost,
    /// Its close has ended, and it had asked for a confirmation.
    CloseConfirmed,
    Lost(CommandRange),
}

impl Noted {
    /// The name of the rare state that it shows, for the coverage.
    pub(crate) fn state(&self) -> Option<&'static str> {
        match self {
            Self::Opened { takeover: Some(_), .. } => Some("session-taken-over"),
            Self::Replaced => Some("client-replaced"),
            Self::Answered { outcome: Outcome::Rejected { code }, .. }
                if *code == Rejection::COMMAND_MISMATCH.0 =>
            {
                Some("command-mismatch")
            }
            Self::Answered { outcome: Outcome::Rejected { code }, .. }
                if *code == Rejection::EXPIRED.0 =>
            {
                Some("command-expired")
            }
            _ => None,
        }
    }
}

/// A hash of a command. Its low half is the engine's digest, and its high half is independent of that.
pub(crate) fn command_hash(kind: Kind, command: &[u8]) -> u64 {
    let [_, digest] = possible_digests(kind, command);
    (Fingerprint::new(1).bytes(command).finish() << 32) | u64::from(digest)
}

#[derive(Default)]
struct Logged {
    /// The entry and the hash of each command, from number 1 on.
    commands: Vec<(Sequence, u64)>,
    /// How many of them are from earlier sessions of its name.
    inherited: u64,
    /// The last command whose own reply the leader has released.
    released: u64,
    /// Its nonce, until it closes.
    nonce: Option<u64>,
    is_closed: bool,
    credential: Option<(IdentityName, u64)>,
    holder: Option<u64>,
    /// The id of its name's row, if it has a name.
    row: Option<u64>,
    /// By client: the number of commands before its last holder record.
    taken_at: BTreeMap<u64, u64>,
}

#[derive(Default)]
pub(super) struct Sessions {
    /// End of the entries that were read.
    checked: Position,
    /// No node had some entries in memory when they were first seen applied, so nothing is checked.
    has_gap: bool,
    logged: BTreeMap<SessionId, Logged>,
    /// By nonce: the row and the commands of a name whose session has expired.
    expired: BTreeMap<u64, (u64, Vec<(Sequence, u64)>)>,
    expiry: ExpiredNames,
    /// An operator has changed names in this run.
    has_operator: bool,
    held_names: HeldNames,
    opened: BTreeSet<u64>,
    /// The client, number and hash of each command that was sent.
    sent: BTreeSet<(u64, u64, u64)>,
    /// Their hashes by number and digest, which is all that the record of an expiry has.
    hashes: BTreeMap<(u64, u32), u64>,
    /// Answers to commands of a run that its leader has applied only in part.
    early: Vec<Note>,
}

impl Sessions {
    /// Reads the entries below `applied` that this core is the first to apply.
    pub(super) fn follow(&mut self, core: &SimCore, applied: Position) -> Checked {
        if applied <= self.checked || self.has_gap {
            return Ok(());
        }
        let from = core::mem::replace(&mut self.checked, applied);
        self.has_gap = from < core.log().hot_base();
        if self.has_gap {
            return Ok(());
        }
        for (_, header, payload) in core.log().frames(from, applied) {
            if header.kind() == Some(Kind::GroupSetting)
                && let Some(record) = HolderRecord::read(payload)
            {
                self.add_holder(record)?;
            }
            if header.kind() == Some(Kind::GroupSetting)
                && let Some((change, _)) = NameChange::read(payload)
            {
                self.change_names(change);
            }
            if header.kind() == Some(Kind::GroupSetting) {
                self.held_names.follow(payload);
            }
            if header.kind() == Some(Kind::SessionOpen)
                && let Ok((open, rest)) = SessionOpen::ref_from_prefix(payload)
            {
                let session = SessionId(header.first_sequence().0);
                self.open(session, open.nonce.get());
                self.logged.entry(session).or_default().credential = SessionCredential::read(rest);
            }
            if header.kind() == Some(Kind::SessionClose)
                && let Ok((close, _)) = SessionClose::ref_from_prefix(payload)
            {
                self.logged.entry(SessionId(close.session.get())).or_default().is_closed = true;
                self.close(close);
            }
            if let Some(expiry) = Expiry::in_frame(&header, payload) {
                for (number, digest) in expiry.commands() {
                    let hash = self.hashes.get(&(number.0, digest)).copied().unwrap_or_default();
                    self.add_command(expiry.session, number.0, (header.sequence(), hash))?;
                }
            }
            for (index, (prefix, command)) in (0..).zip(run::commands(&header, payload)) {
                let session = SessionId(prefix.session.get());
                let used = self.logged.get(&session).map_or(0, |it| it.commands.len() as u64);
                if may_release_replies(&header, command) && prefix.client_sequence.get() <= used {
                    if prefix.received_through == prefix.client_sequence {
                        self.logged.entry(session).or_default().released = used;
                    }
                    continue;
                }
                let kind = header.kind().filter(|it| *it == Kind::CommandBatch);
                let hash = command_hash(kind.unwrap_or(Kind::Command), command);
                let entry = (Sequence(header.first_sequence().0 + index), hash);
                self.add_command(session, prefix.client_sequence.get(), entry)?;
            }
        }
        self.held_names.compare(core)?;
        if self.has_operator {
            self.compare_rows(core)?;
        }
        core::mem::take(&mut self.early).into_iter().try_for_each(|note| self.note(note))
    }

    fn change_names(&mut self, change: NameChange) {
        self.has_operator = true;
        match change {
            // A session that is open brings the row back when it expires.
            NameChange::End { row, .. } => self.expired.retain(|_, name| name.0 != row),
            NameChange::SetExpired(rule) => self.expiry = rule,
            // The operator keeps only closed rows, which the old credential cannot open again.
            NameChange::Keep { row, identity, credential, nonce } => {
                let old = self.expired.iter().find(|(_, name)| name.0 == row).map(|(old, _)| *old);
                if self.held_names.keep(identity, credential, nonce)
                    && let Some(name) = old.and_then(|old| self.expired.remove(&old))
                {
                    self.expired.insert(nonce, name);
                }
            }
        }
    }

    fn compare_rows(&self, core: &SimCore) -> Checked {
        let state = core.state();
        let rows = state.names_below(usize::MAX).filter(|(_, row)| !row.is_open);
        let found: BTreeMap<_, _> = rows.map(|(_, row)| (row.id, row.last.0)).collect();
        let closed =
            self.expired.iter().filter(|(nonce, _)| state.sessions().find_nonce(**nonce).is_none());
        let expected: BTreeMap<_, _> =
            closed.map(|(_, (row, commands))| (*row, commands.len() as u64)).collect();
        if found == expected {
            return Ok(());
        }
        Err(Violation::new(
            "takeover",
            format!("the rows have the numbers {found:?}, not {expected:?}"),
        ))
    }

    fn open(&mut self, session: SessionId, nonce: u64) {
        let logged = self.logged.entry(session).or_default();
        logged.nonce = Some(nonce);
        let (row, commands) = self.expired.get(&nonce).cloned().unzip();
        logged.row = row;
        logged.commands = commands.unwrap_or_default();
        logged.inherited = logged.commands.len() as u64;
    }

    fn close(&mut self, close: &SessionClose) {
        let logged = self.logged.entry(SessionId(close.session.get())).or_default();
        let Some(nonce) = logged.nonce.take() else { return };
        if close.reason == CloseReason::Asked as u8
            || (self.expiry == ExpiredNames::Forget && !self.held_names.is_held(logged.credential))
            || logged.commands.is_empty()
        {
            self.expired.remove(&nonce);
        } else if let Some(row) = logged.row {
            self.expired.insert(nonce, (row, logged.commands.clone()));
        }
    }

    fn add_holder(&mut self, record: HolderRecord) -> Checked {
        let session = record.session();
        let client = record.client();
        let logged = self.logged.entry(session).or_default();
        logged.row = logged.row.or(record.is_named().then_some(session.0));
        let before = logged.holder.replace(client);
        logged.taken_at.insert(client, logged.commands.len() as u64);
        if self.opened.contains(&client) && before != Some(client) {
            let text = format!("client {client:x} was replaced, and has session {session} again");
            return Err(Violation::new("fenced", text));
        }
        Ok(())
    }

    fn add_command(&mut self, session: SessionId, number: u64, entry: (Sequence, u64)) -> Checked {
        let logged = self.logged.entry(session).or_default();
        if number == logged.commands.len() as u64 + 1 {
            logged.commands.push(entry);
        }
        if logged.holder.is_some_and(|holder| !self.sent.contains(&(holder, number, entry.1))) {
            let text =
                format!("command {session}/{number} in entry {} is a replaced client's", entry.0);
            return Err(Violation::new("fenced", text));
        }
        Ok(())
    }

    pub(super) fn note(&mut self, note: Note) -> Checked {
        if self.has_gap {
            return Ok(());
        }
        let Note { session, client, .. } = note;
        let logged = self.logged.entry(session).or_default();
        let fail = |checker, text| {
            Err(Violation::new(checker, format!("client {client:x} of session {session} {text}")))
        };
        match &note.what {
            Noted::Opened { claimed, takeover } => {
                self.opened.insert(client);
                let taken_at = logged.taken_at.get(&client).copied();
                if *claimed && taken_at.is_none() {
                    return fail("fenced", "opened without a holder record".to_owned());
                }
                if takeover.as_ref().is_some_and(|it| !logged.agrees_with(it, taken_at)) {
                    return fail(
                        "takeover",
                        format!("took over at {taken_at:?}, with {takeover:?}"),
                    );
                }
            }
            Noted::Sent { number, hash } => {
                self.sent.insert((client, *number, *hash));
                self.hashes.insert((*number, *hash as u32), *hash);
            }
            // The checks are suspended once a recovery may have lost commands.
            Noted::Lost(range) => {
                return fail("same_bytes", format!("was told that {range} are lost"));
            }
            Noted::Replaced if logged.holder.is_none_or(|holder| holder == client) => {
                return fail("takeover", "was told that it is replaced, but is not".to_owned());
            }
            Noted::SessionLost if logged.is_taken_from(client) => {
                return fail("takeover", "is replaced, but was not told so".to_owned());
            }
            Noted::CloseConfirmed if !logged.is_closed => {
                return fail(
                    "session_close",
                    "has a confirmed close that is not logged".to_owned(),
                );
            }
            Noted::Replaced
            | Noted::SessionLost
            | Noted::CloseConfirmed
            | Noted::Answered { outcome: Outcome::Unknown, .. } => {}
            &Noted::Answered { number, hash, outcome, sequence } => {
                let rejected = |why: Rejection| outcome == Outcome::Rejected { code: why.0 };
                if rejected(Rejection::AFTER_MISMATCH) {
                    return Ok(());
                }
                let Some(&entry) = logged.commands.get(number as usize - 1) else {
                    self.early.push(note);
                    return Ok(());
                };
                let is_true = if rejected(Rejection::COMMAND_MISMATCH) {
                    entry.1 != hash
                } else if outcome == Outcome::Forgotten {
                    entry.1 == hash
                        || number <= logged.inherited
                        || number + COMPARED < logged.commands.len() as u64
                } else {
                    entry == (sequence, hash)
                };
                if !is_true {
                    let text = format!(
                        "was told \"{outcome}\" of command {number}, which is entry {}",
                        entry.0
                    );
                    let checker =
                        if rejected(Rejection::EXPIRED) { "expired" } else { "same_bytes" };
                    return fail(checker, text);
                }
            }
        }
        Ok(())
    }

    /// Checks at the end of a run that every answered command has reached the log.
    pub(super) fn finish(&self) -> Checked {
        let Some(note) = self.early.first().filter(|_| !self.has_gap) else { return Ok(()) };
        Err(Violation::new("same_bytes", format!("the log lacks the command of {note:?}")))
    }
}

impl Logged {
    fn is_taken_from(&self, client: u64) -> bool {
        !self.is_closed && self.holder.is_some_and(|it| it != client)
    }

    fn agrees_with(&self, takeover: &Takeover, taken_at: Option<u64>) -> bool {
        let (last, count) = (takeover.last_applied.0, takeover.replies.len() as u64);
        let first = (last + 1).saturating_sub(count);
        taken_at == Some(last)
            && (u64::from(last > self.inherited.max(self.released))..=last).contains(&count)
            && (first..).zip(&takeover.replies).all(|(number, reply)| {
                (reply.number.0, reply.sequence) == (number, self.commands[number as usize - 1].0)
            })
    }
}
