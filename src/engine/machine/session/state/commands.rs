//! Applies clients' commands: alone, in a batch, or in a run.

mod mixed;

use core::ops::ControlFlow::{Break, Continue};

use zerocopy::FromBytes;

use super::panics::InApply;
use super::{Applied, Outcome, State};
use crate::service::level_scope::LevelScope;
use crate::service::output::{COLLECTED_BYTES_MAX, Output};
use crate::service::{Context, Rejection, Reply, Service};
use crate::session::keys::Keyed;
use crate::session::offenders::Client;
use crate::session::table::OpenSession;
use crate::session::{Answer, Verdict, command_digest};
use quorate_base::frame::levels::Capability;
use quorate_base::frame::payload::{CommandPrefix, all_batch_items};
use quorate_base::frame::run::Items;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{ClientSequence, Sequence, SessionId};

/// The fields of [`Outcome::Replied`].
type Replied = (SessionId, ClientSequence, Answer);

/// Why [`State::commands`] ends.
enum Stop {
    Replied(ClientSequence, Answer),
    /// The engine has rejected this command, which may halt its session.
    Refused(ClientSequence, Rejection),
    /// This build cannot apply the command.
    Undecided,
}

/// Decides from time to time whether the commands of a frame go on being applied.
pub trait Pace: core::fmt::Debug {
    /// Returns the entry after which to ask again, or `applied` to stop.
    fn look(&self, applied: Sequence) -> Sequence;
}

/// How far one call may apply a frame's commands. It always applies one.
#[derive(Clone, Copy, Debug)]
pub struct Reach<'a> {
    /// The last entry to apply.
    through: Sequence,
    /// The entry after which `pace` is asked. It is at most `through`, so one comparison serves both.
    look_at: Sequence,
    pace: Option<&'a dyn Pace>,
    /// No further command starts once the collected messages exceed this many bytes.
    output_bytes: usize,
}

impl<'a> Reach<'a> {
    /// With `output_bytes` of 0, the call ends after each command that publishes.
    #[inline(always)]
    #[must_use]
    pub fn new(through: Sequence, output_bytes: usize) -> Self {
        let output_bytes = output_bytes.min(COLLECTED_BYTES_MAX);
        Self { through, look_at: through, pace: None, output_bytes }
    }

    /// Lets `pace` end the call earlier. It is first asked after the entry `look_at`.
    #[inline(always)]
    #[must_use]
    pub fn paced(self, pace: &'a dyn Pace, look_at: Sequence) -> Self {
        Self { look_at: look_at.min(self.through), pace: Some(pace), ..self }
    }

    #[inline(always)]
    fn at_most(self, last: Sequence) -> Self {
        Self { through: self.through.min(last), look_at: self.look_at.min(last), ..self }
    }

    /// Whether `applied` is the last entry of the call.
    #[inline(always)]
    fn ends_with(&mut self, applied: Sequence) -> bool {
        if applied < self.look_at {
            return false;
        }
        let Some(pace) = self.pace.filter(|_| applied < self.through) else { return true };
        rarely();
        self.look_at = pace.look(applied).min(self.through);
        self.look_at <= applied
    }
}

impl<S: Service> State<S> {
    #[inline(always)]
    pub(super) fn command(
        &mut self,
        kind: Kind,
        payload: &[u8],
        skip: bool,
        other: &mut Outcome,
    ) -> Option<Replied> {
        let Ok((prefix, bytes)) = CommandPrefix::ref_from_prefix(payload) else {
            *other = Outcome::Malformed;
            return None;
        };
        if skip || kind != Kind::Command {
            return self.unusual_command(
                prefix,
                kind,
                bytes,
                skip.then_some(Rejection::SKIPPED),
                other,
            );
        }
        let reach = Reach::new(self.sequence, 0);
        self.commands(prefix, Kind::Command, bytes, None, None, reach, other, |_| None)
    }

    #[inline(never)]
    pub(super) fn apply_whole_run(&mut self, header: &FrameHeader, payload: &[u8]) -> Applied {
        let (mut outcome, reach) = (Outcome::None, Reach::new(header.sequence(), usize::MAX));
        loop {
            if let Some((session, client_sequence, answer)) =
                self.apply_run(header, payload, reach, &mut outcome, |_| {})
            {
                outcome = Outcome::Replied { session, client_sequence, answer };
            }
            if self.sequence == header.sequence() || self.stopped.is_some() {
                return Applied { sequence: self.sequence, time: self.time, outcome };
            }
        }
    }

    /// Applies the next command of a run, and more as far as `reach` allows. It stops after a command
    /// that has another outcome than a reply. The result is the last command's, as for
    /// [`State::apply_entry`], but the messages of all are collected. `entering` is called before
    /// each command.
    #[inline(never)]
    pub fn apply_run(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
        reach: Reach<'_>,
        other: &mut Outcome,
        mut entering: impl FnMut(Sequence),
    ) -> Option<Replied> {
        if header.is_mixed_run() {
            let ignore = &mut |_: &Self, _, _, _| {};
            return self.apply_mixed_run(header, payload, reach, other, &mut entering, ignore);
        }
        let sequence = self.sequence.next();
        let index = sequence.0.wrapping_sub(header.first_sequence().0);
        assert!(index < header.entries(), "entries are applied in order, each once");
        let has_skip = self.skipped.touches(sequence, header);
        let skip = self
            .start_entry(Kind::Command, &FrameHeader { sequence: sequence.0.into(), ..*header })
            || has_skip && self.mutants.has(Mutant::SkipWholeRun);
        let Ok((mut prefix, body)) = CommandPrefix::read_from_prefix(payload) else {
            *other = Outcome::Malformed;
            return None;
        };
        prefix.client_sequence += index;
        let mut items = self.items_from(body, index);
        // A client that confirms replies in advance makes each command drop the previous reply.
        let singly = has_skip || prefix.received_through >= prefix.client_sequence;
        let reach = reach.at_most(if singly { sequence } else { header.sequence() });
        entering(sequence);
        let first = items.next().unwrap_or_default();
        if skip {
            return self.unusual_command(
                &prefix,
                Kind::Command,
                first,
                Some(Rejection::SKIPPED),
                other,
            );
        }
        let replied = self.commands(
            &prefix,
            Kind::Command,
            first,
            None,
            None,
            reach,
            other,
            #[inline(always)]
            |next| {
                entering(next);
                items.next()
            },
        );
        self.run_next = (self.sequence.next(), body.len() - items.0.len());
        replied
    }

    /// The items of a run from that of the current entry on, which is number `index`.
    #[inline(always)]
    fn items_from<'a>(&self, body: &'a [u8], index: u64) -> Items<'a> {
        let mut items = Items(body);
        if let Some(applied) = index.checked_sub(1) {
            match self.run_next {
                (next, offset) if next == self.sequence => items.0 = &body[offset..],
                _ => _ = items.nth(applied as usize),
            }
        }
        items
    }

    /// Applies a batch, or skips a command. Without them, the other paths need not keep the context
    /// and the reply in memory.
    #[inline(never)]
    fn unusual_command(
        &mut self,
        prefix: &CommandPrefix,
        kind: Kind,
        bytes: &[u8],
        skip: Option<Rejection>,
        other: &mut Outcome,
    ) -> Option<Replied> {
        let reach = Reach::new(self.sequence, 0);
        let is_batch = kind == Kind::CommandBatch;
        let keyed = super::keyed::key_of(
            self,
            SessionId(prefix.session.get()),
            if is_batch { bytes } else { &[] },
        );
        let skip = skip.or(keyed.err());
        let keyed = keyed.ok().flatten();
        let replied = self.commands(prefix, kind, bytes, skip, keyed, reach, other, |_| None);
        if let Some((session, ..)) = replied
            && skip == Some(Rejection::SKIPPED)
            && Capability::AutomaticSkips.is_enabled_at(self.feature_level)
        {
            let is_open = |session| self.sessions.info(session).is_some();
            self.panics.offenders.note_command(
                Client::of(session, &self.identities),
                self.time,
                is_open,
            );
        }
        replied
    }

    /// Applies the current entry, and then those within reach, whose commands `fetch` returns. `keyed` has
    /// the key of a batch, and its other items.
    #[inline(always)]
    #[allow(clippy::too_many_arguments)] // it is always inlined
    fn commands<'a>(
        &mut self,
        prefix: &CommandPrefix,
        kind: Kind,
        mut bytes: &'a [u8],
        skip: Option<Rejection>,
        keyed: Option<(Keyed, &[u8])>,
        mut reach: Reach<'_>,
        other: &mut Outcome,
        mut fetch: impl FnMut(Sequence) -> Option<&'a [u8]>,
    ) -> Option<Replied> {
        let _scope =
            LevelScope::enter(Capability::ExactMapHashes.is_enabled_at(self.feature_level));
        let session = SessionId(prefix.session.get());
        let first = ClientSequence(prefix.client_sequence.get());
        let received = prefix.received_through.get();
        let entry = self.context(session, first);
        let (mut sequence, mut client_sequence, time) = (self.sequence, first, self.time);
        let offenders = &self.panics.offenders;
        let is_barred = || {
            offenders.bar_any(time) && offenders.bar(Client::of(session, &self.identities), time)
        };
        let is_due = |open: &OpenSession<'_>| {
            open.expects(first) && (skip.is_some() || !(open.is_halted() || is_barred()))
        };
        let Some(mut open) = self.sessions.edit(session).filter(is_due) else {
            return self.out_of_turn(prefix, kind, bytes, other);
        };
        open.forget_through(ClientSequence(received));
        let has_fast_digests = Capability::FastDigests.is_enabled_at(self.feature_level);
        loop {
            let most = open.make_room().min(reach.through.0.saturating_sub(sequence.0) + 1);
            let flow = open.record(
                most,
                time,
                #[inline(always)]
                |replies| loop {
                    self.effects.get_mut().begin();
                    let context = Context::alone(sequence, time, session, client_sequence)
                        .with_version(entry.version());
                    let context = context
                        .with(&self.effects)
                        .publishing(&self.output)
                        .identifying(&self.identities);
                    let spare_bytes = replies.spare_bytes();
                    let mut reply = Reply::new(replies.next_place());
                    let result = if let Some(why) = skip {
                        Err(why)
                    } else if let Some((keyed, _)) = &keyed
                        && let Some(answered) =
                            self.keys.answer(keyed, time, &mut reply, spare_bytes)
                    {
                        answered
                    } else {
                        let result = transaction(
                            &mut self.service,
                            kind,
                            keyed.map_or(bytes, |(_, commands)| commands),
                            &context,
                            &mut reply,
                            spare_bytes,
                            &mut self.panics.is_in_apply,
                        );
                        // A refusal by the engine does not use the key up.
                        if let Some((keyed, _)) = &keyed
                            && !result.is_err_and(|why| self.schema.is_refusal(why))
                        {
                            let answer = result.map_or_else(Answer::Rejected, |()| Answer::Applied);
                            let length = if result.is_ok() {
                                reply.length()
                            } else {
                                reply.rejection_bytes()
                            };
                            self.keys.insert(
                                keyed,
                                sequence,
                                time,
                                answer,
                                &reply.written()[..length],
                            );
                        }
                        result
                    };
                    let length;
                    let answer = match result {
                        Ok(()) => {
                            length = reply.length();
                            let digest = command_digest(kind, bytes, has_fast_digests);
                            replies.push_written(
                                client_sequence,
                                sequence,
                                digest,
                                Answer::Applied,
                                length,
                            );
                            Answer::Applied
                        }
                        Err(rejection) => {
                            rarely();
                            self.effects.get_mut().roll_back();
                            roll_back_output(self.output.get_mut(), self.mutants);
                            if Capability::RejectionDetails.is_enabled_at(self.feature_level) {
                                reply.add_details(rejection);
                            }
                            if self.schema.lacks(kind, bytes, self.version, rejection) {
                                self.stopped = self.schema.blame_command(sequence);
                                *other = Outcome::None;
                                return Break(Stop::Undecided);
                            }
                            let digest = command_digest(kind, bytes, has_fast_digests);
                            // The payload is optional: without room for it, the code alone is stored.
                            let bytes = reply.rejection_bytes();
                            length = if bytes <= spare_bytes { bytes } else { 0 };
                            let answer = Answer::Rejected(rejection);
                            replies.push_written(client_sequence, sequence, digest, answer, length);
                            // Like the leader's record of an expiry, these halt no session.
                            let is_awaited = keyed.is_some()
                                && matches!(
                                    rejection,
                                    Rejection::EXPIRED | Rejection::APPLIED_EARLIER
                                );
                            if self.schema.is_refusal(rejection) && !is_awaited {
                                self.effects.get_mut().keep();
                                self.reply_bytes = length;
                                return Break(Stop::Refused(client_sequence, rejection));
                            }
                            answer
                        }
                    };
                    let (output, next) =
                        (self.output.get_mut(), Sequence(sequence.0.wrapping_add(1)));
                    let stops = output.exceeds(reach.output_bytes) || reach.ends_with(sequence);
                    let Some(command) = (if stops { None } else { fetch(next) }) else {
                        // For the commands before the last, the next `begin` has done this.
                        self.effects.get_mut().keep();
                        self.reply_bytes = length;
                        return Break(Stop::Replied(client_sequence, answer));
                    };
                    output.next_entry();
                    client_sequence.0 = client_sequence.0.wrapping_add(1);
                    (self.sequence, sequence, bytes) = (next, next, command);
                    if replies.is_full() {
                        return Continue(());
                    }
                },
            );
            let (number, answer) = match flow {
                Continue(()) => continue,
                Break(Stop::Undecided) => return None,
                Break(Stop::Replied(number, answer)) => (number, answer),
                Break(Stop::Refused(number, why)) => {
                    self.sessions.halt_if_strict(session);
                    (number, Answer::Rejected(why))
                }
            };
            if self.mutants.asserts_hot_path() {
                let last = self.sessions.info(session).map(|info| info.last);
                assert_eq!(last, Some(client_sequence), "each command advances its session");
            }
            return Some((session, number, answer));
        }
    }

    /// A command that is not the next one of an open session, or whose session is halted or barred.
    #[cold]
    #[inline(never)]
    fn out_of_turn(
        &mut self,
        prefix: &CommandPrefix,
        kind: Kind,
        bytes: &[u8],
        other: &mut Outcome,
    ) -> Option<Replied> {
        let session = SessionId(prefix.session.get());
        let number = ClientSequence(prefix.client_sequence.get());
        if self.sessions.judge(session, number) == Verdict::Apply {
            let is_halted = self.sessions.edit(session).is_some_and(|open| open.is_halted());
            let why =
                if is_halted { Rejection::AFTER_REJECTION } else { Rejection::TOO_MANY_PANICS };
            return self.unusual_command(prefix, kind, bytes, Some(why), other);
        }
        *other = self.out_of_order(session, number, prefix.received_through.get(), bytes);
        None
    }

    /// A command that is not the next one of an open session.
    #[cold]
    fn out_of_order(
        &mut self,
        session: SessionId,
        client_sequence: ClientSequence,
        received: u64,
        bytes: &[u8],
    ) -> Outcome {
        match self.sessions.judge(session, client_sequence) {
            // The leader's own entry, which releases this reply too.
            Verdict::Stored
                if bytes.is_empty()
                    && received == client_sequence.0
                    && Capability::LastReplyRelease.is_enabled_at(self.feature_level) =>
            {
                self.sessions.received_through(session, client_sequence);
                self.sessions.active(session, self.time);
                Outcome::None
            }
            Verdict::Stored => {
                // The client cannot have the reply to a command that it is sending.
                let received = ClientSequence(received.min(client_sequence.0 - 1));
                self.sessions.received_through(session, received);
                self.sessions.active(session, self.time);
                self.apply_again(session, client_sequence, bytes);
                let reply = self.sessions.reply(session, client_sequence);
                let answer = reply.expect("judged as stored, and not yet received").answer;
                Outcome::Repeated { session, client_sequence, answer }
            }
            why => {
                self.sessions.active(session, self.time);
                Outcome::Refused { session, client_sequence, why }
            }
        }
    }
    /// Nothing, but in tests and in the simulator, where a planted bug lets a command take effect again.
    fn apply_again(&mut self, session: SessionId, number: ClientSequence, bytes: &[u8]) {
        if !self.mutants.has(Mutant::ApplyTwice) {
            return;
        }
        let context = self.context(session, number);
        self.service.begin();
        match self.service.apply(&context, bytes, &mut Reply::new(&mut self.scratch)) {
            Ok(()) => self.service.keep(),
            Err(_) => self.service.roll_back(),
        }
    }
}

/// Discards the messages of a rejected command. Planted bugs discard too few or too many.
#[inline(always)]
fn roll_back_output(output: &mut Output, mutants: Mutants) {
    if !mutants.has(Mutant::PublishRolledBack) {
        output.roll_back();
    }
    if mutants.has(Mutant::RollBackRunOutput) && output.new_streams().is_empty() {
        output.start_entry();
    }
}

/// Has the service apply a command or batch, and keeps its changes if the reply fits in `spare_bytes`.
#[inline(always)]
fn transaction<S: Service>(
    service: &mut S,
    kind: Kind,
    bytes: &[u8],
    context: &Context<'_>,
    reply: &mut Reply<'_>,
    spare_bytes: usize,
    is_in_apply: &mut bool,
) -> Result<(), Rejection> {
    service.begin();
    let in_apply = InApply(is_in_apply);
    let result = match kind {
        Kind::CommandBatch => apply_batch(service, context, bytes, reply),
        _ => service.apply(context, bytes, reply),
    };
    core::mem::forget(in_apply);
    let result = result
        .and_then(|()| (reply.length() <= spare_bytes).then_some(()).ok_or(Rejection::REPLY_SPACE));
    match result {
        Ok(()) => service.keep(),
        Err(_) => service.roll_back(),
    }
    result
}

/// Applies the commands of a batch. The reply is built as the batch is: each command's reply behind its length, `u32`.
#[inline(never)]
fn apply_batch<S: Service>(
    service: &mut S,
    context: &Context<'_>,
    bytes: &[u8],
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    for command in all_batch_items(bytes) {
        let command = command.map_err(|_| Rejection::MALFORMED_BATCH)?;
        reply.nested(|inner| service.apply(context, command, inner))?;
    }
    Ok(())
}

/// Makes the compiler lay out the calling branch as the unlikely one.
#[cold]
fn rarely() {}
