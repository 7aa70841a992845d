//! Decides whether a login is accepted, refused or left waiting.

use std::io;

use super::all_streams::AllStreams;
use super::currency::Currency;
use super::delivery::{LogFeed, Source, Subscription, explain_hole, refusal};
use super::history::{Claim, History, NoStart, Start};
use super::notice::{Reason, Refusal};
use super::resume::{Certainty, View};
use super::server::{Connection, LAG_WAIT_NS, Request};
use super::sessions::{UNNAMED, resumable_name};
use quorate_base::frame::lineage::Fingerprint;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::output::{Cursor, OutputReader, ReadError};

/// The parts of a login that need keys or files.
pub trait Host {
    type User: Copy;

    /// Authenticates a request, and returns the stream and the claim that it names.
    fn admit(
        &self,
        login: (&Connection, &Request),
        output: &OutputReader,
    ) -> Result<(Self::User, StreamName, Claim), Refusal>;
    fn identity(user: Self::User) -> Option<IdentityName>;
    /// Fails if the node can take no further subscriber of `stream`.
    fn check_room(&self, stream: StreamName) -> Result<(), Refusal>;
    fn open_log(&self) -> Result<Box<dyn LogFeed>, Refusal>;
}

/// What a node knows when it answers logins.
pub struct Logins<'a> {
    pub output: &'a mut OutputReader,
    pub currency: &'a Currency,
    /// The last entry applied before the output was polled.
    pub applied: u64,
    /// The generation that the node follows.
    pub generation: u64,
    pub mutants: Mutants,
}

impl Logins<'_> {
    /// Answers a connection in the phase `Requested`, unless it is to wait for a later call.
    pub fn answer<H: Host>(
        &mut self,
        connection: &mut Connection,
        host: &H,
        now: Nanos,
    ) -> Option<Subscription<H::User>> {
        let asked_at = connection.request()?.received_at;
        match self.subscribe(connection, host, now) {
            Ok(subscription) => return Some(subscription),
            Err(NoStart::NotYet(_)) if now.since(asked_at) < LAG_WAIT_NS => {}
            Err(NoStart::NotYet(refusal) | NoStart::Refused(refusal)) => {
                connection.refuse(refusal, now);
            }
        }
        None
    }

    fn subscribe<H: Host>(
        &mut self,
        connection: &mut Connection,
        host: &H,
        now: Nanos,
    ) -> Result<Subscription<H::User>, NoStart> {
        let request = connection.request().expect("the connection is in the phase Requested");
        let stale = self.currency.stale();
        let admitted = host.admit((connection, request), self.output);
        let (user, stream, claim) = admitted.map_err(|refusal| match stale {
            // A node that is behind may not know the credential or the grant yet.
            Some(stale) if refusal.reason == Reason::Denied => {
                Refusal::unavailable(format!("{stale}; by its own state: {}", refusal.text))
            }
            _ => refusal,
        })?;
        let objection = stale.map(|stale| Refusal::unavailable(stale.to_string()));
        match objection.clone() {
            Some(refusal) if self.currency.has_diverged() => return Err(refusal.into()),
            // An election or the node's start may be about to end.
            Some(refusal) if now.since(request.received_at) < LAG_WAIT_NS => {
                return Err(NoStart::NotYet(refusal));
            }
            _ => {}
        }
        host.check_room(stream)?;
        let (mut view, log) = if stream == StreamName::LOG {
            let log = host.open_log()?;
            let next = log.oldest().max(self.applied + 1);
            (view(self.output, stream, log.oldest(), next, self.applied), Some(log))
        } else {
            let view = stream_view(self.output, stream, self.applied);
            (view.map_err(|error| refusal(ReadError::Io(error)))?, None)
        };
        let session = resumable_name(stream, view.session(), H::identity(user));
        if session.is_none() && connection.session_field().is_some() {
            let text = format!("{stream} is too long for a session; use the `subscribe` notice");
            return Err(Refusal::unavailable(text).into());
        }
        if request.start == Start::Oldest && log.is_none() {
            view.history.oldest = self.oldest(&view.history)?;
        }
        let history = &view.history;
        let standing = self.standing(&view, now.since(request.received_at));
        let (claim, offered) = if self.mutants.has(Mutant::ResumeUnchecked) {
            (Claim::Current, Fingerprint::default())
        } else {
            (claim, connection.fingerprint())
        };
        let stamps = &mut |number| self.output.stamp_from(stream, number);
        let (next, fingerprint) = match view.resume(request.start, claim, offered, standing, stamps)
        {
            Err(NoStart::Refused(refusal)) => {
                return Err(explain_hole(refusal, self.output, stream).into());
            }
            resumed => resumed?,
        };
        if stream == StreamName::ALL && view.lineage.term_id() == 0 {
            let text =
                "the node cannot serve all streams until it has applied the start of a new term";
            return Err(NoStart::NotYet(Refusal::unavailable(text)));
        }
        if let Some(refusal) = objection {
            if next == history.next {
                return Err(refusal.into());
            }
            connection.warn_of_staleness();
        }
        let source = match log {
            Some(mut log) => {
                log.seek(next);
                Source::Log(log)
            }
            None if stream == StreamName::ALL => {
                Source::All(Box::new(AllStreams::new(next, history.next - 1)))
            }
            None => Source::Stream(Cursor::new(stream, next)),
        };
        connection.confirm_fingerprint(fingerprint);
        connection.accept_as(&session.unwrap_or(UNNAMED), history, next, now);
        let (generation, mutants) = (history.generation, self.mutants);
        let is_revocable =
            H::identity(user).is_some() && !mutants.has(Mutant::ServeUnsettledRights);
        Ok(Subscription { user, stream, is_revocable, generation, source, stale, mutants })
    }

    /// A start after a hole would silently skip messages that the cluster still has.
    fn oldest(&mut self, history: &History) -> Result<u64, NoStart> {
        let oldest = self.output.oldest_contiguous(history.stream);
        let oldest = oldest.map_err(|error| refusal(ReadError::Io(error)))?.min(history.next);
        match self.output.starts_at(history.stream, oldest) {
            Ok(true) => Ok(oldest),
            Ok(false) => Err(NoStart::NotYet(Refusal::unavailable(format!(
                "the node is restoring messages before {oldest}; wait, or start at that number"
            )))),
            Err(error) => Err(refusal(ReadError::Io(error)).into()),
        }
    }

    fn standing(&self, view: &View, waited_ns: u64) -> Certainty {
        let applied =
            view.lineage.terms().last().map_or(view.history.generation, |term| term.generation);
        if self.currency.stale().is_some() || applied.to_u64() != self.generation {
            Certainty::Stale
        } else if waited_ns < LAG_WAIT_NS {
            Certainty::Current
        } else {
            Certainty::Settled
        }
    }
}

/// What the node has of a stream other than the log.
pub fn stream_view(
    output: &mut OutputReader,
    stream: StreamName,
    applied: u64,
) -> io::Result<View> {
    let (oldest, next) = output.bounds(stream)?;
    Ok(view(output, stream, oldest, next, applied))
}

/// The bounds were read first, so that the cuts and the lineage cover them.
fn view(output: &OutputReader, stream: StreamName, oldest: u64, next: u64, applied: u64) -> View {
    loop {
        let (generation, cuts) = output.history(stream);
        let (lineage, published) = output.lineage();
        if output.generation() == generation {
            let history = History { stream, generation, oldest, next, cuts };
            let applied = published.max(Sequence(applied));
            return View { history, lineage, applied, is_restoring: output.is_restoring() };
        }
    }
}
