//! Finds the entry with which the trace of a value starts.

use std::io;
use std::ops::Range;

use serde_json::json;

use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::escape;
use quorate_base::types::Sequence;
use quorate_io::log_reader::Target;
use quorate_machine::service::{IdFields, MessageKind};
use quorate_machine::testing::Entry;
use quorate_machine::typed::Schema;

use super::Tracer;
use super::entry::{self, Command};
use super::event::Event;
use super::party::Party;
use super::replay::Replay;
use super::search::Wanted;
use super::stored::unread;
use super::story::Story;
use super::term::{ORDER_ID, Term};
use crate::failure::Failure;
use crate::log::render;

impl Tracer<'_> {
    /// Starts a new story. The inner error says what was searched in vain.
    pub(super) fn find_value(&mut self, what: &str) -> io::Result<Result<Sequence, Failure>> {
        let printer = self.story.printer;
        let sender = self.args.sender.as_deref();
        let mut reader = self.source.open()?;
        if let Some(since) = self.args.since {
            // The search reports any damage at which this stops.
            let _ = reader.go_to(Target::Time(since));
        }
        let from = reader.before().sequence.next();

        let readings = Term::readings(what, sender, printer.id_fields());
        let (mut wanted, is_complete) = Wanted::best_of(readings, printer);
        let mut found = self.search(&wanted, from.0)?;
        // Decoding every command takes dozens of times as long, so it is the last resort.
        if found.is_none()
            && !is_complete
            && !wanted.encodings.admits_all()
            && self.code == EXIT_DONE
        {
            wanted.encodings.admit_all();
            found = self.search(&wanted, from.0)?;
        }
        if let Some((command, reading)) = found {
            let mut term = wanted.terms.swap_remove(reading);
            term.encodings.include(&wanted.encodings);
            self.story = Story::new(printer, vec![term]);
            return Ok(Ok(self.assigner(&command, from).unwrap_or(command.header.sequence())));
        }
        // Another search would report the same damage again.
        if self.code != EXIT_DONE {
            return Ok(Err(self.absent(what, from, None, None)));
        }
        self.story = Story::new(printer, vec![Term::parse(what, sender)]);
        complain(&format_args!("{}; searching the service's output", self.no_command(what, from)));
        self.find_in_output(what, from)
    }

    /// The entry whose result has assigned the id that `command` uses.
    /// The trace's own replay will report any error.
    fn assigner(&mut self, command: &Command, from: Sequence) -> Option<Sequence> {
        let printer = self.story.printer;
        let terms = &self.story.terms;
        let mut values =
            command.parts.iter().map(|bytes| printer.value(MessageKind::Command, bytes));
        let field =
            values.find_map(|value| terms[0].assignable_field(&value, printer.id_fields()))?;
        // The schema usually saves this second replay.
        if field != ORDER_ID
            && printer.schema().is_some_and(|schema| !reply_may_have(schema, &field))
        {
            return None;
        }
        let term = Term::parse(&format!("{field}={}", terms[0].value), self.args.sender.as_deref());
        let story = Story::new(printer, vec![term]);
        let end = command.header.sequence();
        let is_in_messages = field == ORDER_ID;
        let nearest = self.open_replay(Some(end)).ok()?;
        let mut searched = nearest.next_entry();
        let mut found = self.assigner_in(nearest, from..end, &story, is_in_messages);
        // Any other field may be no id at all, so it is not worth a longer replay.
        let is_global =
            |kind: &IdFields| matches!(kind, IdFields::Global([own, ..]) if *own == field);
        let is_id = is_in_messages || printer.id_fields().unwrap_or_default().iter().any(is_global);
        if found.is_some() || !is_id {
            return found;
        }
        // A client may have chosen an id that its reply only repeats, so a longer replay needs a reason.
        let refers =
            |bytes: &Vec<u8>| !story.terms[0].is_in(&printer.value(MessageKind::Command, bytes));
        let is_wanted = self.args.since.is_some() || command.parts.iter().all(refers);
        if is_wanted
            && from < searched
            && let Some(earlier) = self.open_search(from)
        {
            let rest = from..searched;
            searched = searched.min(earlier.next_entry());
            found = self.assigner_in(earlier, rest, &story, is_in_messages);
        }
        let searched = searched.max(from);
        if found.is_none() && searched.0 > 1 {
            complain(&format_args!(
                "an entry before {searched} may have assigned this id; see --since and --archive"
            ));
        }
        found
    }

    fn assigner_in(
        &mut self,
        mut replay: Replay,
        entries: Range<Sequence>,
        story: &Story<'_>,
        is_in_messages: bool,
    ) -> Option<Sequence> {
        replay.approach(entries.start).ok()?;
        while replay.next_entry() < entries.end {
            let applied = replay.step().ok()??;
            let assigns = story.is_in_reply(&applied.entry, Party::Anyone)
                || (is_in_messages && story.is_in_output(&applied, Party::Anyone));
            if assigns && self.is_of_sender(&applied.entry).ok()? {
                return Some(applied.entry.sequence);
            }
        }
        None
    }

    /// The replay for a search of the replies. It may start after `from`.
    fn open_search(&self, from: Sequence) -> Option<Replay> {
        // Only `--since` leads to a superseded snapshot, because that replay may cover the whole log.
        let is_placed = self.args.since.is_some() || self.args.backup.is_some();
        let placed = is_placed.then(|| self.open_replay(Some(from)).ok()).flatten();
        placed.or_else(|| self.open_replay(None).ok())
    }

    fn find_in_output(
        &mut self,
        what: &str,
        from: Sequence,
    ) -> io::Result<Result<Sequence, Failure>> {
        let (stored_from, published) = self.find_in_stored(from)?;
        let replay = self.open_search(from);
        let replayed_from = replay.as_ref().map(|replay| replay.next_entry().max(from));
        if let Some(first) = replayed_from.filter(|first| *first > from) {
            complain(&format_args!(
                "replies before entry {first} are not searched; see --since and --backup"
            ));
        }
        // A reply may have assigned the id before any message had it.
        let replied =
            replay.map_or(Ok(None), |replay| self.find_in_replay(replay, from, published));
        let found = match replied {
            Err(error) if published.is_some() => {
                complain(&format_args!("warning: not all replies were searched: {error}"));
                published
            }
            replied => replied?.or(published),
        };
        Ok(found.ok_or_else(|| self.absent(what, from, stored_from, replayed_from)))
    }

    /// Returns the entry from which messages are stored, and the first that has published the value.
    fn find_in_stored(
        &mut self,
        from: Sequence,
    ) -> io::Result<(Option<Sequence>, Option<Sequence>)> {
        let mut stored = self.open_stored();
        let first = stored.first().map(|first| first.max(from));
        let last = self.reached.map_or(0, |(entry, _)| entry);
        let mut next = from;
        let mut found = None;
        while found.is_none()
            && let Some(likely) =
                stored.next_with(next, &|bytes| self.story.terms[0].may_be_in(bytes))
            && likely.stamp.sequence.0 <= last
        {
            let sequence = likely.stamp.sequence;
            next = sequence.next();
            if likely
                .messages
                .iter()
                .any(|it| self.story.is_published_in(it.stream, &it.bytes, Party::Anyone))
                && entry::stamp(self.reader, sequence) == Some(likely.stamp)
            {
                let command = entry::by_sequence(self.reader, sequence.0).ok().flatten();
                let session = command.map(|command| command.prefix.session.get());
                found = self.admits(sequence, session, None)?.then_some(sequence);
            }
        }
        self.print(unread(&mut stored))?;
        Ok((first, found))
    }

    fn find_in_replay(
        &mut self,
        mut replay: Replay,
        from: Sequence,
        end: Option<Sequence>,
    ) -> io::Result<Option<Sequence>> {
        replay.approach(from)?;
        while end.is_none_or(|end| replay.next_entry() < end)
            && let Some(applied) = replay.step()?
            && self.args.until.is_none_or(|until| applied.entry.time < until)
        {
            if self.story.is_in_output(&applied, Party::Anyone)
                && self.is_of_sender(&applied.entry)?
            {
                return Ok(Some(applied.entry.sequence));
            }
        }
        Ok(None)
    }

    fn is_of_sender(&mut self, entry: &Entry) -> io::Result<bool> {
        let identity = entry.identity.map(|name| name.to_string());
        self.admits(entry.sequence, entry.session.map(|session| session.0), identity)
    }

    /// Whether `--sender` admits an entry. Lists the entry if its sender is unknown.
    fn admits(
        &mut self,
        entry: Sequence,
        session: Option<u64>,
        identity: Option<String>,
    ) -> io::Result<bool> {
        let Some(session) = session.filter(|_| self.args.sender.is_some()) else {
            return Ok(true);
        };
        let client =
            identity.map(|name| (name, true)).or_else(|| self.senders.of(self.reader, session));
        if client.is_none() && !self.skipped.contains(&entry.0) {
            self.print([Event::skipped(&[entry.0], 1)])?;
        }
        Ok(self.story.terms[0].admits(Party::of_client(session, client.as_ref())))
    }

    fn no_command(&self, what: &str, from: Sequence) -> String {
        let sender = self.args.sender.as_ref().map(|name| format!(" of {}", escape::quoted(name)));
        let sender = sender.unwrap_or_default();
        format!("no command{sender} from entry {from} on has {}", escape::quoted(what))
    }

    fn absent(
        &self,
        what: &str,
        from: Sequence,
        stored_from: Option<Sequence>,
        replayed_from: Option<Sequence>,
    ) -> Failure {
        let printer = self.story.printer;
        let end = self.reached.map(|(last, time)| {
            format!("; the search ended with entry {last} at {}", render::time_text(time))
        });
        let text = self.no_command(what, from) + &end.unwrap_or_default();
        let failure = Failure::new(self.code.max(EXIT_FINDINGS), text);
        let earlier = if from.0 > 1 { "earlier entries (see --since and --archive), " } else { "" };
        let stored =
            stored_from.map(|first| format!("nor has a stored message from entry {first} on; "));
        let stored = stored.unwrap_or_default();
        match replayed_from {
            Some(first) => failure.hint(format_args!(
                "{stored}nor has a reply or message from entry {first} on; {earlier}quarantine/ and .set-aside-N/ were not searched"
            )),
            None if printer.decodes() || printer.built_in().is_some() => failure.hint(
                format_args!("{stored}replies, messages that are not stored, {earlier}quarantine/ and .set-aside-N/ were not searched"),
            ),
            None => failure.hint(
                "this log has no schema, so only commands of plain text were searched; use the service's own program, or keep FILE.schema beside a slice",
            ),
        }
    }
}

/// Whether the reply's type, or any type that it uses, names `field`.
fn reply_may_have(schema: &Schema, field: &str) -> bool {
    let names = |text: &str, name: &str| text.contains(&json!(name).to_string());
    let mut text = json!(schema.reply).to_string();
    let mut unused: Vec<_> = schema.types.iter().collect();
    while let Some(place) = unused.iter().position(|(name, _)| names(&text, name)) {
        text += &json!(unused.swap_remove(place).1).to_string();
    }
    names(&text, field)
}
