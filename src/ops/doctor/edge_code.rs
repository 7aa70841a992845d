//! Checks what the edges have reported to the leader about their code.

use super::report::Check;
use crate::admin::channel::AdminChannel;
use crate::admin::protocol::edges::{Edge, Edges};
use crate::admin::protocol::views::read_or_default;
use crate::admin::protocol::{Request, Route};
use quorate_host::config::Settings;

const NAME: &str = "edge code";
const FETCH: &str = "remove that cause on the edge's host; the edge tries again every 10 seconds";
const RELOAD: &str = "run `quorate location reset LOCATION HEAD --reload`";
const CONNECT: &str = "check that the edge runs, and read its output";

/// Checks the code of each location that has had an edge, and then the certificates.
pub(super) fn checks(settings: &Settings) -> Vec<Check> {
    if settings.edge.listen.is_none() {
        return Vec::new();
    }
    match settings.node.admin_socket.ask(&Request::Edges(None), Route::Leader) {
        Ok(Ok(answer)) => {
            let all: Edges = read_or_default(&answer);
            all.edges.iter().map(judge).chain(super::edge_certificates::checks(&all)).collect()
        }
        _ => vec![Check::unknown(NAME, "the leader does not answer, or runs an older release")],
    }
}

fn judge(edge: &Edge) -> Check {
    let about = |text: &str| format!("the edge of location {:?}: {text}", edge.location);
    // The notes are no findings, because an upgrade must not change the exit code for a correct set-up.
    if !edge.connected {
        return Check::note(NAME, about("not connected, so its code is unknown"), CONNECT);
    }
    let Some(code) = &edge.code else {
        return Check::unknown(
            NAME,
            about("no report; that needs release 0.1.6 and feature level 8"),
        );
    };
    let other = code.running.iter().find(|commit| code.checked_out.as_ref() != Some(*commit));
    match &code.problem {
        Some(problem) if !code.ready || code.without_code > 0 => {
            Check::finding(NAME, about(problem), FETCH)
        }
        Some(problem) if code.awaiting_reload > 0 => Check::finding(NAME, about(problem), RELOAD),
        Some(problem) => Check::note(NAME, about(problem), FETCH),
        None if code.ready => match other {
            // The record does not tell a staged release from a withdrawal without `--reload`.
            Some(commit) => Check::note(
                NAME,
                about(&format!("modules run {commit}, which is not the recorded commit")),
                format!("unless you have staged a release, {RELOAD}"),
            ),
            None => Check::good(NAME, about("no code is missing, and no reload is pending")),
        },
        None => Check::unknown(NAME, about("still checking out the recorded commit")),
    }
}
