//! The part of a trace that needs no replay: logged commands, and the messages that the node has stored.

use std::io;

use serde_json::json;

use quorate_base::frame::lineage::Stamp;
use quorate_base::types::Sequence;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::output::by_entry::{StoredMessage, StoredMessages};

use super::Tracer;
use super::entry::{self, Command};
use super::event::Event;
use super::party::Party;
use super::search::Wanted;
use super::story::Story;
use super::term::Term;

pub(super) type Stored = StoredMessages<BesideDisk>;

impl Tracer<'_> {
    pub(super) fn open_stored(&self) -> Stored {
        StoredMessages::open(BesideDisk::new(self.source.path()), self.reader.group())
    }

    /// Says why an entry has no result, and shows its stored messages instead.
    pub(super) fn show_stored(&mut self, sequence: Sequence, why: &str) -> io::Result<()> {
        let stored = &mut self.open_stored();
        let stamp = entry::stamp(self.reader, sequence);
        let events = stamp.map(|stamp| self.stored_of(stored, stamp)).unwrap_or_default();
        self.print([super::no_result(why)].into_iter().chain(events).chain(unread(stored)))
    }

    /// Describes up to `limit` related entries after `after`, as far as the next related command.
    pub(super) fn next_logged(
        &mut self,
        stored: &mut Stored,
        after: &mut u64,
        limit: u64,
    ) -> io::Result<Vec<Vec<Event>>> {
        let mut entries = Vec::new();
        let wanted = Wanted::any_of([&self.story.terms[..], &self.story.guesses[..]].concat());
        if wanted.terms.is_empty() {
            return Ok(entries);
        }
        let command = self.search(&wanted, *after + 1)?;
        let last = command.as_ref().map(|(command, _)| command.header.sequence().0 - 1);
        let last = last.or(self.reached.map(|(entry, _)| entry)).unwrap_or(0);
        let own = self.story.asides(&self.story.terms);
        let guesses = self.story.asides(&self.story.guesses);
        while (entries.len() as u64) < limit
            && let Some(next) = stored.next_from(Sequence(*after + 1))
            && next.stamp.sequence.0 <= last
        {
            let Stamp { sequence, time } = next.stamp;
            *after = sequence.0;
            let related = |story: &Story<'_>, sender: Party<'_>| -> Vec<_> {
                let all = next.messages.iter();
                all.filter(|it| story.is_published_in(it.stream, &it.bytes, sender)).collect()
            };
            let may_be_related = |story: &&Story<'_>| !related(story, Party::Anyone).is_empty();
            if !own.iter().chain(&guesses).any(|story| may_be_related(&story))
                || entry::stamp(self.reader, sequence) != Some(next.stamp)
            {
                continue;
            }
            let cause = entry::by_sequence(self.reader, sequence.0).ok().flatten();
            let session = cause.as_ref().map(|command| command.prefix.session.get());
            let client = session.and_then(|session| self.senders.of(self.reader, session));
            let sender = session.map_or(Party::Nobody, |id| Party::of_client(id, client.as_ref()));
            let mut guess = None;
            if related(&self.story, sender).is_empty() {
                let commands = cause.as_ref().map_or(&[][..], |command| &command.parts);
                let doubtful = own.iter().filter(|story| !story.is_reused_in(commands));
                guess = doubtful.chain(&guesses).find(may_be_related);
                if guess.is_none() {
                    continue;
                }
            }
            let messages = related(guess.unwrap_or(&self.story), Party::Anyone);
            let messages: Vec<_> = messages.into_iter().map(|it| self.published(it)).collect();
            let mut events =
                vec![heading(next.stamp, cause.as_ref(), guess.map(|it| &it.terms[0]))];
            events.extend(cause.iter().flat_map(|command| self.describe(command).0));
            events.extend(messages);
            events.extend(self.story.waits(sequence, time, session));
            entries.push(events);
        }
        if let Some((command, term)) = command {
            let guess = wanted.terms.get(term).filter(|_| term >= self.story.terms.len());
            *after = command.header.sequence().0;
            entries.push(self.later_command(stored, &command, guess));
        }
        self.print(unread(stored))?;
        Ok(entries)
    }

    fn later_command(
        &mut self,
        stored: &mut Stored,
        command: &Command,
        guess: Option<&Term>,
    ) -> Vec<Event> {
        let stamp = Stamp { sequence: command.header.sequence(), time: command.header.timestamp() };
        let (mut events, identity) = self.describe(command);
        if guess.is_none() {
            let sender = Party::of(command.prefix.session.get(), identity.as_deref(), None);
            self.story.follow_ids(&command.parts, sender);
        }
        events.insert(0, heading(stamp, Some(command), guess));
        events.extend(self.stored_of(stored, stamp));
        events.extend(command.doubt(self.reader));
        let session = Some(command.prefix.session.get());
        events.extend(self.story.waits(stamp.sequence, stamp.time, session));
        events
    }

    fn stored_of(&self, stored: &mut Stored, entry: Stamp) -> Vec<Event> {
        if !stored.exist() {
            return Vec::new();
        }
        let Some(messages) = stored.of(entry) else {
            let text = "the entry has published none, or this directory does not store them";
            return vec![Event::new("no messages", json!({ "text": text }))];
        };
        messages.iter().map(|message| self.published(message)).collect()
    }

    fn published(&self, StoredMessage { stream, number, bytes }: &StoredMessage) -> Event {
        self.story.published(*stream, *number, bytes)
    }
}

fn heading(entry: Stamp, command: Option<&Command>, guess: Option<&Term>) -> Event {
    let session = command.map(|command| command.prefix.session.get());
    let mut detail = json!({ "sequence": entry.sequence.0, "session": session });
    if let Some(guess) = guess {
        detail["guess"] = json!(guess.value);
    }
    Event { what: "later entry", time: Some(entry.time), detail }
}

pub(super) fn unread(stored: &mut Stored) -> impl Iterator<Item = Event> {
    stored.unread.drain(..).map(|text| Event::new("not read", json!({ "text": text })))
}
