//! `quorate status --cluster`: shows every member in one table.

use std::io::{self, Write};
use std::time::Duration;

use jiff::Timestamp;
use quorate_admin::client::decode;
use quorate_admin::group::{GroupStatus, MemberRow};
use quorate_admin::protocol::{Request, Route};
use quorate_admin::status::{Build, Role};
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::{Screen, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::escape;
use quorate_data::node::admin::Target;
use quorate_data::node::unanswered::Unanswered;
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const HEADINGS: [&str; 10] = [
    "NODE",
    "NAME",
    "ROLE",
    "REACHABLE",
    "LAG",
    "LAG BYTES",
    "TRANSPORT",
    "VERSION",
    "BUILD",
    "PROBLEMS",
];

pub(super) fn run(target: &Target, json: bool, watch: bool) -> Outcome {
    let mut latest: Result<_, String> = Ok(fetch(target)?);
    let mut screen = Screen::new(watch && !json);
    Ok(with_stdout(|out| {
        loop {
            let mut text = Vec::new();
            if watch && !json {
                writeln!(text, "{:.0}", Timestamp::now())?;
            }
            match &latest {
                // The node's own answer, so that the keys of a newer node are kept.
                Ok((_, answer)) if json => writeln!(text, "{}", escape::json(&answer.to_string()))?,
                Ok((table, _)) => print(&mut text, table)?,
                Err(why) if json => {
                    writeln!(text, "{}", escape::json(&json!({"error": why}).to_string()))?;
                }
                Err(why) => writeln!(text, "{}", escape::text(why))?,
            }
            screen.show(out, &text)?;
            if !watch {
                let has_quorum = latest.as_ref().is_ok_and(|(table, _)| table.quorum);
                return Ok(if has_quorum { EXIT_DONE } else { EXIT_FINDINGS });
            }
            std::thread::sleep(WATCH_INTERVAL);
            latest = fetch(target).map_err(Failure::into_message);
        }
    }))
}

pub(super) fn fetch(target: &Target) -> Result<(GroupStatus, Value), Failure> {
    let reply = target.admin().0.ask(&Request::Group, Route::Direct);
    let reply = reply.map_err(|error| Unanswered::from(error).failure(target.address()))?;
    let answer: Value = target.admin().accept(reply)?;
    Ok((decode(&answer)?, answer))
}

fn print(out: &mut dyn Write, table: &GroupStatus) -> io::Result<()> {
    let name = if table.group_name.is_empty() { &table.group } else { &table.group_name };
    let state = match table.leader {
        Some(leader) if table.quorum => format!("node {leader} leads in term {}", table.term),
        _ => "NO QUORUM".to_owned(),
    };
    writeln!(out, "cluster {}, seen from node {}: {state}", escape::text(name), table.node)?;
    let mut rows = vec![HEADINGS.map(str::to_owned)];
    rows.extend(table.members.iter().map(cells));
    print_table(out, &rows)?;
    super::site::print(out, &table.sites)?;
    if !table.members_asked && table.members.len() > 1 {
        writeln!(out, "For more details, ask a node that has keys.certificate.")?;
    }
    Ok(())
}

fn cells(row: &MemberRow) -> [String; 10] {
    let known = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let role = match row.role {
        Some(Role::Leader) => "leader",
        _ if !row.voter => "observer",
        Some(Role::Follower) => "follower",
        Some(_) => "none",
        None => "-",
    };
    let level = row.feature_level.map(|level| format!(" (level {level})")).unwrap_or_default();
    let cells = [
        row.node.to_string(),
        row.name.clone(),
        role.to_owned(),
        if row.reachable { "yes" } else { "NO" }.to_owned(),
        known(row.lag_entries.map(|entries| entries.to_string())),
        known(row.lag_bytes.map(|bytes| bytes.to_string())),
        known(row.transport.clone()),
        known(row.version.as_ref().map(|version| format!("{version}{level}"))),
        known(row.restart.as_ref().and_then(|it| build_text(&it.build))),
        known((!row.problems.is_empty()).then(|| row.problems.join("; "))),
    ];
    cells.map(|cell| escape::text(&cell).into_owned())
}

fn build_text(build: &Build) -> Option<String> {
    let parts = [
        build.running.clone(),
        build.version.clone(),
        build.staged.as_ref().map(|staged| format!("(staged {staged})")),
        build.declined.as_ref().map(|declined| format!("(declined {declined})")),
    ];
    parts.into_iter().flatten().reduce(|text, part| format!("{text} {part}"))
}
