//! `quorate fix list`: prints the sessions as one node knows them.

use std::thread::sleep;
use std::time::Duration;

use quorate_admin::deadline::Deadline;
use quorate_admin::fix_sessions::{FixPage, FixSession};
use quorate_admin::protocol::Request;
use quorate_admin::terminal::complain;
use quorate_admin::terminal::table::print_aligned;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use serde_json::json;

use super::Args;
use super::cancels::findings;
use crate::failure::{Failure, Outcome, with_output};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The request for one session. The node offers near names if it does not know this one.
pub(super) fn show(name: &str) -> Result<Request, Failure> {
    if name.is_empty() || name.contains(|it: char| it.is_whitespace() || it.is_control()) {
        let name = escape::quoted(name);
        return Err(Failure::usage(format!("{name} is not the name of an identity")));
    }
    Ok(Request::ShowFix(name.to_owned()))
}

/// Asks until the node's copy of the sessions has every entry that it had applied at the start.
pub(super) fn current(
    deadline: &Deadline,
    mut ask: impl FnMut() -> Result<FixPage, Failure>,
) -> Result<FixPage, Failure> {
    let mut page = ask()?;
    let applied = page.applied;
    while page.entry < applied.min(page.applied) {
        if deadline.has_passed() {
            page.stale.get_or_insert_with(|| "the node's core thread does not answer".to_owned());
            break;
        }
        sleep(POLL_INTERVAL);
        page = ask()?;
    }
    Ok(page)
}

pub(super) fn run(args: &Args, name: Option<&str>) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let (node, first) = (target.admin(), name.map_or(Ok(Request::ListFix(None)), show)?);
    let mut all = current(&deadline, || Ok(node.ask(&first)?))?;
    while all.more > 0 {
        let after = all.sessions.last().map(|session| session.identity);
        let page: FixPage = node.ask(&Request::ListFix(after))?;
        all.sessions.extend(page.sessions);
        (all.more, all.stale) = (page.more, all.stale.or(page.stale));
    }
    let FixPage { sessions, omitted, entry, stale, .. } = all;
    let code = with_output(|out| {
        if args.json {
            let object =
                json!({"sessions": sessions, "omitted": omitted, "entry": entry, "stale": stale});
            writeln!(out, "{}", escape::json(&object.to_string()))?;
        } else {
            let is_number = |heading: &str| matches!(heading, "NEXT IN" | "NEXT OUT" | "BACKLOG");
            print_aligned(out, &rows(&sessions), is_number)?;
        }
        Ok(EXIT_DONE)
    })?;
    for session in sessions.iter().filter(|_| !args.json) {
        for finding in findings(session) {
            complain(&format_args!("warning: {}: {finding}", session.identity));
        }
    }
    match stale {
        Some(why) => Err(Failure::finding(format!(
            "this list may be stale: {}; ask another node",
            escape::text(&why)
        ))),
        None if omitted > 0 && name.is_none() => {
            Err(Failure::finding(format!("the node has no room to list {omitted} more sessions")))
        }
        None => Ok(code),
    }
}

fn rows(sessions: &[FixSession]) -> Vec<[String; 6]> {
    let cells = |texts: [&str; 6]| texts.map(|text| escape::text(text).into_owned());
    let mut rows =
        vec![cells(["IDENTITY", "STATE", "NEXT IN", "NEXT OUT", "BACKLOG", "SUSPENDED"])];
    for session in sessions {
        let (state, suspended) = match &session.suspended {
            Some(it) => ("suspended", format!("{} by {}", it.since, it.by)),
            None if session.logged_on => ("logged-on", String::new()),
            None => ("logged-out", String::new()),
        };
        let [inbound, outbound, backlog] =
            [session.next_inbound, session.next_outbound, session.backlog].map(|it| it.to_string());
        let name = session.identity.as_str();
        rows.push(cells([name, state, &inbound, &outbound, &backlog, &suspended]));
    }
    rows
}
