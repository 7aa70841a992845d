//! Finds the entry with which the trace of a value starts.

use std::io;

use serde_json::json;

use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::escape;
use quorate_base::types::Sequence;
use quorate_io::log_reader::Target;
use quorate_machine::service::MessageKind;
use quorate_machine::testing::Entry;
use quorate_machine::typed::Schema;
use quorate_runtime::terminal::complain;

use super::Tracer;
use super::entry::{Command, client};
use super::event::Event;
use super::party::Party;
use super::search::Wanted;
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
            return Ok(Err(self.absent(what, from, None)));
        }
        self.story = Story::new(printer, vec![Term::parse(what, sender)]);
        complain(&format_args!("{}; searching the service's output", self.no_command(what, from)));
        self.find_in_output(what, from)
    }

    /// The entry since the last snapshot whose result has assigned the id that `command` uses.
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
        let mut replay = self.open_replay(Some(end)).ok()?;
        replay.approach(from).ok()?;
        while replay.next_entry() < end {
            let applied = replay.step().ok()??;
            let assigns = story.is_in_reply(&applied.entry, Party::Anyone)
                || (field == ORDER_ID && story.is_in_output(&applied, Party::Anyone));
            if assigns && self.is_of_sender(&applied.entry).ok()? {
                return Some(applied.entry.sequence);
            }
        }
        None
    }

    fn find_in_output(
        &mut self,
        what: &str,
        from: Sequence,
    ) -> io::Result<Result<Sequence, Failure>> {
        let Ok(mut replay) = self.open_replay(Some(from)).or_else(|_| self.open_replay(None))
        else {
            return Ok(Err(self.absent(what, from, None)));
        };
        replay.approach(from)?;
        let first = replay.next_entry();
        while let Some(applied) = replay.step()?
            && self.args.until.is_none_or(|until| applied.entry.time < until)
        {
            if self.story.is_in_output(&applied, Party::Anyone)
                && self.is_of_sender(&applied.entry)?
            {
                return Ok(Ok(applied.entry.sequence));
            }
        }
        Ok(Err(self.absent(what, from, Some(first))))
    }

    /// Whether `--sender` admits a replayed entry. Lists the entry if its sender is unknown.
    fn is_of_sender(&mut self, entry: &Entry) -> io::Result<bool> {
        let Some(session) = entry.session.filter(|_| self.args.sender.is_some()) else {
            return Ok(true);
        };
        let identity = entry.identity.map(|name| name.to_string());
        let sender = identity.or_else(|| Some(client(self.reader, session.0)?.0));
        if sender.is_none() && !self.skipped.contains(&entry.sequence.0) {
            self.print([Event::skipped(&[entry.sequence.0], 1)])?;
        }
        Ok(self.story.terms[0].admits(Party::Session(session.0, sender.as_deref())))
    }

    fn no_command(&self, what: &str, from: Sequence) -> String {
        let sender = self.args.sender.as_ref().map(|name| format!(" of {}", escape::quoted(name)));
        let sender = sender.unwrap_or_default();
        format!("no command{sender} from entry {from} on has {}", escape::quoted(what))
    }

    fn absent(&self, what: &str, from: Sequence, replayed_from: Option<Sequence>) -> Failure {
        let printer = self.story.printer;
        let end = self.reached.map(|(last, time)| {
            format!("; the search ended with entry {last} at {}", render::time_text(time))
        });
        let text = self.no_command(what, from) + &end.unwrap_or_default();
        let failure = Failure::new(self.code.max(EXIT_FINDINGS), text);
        let earlier = if from.0 > 1 { "earlier entries (see --since and --archive), " } else { "" };
        match replayed_from {
            Some(first) => failure.hint(format_args!(
                "nor has a reply or message from entry {first} on; {earlier}quarantine/ and .set-aside-N/ were not searched"
            )),
            None if printer.decodes() || printer.built_in().is_some() => failure.hint(
                format_args!("replies, messages, {earlier}quarantine/ and .set-aside-N/ were not searched"),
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
