//! The `quorate fix` subcommands that change a session.
//!
//! The request carries a ticket with the session's revision, and takes effect only at that revision.
//! It can therefore be sent again until the leader shows that the revision has moved on.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::deadline::Deadline;
use quorate_admin::fix_sessions::{FixPage, FixSession};
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Hex, Refusal, Request, Route};
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::node::admin::Admin;
use quorate_io::random::random_u64;
use quorate_machine::service::fix_acceptor::{Action, Ending, Ticket};
use quorate_machine::service::{IdentityName, Rejection};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Args;
use super::cancels::{failure_text, may_still_succeed, success_text};
use super::list::{POLL_INTERVAL, current, show};
use crate::failure::{Failure, Outcome, print_line};

/// A leader without log space or without a quorum drops an operation, so it is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

struct Leader<'a> {
    node: Admin<'a>,
    deadline: &'a Deadline,
    /// The request for the session.
    show: Request,
}

pub(super) fn run(args: &Args, name: &str, action: Action) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let leader = Leader { node: target.admin(), deadline: &deadline, show: show(name)? };
    let mut session = only_session(current(&deadline, || leader.ask(&leader.show))?)?;
    // The Logout of a suspension ends within seconds.
    while matches!(action, Action::SetNumbers { .. })
        && action != Action::RECONCILED
        && session.suspended.is_some()
        && session.logged_on
        && !deadline.has_passed()
    {
        sleep(POLL_INTERVAL);
        session = only_session(leader.ask(&leader.show)?)?;
    }
    let next_inbound = session.next_inbound;
    let mut ending = loop {
        let ticket = Ticket { id: random_u64(), revision: session.revision, next_inbound };
        session = leader.apply(&request(session.identity, action, ticket), ticket)?;
        match session.last_operation.filter(|last| last.id == Hex(ticket.id)) {
            Some(last) => break last.ending,
            // Another operation has taken the revision, so this one will never apply.
            None if session.revision == ticket.revision + 1 && !deadline.has_passed() => {}
            None => {
                return Err(unknown_outcome("other commands have changed the session meanwhile"));
            }
        }
    };
    if matches!(action, Action::Cancel | Action::Kill) && ending == Ending::NotLoggedOn {
        session = leader.await_cancels(session)?;
        ending = session.last_operation.map_or(ending, |last| last.ending);
    }
    let result = describe(&session, action, ending);
    if matches!(action, Action::Suspend | Action::Kill)
        && next_inbound == 1
        && session.open_cancels.is_none()
    {
        complain(&format_args!(
            "warning: {} has sent no FIX message under its current numbers; if it uses another \
             protocol, revoke the identity to stop it",
            session.identity
        ));
    }
    if args.json {
        let error = result.as_ref().err();
        let object = json!({"action": action.name(), "error": error, "session": session});
        let code = print_line(escape::json(&object.to_string()));
        return result.map(|_| code).map_err(Failure::refused);
    }
    result.map(print_line).map_err(Failure::refused)
}

fn request(party: IdentityName, action: Action, ticket: Ticket) -> Request {
    match action {
        Action::LogOut => Request::LogOutFix(party, ticket),
        Action::Suspend => Request::SuspendFix(party, ticket),
        Action::Resume => Request::ResumeFix(party, ticket),
        Action::Cancel => Request::CancelFix(party, ticket),
        Action::Kill => Request::KillFix(party, ticket),
        Action::RECONCILED => Request::ReconcileFix(party, ticket),
        Action::SetNumbers { inbound, outbound } => {
            Request::SetFixNumbers(party, inbound, outbound, ticket)
        }
    }
}

impl Leader<'_> {
    /// Repeats the request while an election is under way.
    fn ask<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Failure> {
        loop {
            match self.node.reply(request, Route::Leader)? {
                Err(Refusal::NoQuorum | Refusal::NoAnswer(_)) if !self.deadline.has_passed() => {
                    sleep(5 * POLL_INTERVAL);
                }
                reply => return Ok(self.node.accept(reply)?),
            }
        }
    }

    /// Returns the session once a venue has answered all cancels, or at the deadline.
    fn await_cancels(&self, mut session: FixSession) -> Result<FixSession, Failure> {
        while may_still_succeed(&session)
            && session.last_operation.is_some_and(|last| last.ending == Ending::NotLoggedOn)
            && !self.deadline.has_passed()
        {
            sleep(POLL_INTERVAL);
            // The cancels go on through an election, so the wait does too.
            let shown = self.node.ask_leader(&self.show).map_err(Failure::from);
            match shown.and_then(only_session) {
                Ok(newer) if newer.revision == session.revision => session = newer,
                Ok(newer) if newer.revision > session.revision => {
                    return Err(unknown_outcome("another command has changed the session"));
                }
                _ => {}
            }
        }
        Ok(session)
    }

    /// Returns the session once its revision differs from the ticket's.
    fn apply(&self, operation: &Request, ticket: Ticket) -> Result<FixSession, Failure> {
        self.ask::<Value>(operation)?;
        let (mut sent_at, mut cause) = (Instant::now(), None);
        while !self.deadline.has_passed() || cause.is_none() {
            sleep(POLL_INTERVAL);
            let shown = self.node.ask_leader(&self.show).map_err(Failure::from);
            cause = Some(match shown.and_then(only_session) {
                Ok(session) if session.revision > ticket.revision => return Ok(session),
                Ok(_) => "the leader has no quorum or no log space".to_owned(),
                Err(failure) => failure.into_message(),
            });
            if sent_at.elapsed() >= RETRY_INTERVAL {
                sent_at = Instant::now();
                // The next request for the session meets the same obstacle, and reports it.
                let _ = self.node.reply::<Accepted>(operation, Route::Leader);
            }
        }
        Err(unknown_outcome(&cause.unwrap_or_default()))
    }
}

fn only_session(mut page: FixPage) -> Result<FixSession, Failure> {
    page.sessions.pop().ok_or_else(|| Failure::failed("the node's answer lacks the session"))
}

fn unknown_outcome(cause: &str) -> Failure {
    Failure::refused(format!(
        "the outcome is unknown: {cause}; check `fix list`, and repeat the command if needed"
    ))
}

/// The line for the operator: an error unless the operation has had its whole effect.
fn describe(session: &FixSession, action: Action, ending: Ending) -> Result<String, String> {
    let name = session.identity;
    let suspended = match action {
        Action::Suspend | Action::Kill => format!("{name} is suspended, but "),
        _ => String::new(),
    };
    match (&session.open_cancels, ending, action) {
        (Some(_), Ending::NotLoggedOn, Action::Cancel | Action::Kill) => {
            return Err(suspended + &failure_text(session));
        }
        (Some(open), Ending::Done, Action::Cancel) => {
            return Ok(format!("{name} has {}", success_text(open)));
        }
        (Some(open), Ending::Done, Action::Kill) => {
            return Ok(format!("suspended {name}, which has {}", success_text(open)));
        }
        _ => {}
    }
    match (ending, action) {
        (Ending::Done, Action::LogOut) => Ok(format!("sent a Logout to {name}")),
        (Ending::Done, Action::Suspend) => Ok(format!("suspended {name}")),
        (Ending::Done, Action::Resume) => Ok(format!("resumed {name}")),
        // Below feature level 7, a dialled counterparty has yet to confirm them.
        (Ending::Done, Action::Cancel) => Ok(format!("issued cancels for all orders of {name}")),
        (Ending::Done, Action::Kill) => {
            Ok(format!("suspended {name} and issued cancels for all its orders"))
        }
        (Ending::Done, Action::RECONCILED) => Ok(format!("marked {name} as reconciled")),
        (Ending::Done, Action::SetNumbers { .. }) => Ok(format!(
            "set the numbers of {name}: next inbound {}, next outbound {}, backlog {}",
            session.next_inbound, session.next_outbound, session.backlog
        )),
        (Ending::NotLoggedOn, Action::Cancel | Action::Kill) => Err(format!(
            "{suspended}the orders are still live, because the session with {name} is down; cancel \
             them at the counterparty, or let the session log on, which transmits the cancels"
        )),
        (Ending::NotLoggedOn, _) => Ok(format!("{name} is not logged on")),
        (Ending::LoggedOn, _) => Err(format!(
            "the numbers were not set, because {name} has a connection; run `fix suspend {name}`, \
             and try again when its Logout is complete"
        )),
        (Ending::NumbersMoved, _) => Err(format!(
            "the numbers were not set, because {name} has sent messages meanwhile; check `fix list`"
        )),
        (Ending::CannotCancel, _) => Err(format!(
            "{suspended}no order was cancelled, because the service does not implement \
             `fix::Application::cancel_orders`"
        )),
        (Ending::Failed(code), _) => Err(format!(
            "{suspended}the command's changes were rolled back, and no order was cancelled: {}",
            Rejection(code)
        )),
    }
}
