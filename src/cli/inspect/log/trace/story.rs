//! Decides which entries and messages belong to a trace, and describes them.

use serde_json::{Value, json};

use quorate_admin::telemetry::slow_files::SlowRecord;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Nanos, Sequence, Timestamp};
use quorate_machine::service::{IdentityName, MessageKind, Published, Rejection};
use quorate_machine::testing::{Action, Entry, Rejected};
use quorate_replica::waits::{Cause, SLOW_BATCH_NS};

use super::event::Event;
use super::party::{Party, Scope};
use super::replay::{Applied, Started};
use super::term::{Term, value_of};
use crate::log::printer::Printer;
use crate::slow;
use quorate_base::frame::panic_text::PanicText;

/// After a wait this long, clients may have held back their commands or looked for another node.
const OUTAGE_NS: u64 = 20 * Nanos::MILLISECOND;

pub(super) struct Story<'a> {
    pub(super) printer: &'a Printer,
    /// What the user has asked for, and the ids of the orders found.
    pub(super) terms: Vec<Term>,
    /// A value of the reply that may be an id, and an anonymous sender's ids in other sessions.
    pub(super) guesses: Vec<Term>,
    pub(super) started: Vec<Started>,
    /// The timers and calls of other senders' orders that have the same id.
    pub(super) foreign: Vec<Started>,
    pub(super) slow: Vec<SlowRecord>,
    /// Only the first reply assigns the order's id.
    has_reply: bool,
    /// The sender of the first command.
    owner: Option<Scope>,
}

impl<'a> Story<'a> {
    pub(super) fn new(printer: &'a Printer, terms: Vec<Term>) -> Self {
        Self {
            printer,
            terms,
            guesses: Vec::new(),
            started: Vec::new(),
            foreign: Vec::new(),
            slow: Vec::new(),
            has_reply: false,
            owner: None,
        }
    }

    /// Whether the entry's reply has a term.
    pub(super) fn is_in_reply(&self, entry: &Entry, sender: Party<'_>) -> bool {
        replies(entry).iter().any(|reply| self.is_in(MessageKind::Reply, reply, sender))
    }

    /// Whether anything but a client's command has a term. Output without an owner counts as that of `sender`.
    pub(super) fn is_in_output(
        &self,
        Applied { entry, call_result, .. }: &Applied,
        sender: Party<'_>,
    ) -> bool {
        self.is_in_reply(entry, sender)
            || entry.messages.iter().any(|it| self.is_published_in(it.stream, &it.bytes, sender))
            || entry.emitted.iter().any(|event| self.is_in(MessageKind::Event, event, sender))
            || call_result
                .iter()
                .any(|(command, _)| self.is_in(MessageKind::Command, command, sender))
    }

    /// A FIX message uses up its sequence number even if it is refused, so the engine sees a success.
    /// The refusal is the first message to the sender.
    fn fix_rejection(&self, entry: &Entry) -> Option<Event> {
        let sender = entry.identity.filter(|_| replies(entry).len() == 1)?;
        let answer = entry.messages.iter().find(|it| it.stream.owner() == Some(sender))?;
        let answer = self.printer.published(answer.stream, &answer.bytes);
        let name = match &*value_of(&answer, "35")? {
            "3" => "Reject",
            "9" => "OrderCancelReject",
            "j" => "BusinessMessageReject",
            "8" if value_of(&answer, "150")? == "8" => "ExecutionReport",
            _ => return None,
        };
        let detail = json!({
            "code": null,
            "fix": name,
            "tag": value_of(&answer, "371"),
            "value": value_of(&answer, "58"),
        });
        Some(Event::new("rejected", detail))
    }

    /// From now on, also looks for the ids in these commands. That follows an order through its replacements.
    pub(super) fn follow_ids(&mut self, commands: &[Vec<u8>], sender: Party<'_>) {
        for bytes in commands {
            let command = self.printer.value(MessageKind::Command, bytes);
            self.follow(&command, sender);
        }
    }

    /// Returns whether the message has an id.
    fn follow(&mut self, message: &Value, sender: Party<'_>) -> bool {
        let scope = match (sender, self.terms.first().map(|asked| &asked.scope)) {
            // With `--sender`, the user states that this client name is one sender.
            (Party::Session(..), Some(named @ Scope::Named(_)))
                if named.admits(sender) || named.doubts(sender) =>
            {
                named.clone()
            }
            (Party::Anyone | Party::Nobody, _) => self.owner.clone().unwrap_or(Scope::All),
            _ => Scope::of(sender),
        };
        let declared = self.printer.id_fields();
        // A counterparty's command refers to this order, but its own ids lead to another.
        let owner = self.owner.get_or_insert_with(|| scope.clone());
        if declared.is_some()
            && let Scope::Identity(own) = &*owner
            && let Scope::Identity(other) = &scope
            && own != other
        {
            return false;
        }
        let mut ids = Term::ids_in(message, &scope, declared);
        // The result of a call does not say whose ids it has.
        if matches!(sender, Party::Anyone | Party::Nobody) {
            ids.retain(|id| id.scope == Scope::All);
        }
        for id in &ids {
            if declared.is_none() && matches!(id.scope, Scope::Session(_)) {
                let mut guess = id.clone();
                guess.scope = Scope::Anonymous;
                self.guesses.push(guess);
            }
        }
        self.terms.extend_from_slice(&ids);
        !ids.is_empty()
    }

    pub(super) fn commands(&self, commands: &[Vec<u8>], sender: Option<&str>) -> Vec<Event> {
        let values = commands.iter().map(|bytes| self.printer.value(MessageKind::Command, bytes));
        values
            .map(|value| Event::new("command", json!({ "sender": sender, "value": value })))
            .collect()
    }

    fn mentions(&self, bytes: &[u8], party: Party<'_>, decode: impl Fn() -> Value) -> bool {
        self.terms.iter().any(|it| it.admits(party) && it.may_be_in(bytes) && it.is_in(&decode()))
    }

    fn is_in(&self, kind: MessageKind, bytes: &[u8], party: Party<'_>) -> bool {
        self.mentions(bytes, party, || self.printer.value(kind, bytes))
    }

    pub(super) fn published(&self, stream: StreamName, number: u64, bytes: &[u8]) -> Event {
        let value = self.printer.published(stream, bytes);
        Event::new(
            "published",
            json!({ "stream": stream.as_str(), "number": number, "value": value }),
        )
    }

    /// A public message counts as that of `sender`.
    pub(super) fn is_published_in(
        &self,
        stream: StreamName,
        bytes: &[u8],
        sender: Party<'_>,
    ) -> bool {
        let owner = stream.owner();
        let party = owner.as_ref().map_or(sender, |name| Party::Identity(name.as_str()));
        self.mentions(bytes, party, || self.printer.published(stream, bytes))
    }

    /// A separate story for each term, for the entries that this one must not follow.
    pub(super) fn asides(&self, terms: &[Term]) -> Vec<Self> {
        terms.iter().map(|term| Self::new(self.printer, vec![term.clone()])).collect()
    }

    /// Whether one of these commands gives its sender's own order the value of a term.
    pub(super) fn is_reused_in(&self, commands: &[Vec<u8>]) -> bool {
        let declared = self.printer.id_fields();
        let mut values =
            commands.iter().map(|bytes| self.printer.value(MessageKind::Command, bytes));
        values.any(|value| self.terms.iter().any(|term| term.is_senders_id_in(&value, declared)))
    }

    /// Describes a later entry, or returns nothing if it is unrelated. `client` looks up the name of a session.
    pub(super) fn later(
        &mut self,
        applied: &Applied,
        mut client: impl FnMut(u64) -> Option<String>,
    ) -> Vec<Event> {
        let is_shown = |events: &[Event]| events.first().is_some_and(|it| it.what == "later entry");
        let certain = self.related(applied, &mut client);
        if is_shown(&certain) {
            return certain;
        }
        if let Some(guess) = self.guess_from_output(applied, &mut client) {
            return guess;
        }
        for index in 0..self.guesses.len() {
            // A separate story takes the entry's ids, timers and calls, so that this one does not follow them.
            let mut aside = Self::new(self.printer, vec![self.guesses.remove(index)]);
            let mut events = aside.related(applied, &mut client);
            self.guesses.insert(index, aside.terms.swap_remove(0));
            if is_shown(&events) {
                events[0].detail["guess"] = json!(self.guesses[index].value);
                events.extend(self.waits_of(applied));
                return events;
            }
        }
        certain
    }

    /// Describes an entry of another sender, or of none, whose output has a sender's id. An event or a
    /// public message does not say whose id that is.
    fn guess_from_output(
        &mut self,
        applied: &Applied,
        client: impl FnOnce(u64) -> Option<String>,
    ) -> Option<Vec<Event>> {
        if !self.is_in_output(applied, Party::Anyone) {
            return None;
        }
        let entry = &applied.entry;
        let is_foreign = |aside: &Self| {
            applied.finishes.is_some_and(|it| self.foreign.contains(&it))
                || (entry.session.is_some() && aside.is_reused_in(commands_of(applied)))
                || aside.is_in_reply(entry, Party::Anyone)
        };
        let mut asides = self.asides(&self.terms).into_iter();
        let found = asides.find(|it| it.is_in_output(applied, Party::Anyone) && !is_foreign(it));
        let Some(mut aside) = found else {
            let calls = (applied.first_event..).take(entry.emitted.len()).map(Started::Call);
            self.foreign.extend(calls.chain(applied.timers.clone().map(Started::Timer)));
            return None;
        };
        let guess = json!(aside.terms[0].value);
        let mut events = aside.describe(applied, sender_of(entry, client).as_deref(), false);
        events[0].detail["guess"] = guess;
        events.extend(self.waits_of(applied));
        Some(events)
    }

    /// Whether any later entry could belong to the trace.
    pub(super) fn is_open(&self) -> bool {
        !self.terms.is_empty() || !self.started.is_empty() || !self.guesses.is_empty()
    }

    fn related(
        &mut self,
        applied: &Applied,
        client: impl FnOnce(u64) -> Option<String>,
    ) -> Vec<Event> {
        let entry = &applied.entry;
        let identity = entry.identity.as_ref().map(IdentityName::as_str);
        let commands = commands_of(applied);
        let has_value = |party: Party<'_>| {
            commands.iter().any(|it| self.is_in(MessageKind::Command, it, party))
        };
        let is_caused = applied.finishes.is_some_and(|it| self.started.contains(&it));
        let is_mentioned = |party: Party<'_>| is_caused || self.is_in_output(applied, party);
        let presumed = Party::or_anyone(identity);
        if !is_mentioned(presumed) && !has_value(presumed) {
            return Vec::new();
        }
        // The name of an anonymous client takes a search, so it is only now compared.
        let session = entry.session.map(|session| session.0);
        let sender = sender_of(entry, client);
        let party = match session {
            Some(id) => Party::of(id, identity, sender.as_deref()),
            None if is_caused => Party::Anyone,
            None => Party::Nobody,
        };
        let is_own = has_value(party);
        if is_own {
            self.follow_ids(commands, party);
        } else if !is_mentioned(party) {
            let is_in_doubt = self.terms.iter().any(|term| term.scope.doubts(party));
            let skipped = is_in_doubt.then(|| Event::skipped(&[entry.sequence.0], 1));
            return skipped.into_iter().collect();
        }
        let mut events = self.describe(applied, sender.as_deref(), is_own || is_caused);
        events.extend(self.waits_of(applied));
        events
    }

    /// The heading of a later entry, its commands and its results.
    fn describe(&mut self, applied: &Applied, sender: Option<&str>, is_own: bool) -> Vec<Event> {
        let entry = &applied.entry;
        let session = entry.session.map(|session| session.0);
        let cause = match (&entry.action, applied.finishes) {
            (Action::Commands { .. }, _) => None,
            (_, Some(Started::Call(number))) => Some(format!("the result of call {number}")),
            _ => Some(entry.call_text(None)),
        };
        let detail = json!({ "sequence": entry.sequence.0, "session": session, "value": cause });
        let mut events = vec![Event { what: "later entry", time: Some(entry.time), detail }];
        events.extend(self.commands(commands_of(applied), sender));
        events.extend(self.results(applied, is_own));
        events
    }

    /// An entry's reply and output. Unless `is_own`, that is only the output that mentions a term.
    pub(super) fn results(&mut self, applied: &Applied, is_own: bool) -> Vec<Event> {
        let Applied { entry, call_result, first_event, .. } = applied;
        let rejected = |why: Rejection, bytes: &[u8]| {
            let value = self.printer.value(MessageKind::Rejection(why), bytes);
            vec![Event::new("rejected", json!({ "code": why.0, "value": value }))]
        };
        let reply = |bytes: &Vec<u8>| {
            Event::new("applied", json!({ "reply": self.printer.value(MessageKind::Reply, bytes) }))
        };
        let mut events = match (&entry.action, call_result) {
            (Action::Commands { result: Ok(replies), .. }, _) => self
                .fix_rejection(entry)
                .map_or_else(|| replies.iter().map(reply).collect(), |it| vec![it]),
            (Action::Commands { result: Err(Rejected::Code(why, bytes)), .. }, _) => {
                rejected(*why, bytes)
            }
            (Action::Timer { result: Err(why), .. }, _) | (_, Some((_, Some(why)))) => {
                rejected(*why, &[])
            }
            _ => Vec::new(),
        };
        let panicked = |cause: PanicText| {
            Event::new("panic", json!({ "sequence": entry.sequence.0, "value": cause.as_str() }))
        };
        events.extend(applied.panic.map(panicked));
        // A timer that sets itself again would fill the trace.
        if is_own && !matches!(entry.action, Action::Timer { .. }) {
            self.started.extend(applied.timers.clone().map(Started::Timer));
        }
        if let Some(bytes) = replies(entry).first().filter(|_| is_own && !self.has_reply) {
            self.has_reply = true;
            let identity = entry.identity.as_ref().map(IdentityName::as_str);
            let reply = self.printer.value(MessageKind::Reply, bytes);
            let sender = entry.session.map_or(Party::Anyone, |id| Party::of(id.0, identity, None));
            if !self.follow(&reply, sender) && self.printer.id_fields().is_none() {
                self.guesses.extend(Term::guessed_from(&reply));
            }
        }
        for Published { stream, number, bytes, .. } in &entry.messages {
            if is_own || self.is_published_in(*stream, bytes, Party::Anyone) {
                events.push(self.published(*stream, *number, bytes));
            }
        }
        for (number, bytes) in (*first_event..).zip(&entry.emitted) {
            if is_own || self.is_in(MessageKind::Event, bytes, Party::Anyone) {
                let value = self.printer.value(MessageKind::Event, bytes);
                events
                    .push(Event::new("call or event", json!({ "number": number, "value": value })));
                self.started.push(Started::Call(number));
            }
        }
        events
    }

    fn waits_of(&self, Applied { entry, finishes, .. }: &Applied) -> Vec<Event> {
        let timers = matches!(finishes, Some(Started::Timer(..))).then_some(0);
        self.waits(entry.sequence, entry.time, entry.session.map(|it| it.0).or(timers))
    }

    /// The longest hold of a session up to `time`. Commands that its client has kept arrive a little later.
    fn hold(&self, session: u64, time: u64) -> Option<Event> {
        let gap_ns = |it: &SlowRecord| time.saturating_sub(it.batch.ended());
        let held_ns = |it: &SlowRecord| time.min(it.batch.ended()).saturating_sub(it.batch.began());
        let own = self.slow.iter().filter(|it| it.held().is_some_and(|it| it.session == session));
        let near = own.filter(|it| gap_ns(it) <= held_ns(it).min(Nanos::SECOND));
        let record = near.filter(|it| held_ns(it) >= SLOW_BATCH_NS).max_by_key(|it| held_ns(it))?;
        let ending = match gap_ns(record) {
            ..SLOW_BATCH_NS => "this entry".to_owned(),
            ns => format!("{} before this entry", slow::milliseconds(ns)),
        };
        let text = slow::hold_sentence(record, record.held()?, held_ns(record));
        let mut detail = slow::to_json(record);
        detail["unread_ns"] = held_ns(record).into();
        detail["text"] =
            format!("{text}, until {ending}, whose own part of that is unknown").into();
        Some(Event::new("held", detail))
    }

    /// What the leaders have recorded of an entry's wait, of a hold of its session, and of an outage just before it.
    pub(super) fn waits(
        &self,
        Sequence(entry): Sequence,
        Timestamp(time): Timestamp,
        session: Option<u64>,
    ) -> Vec<Event> {
        let mut events = Vec::from_iter(session.and_then(|session| self.hold(session, time)));
        let is_held = !events.is_empty();
        let batches = || self.slow.iter().filter(|it| it.held().is_none());
        let mut longest_ns = 0;
        // After a truncation or a restore, another entry may have had the same number. Only a new leader
        // has entries that are older than their batch.
        let has_entry = |it: &&SlowRecord| {
            (it.batch.first..=it.batch.last).contains(&entry)
                && time <= it.batch.ended().saturating_add(OUTAGE_NS)
                && (time.saturating_add(OUTAGE_NS) >= it.batch.began()
                    || it.batch.cause() == Cause::Election)
        };
        for record in batches().filter(has_entry) {
            // The entry's timestamp is the start of the cycle that read it.
            let waited_ns = record.batch.ended().saturating_sub(time.max(record.batch.received));
            longest_ns = longest_ns.max(record.batch.longest_ns());
            let mut detail = slow::to_json(record);
            detail["waited_ns"] = waited_ns.into();
            let earlier = if record.batch.unread_ns == 0 && !is_held {
                "; any wait before the leader read it is unknown"
            } else {
                ""
            };
            detail["text"] = (slow::sentence(record, waited_ns) + earlier).into();
            events.push(Event::new("slow", detail));
        }
        let precedes = |SlowRecord { batch, .. }: &&SlowRecord| {
            batch.last < entry
                && batch.longest_ns() >= OUTAGE_NS.max(longest_ns.saturating_mul(2))
                && time.abs_diff(batch.ended()) <= batch.longest_ns().min(Nanos::SECOND / 2)
        };
        if let Some(record) = batches().filter(precedes).max_by_key(|it| it.batch.longest_ns()) {
            let mut detail = slow::to_json(record);
            let length = slow::milliseconds(record.batch.longest_ns());
            let awaited = slow::awaited(record);
            detail["text"] = format!(
                "the cluster waited {length} for {awaited}; whether that delayed this command is unknown"
            )
            .into();
            events.push(Event::new("just before", detail));
        }
        events
    }
}

fn commands_of(applied: &Applied) -> &[Vec<u8>] {
    match (&applied.entry.action, &applied.call_result) {
        (Action::Commands { commands, .. }, _) => commands,
        (_, Some((command, _))) => core::slice::from_ref(command),
        _ => &[],
    }
}

fn sender_of(entry: &Entry, client: impl FnOnce(u64) -> Option<String>) -> Option<String> {
    entry.identity.map(|name| name.to_string()).or_else(|| client(entry.session?.0))
}

fn replies(entry: &Entry) -> &[Vec<u8>] {
    match &entry.action {
        Action::Commands { result: Ok(replies), .. } => replies,
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_base::types::SessionId;
    use quorate_replica::waits::Hold;

    use super::*;

    #[test]
    fn hold_is_shown_for_its_own_session_and_only_up_to_the_entry() {
        const MS: u64 = Nanos::MILLISECOND;
        let printer = Printer::of(Path::new(""));
        let mut story = Story::new(&printer, Vec::new());
        for session in [0, 7].map(SessionId) {
            let hold = Hold { session, until: Nanos(100 * MS), ..Hold::default() };
            story.slow.push(SlowRecord::of_hold(&hold, Timestamp(1100 * MS)));
        }
        let held = |session, ms: u64| {
            let event = story.waits(Sequence(9), Timestamp(ms * MS), Some(session)).pop()?;
            assert_eq!(event.what, "held");
            event.detail["text"].as_str().map(str::to_owned)
        };
        assert!(held(7, 1040).unwrap().starts_with("session 7 waited 40.0 ms"));
        assert!(held(0, 1100).unwrap().starts_with("the timers waited 100.0 ms"));
        assert!(held(7, 1130).unwrap().contains("until 30.0 ms before this entry"));
        assert_eq!([held(8, 1040), held(7, 990), held(7, 1300)], [None, None, None]);
    }
}
