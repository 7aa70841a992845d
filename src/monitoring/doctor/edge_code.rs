//! Checks what the edges have reported to the leader about their code, and that no module keeps failing.

use super::report::Check;
use quorate_admin::channel::AdminChannel;
use quorate_admin::protocol::edges::{Edge, Edges, failing_text};
use quorate_admin::protocol::views::read_or_default;
use quorate_admin::protocol::{Request, Route};
use quorate_sdk::config::Settings;

const NAME: &str = "edge code";
const MODULES: &str = "modules";
const FETCH: &str = "remove that cause on the edge's host; the edge tries again every 10 seconds";
const RELOAD: &str = "run `quorate location reset LOCATION HEAD --reload`";
const CONNECT: &str = "check that the edge runs, and read its output";

/// Checks the code of each location that has had an edge, then the certificates, and then the modules.
pub(super) fn checks(settings: &Settings) -> Vec<Check> {
    let serves_edges = settings.edge.listen.is_some();
    if !serves_edges && settings.edge.drivers.is_none() {
        return Vec::new();
    }
    let mut checks = Vec::new();
    match settings.node.admin_socket.ask(&Request::Edges(None), Route::Leader) {
        Ok(Ok(answer)) => {
            let all: Edges = read_or_default(&answer);
            if serves_edges {
                checks.extend(all.edges.iter().map(judge));
                checks.extend(super::edge_certificates::checks(&all));
            }
            for (location, &count) in all.failing_modules.iter().filter(|(_, count)| **count > 0) {
                let command = format!("quorate location status {location}");
                let fix =
                    format!("run `{}` for their last exit status and output", command.trim_end());
                checks.push(Check::finding(MODULES, failing_text(location, count), fix));
            }
        }
        _ if serves_edges => {
            checks.push(Check::unknown(NAME, "the leader does not answer"));
        }
        _ => {}
    }
    checks
}

fn judge(edge: &Edge) -> Check {
    let about = |text: &str| format!("the edge of location {:?}: {text}", edge.location);
    // The notes are no findings, because an upgrade must not change the exit code for a correct set-up.
    if !edge.connected {
        return Check::note(NAME, about("not connected, so its code is unknown"), CONNECT);
    }
    let Some(code) = &edge.code else {
        return Check::unknown(NAME, about("it has not reported yet"));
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
            None if code.edited > Some(0) => Check::note(
                NAME,
                about("modules run files that `reload --file` has changed"),
                format!("commit the change, or to undo it, {RELOAD}"),
            ),
            None => Check::good(NAME, about("no code is missing, and no reload is pending")),
        },
        None => Check::unknown(NAME, about("still checking out the recorded commit")),
    }
}
