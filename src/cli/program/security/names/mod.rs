//! `quorate names`: lists, continues and ends the names of sessions.

pub(crate) mod advice;
pub(crate) mod table;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_admin::protocol::Route;
use quorate_admin::session_names::{ListedName, RowState, SessionName};
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::text::Lines;
use quorate_base::text::counted;
use quorate_base::text::escape;
use quorate_client::{ClientSettingsError, check_session_name};
use quorate_data::node::admin::NodeFlags;
use quorate_machine::service::IdentityName;
use quorate_sdk::config::units;
use serde_json::json;

use self::table::NameTable;
use crate::currency::listing;
use crate::failure::{Failure, Outcome, print_line};
use quorate_data::node::admin::Admin;

const LINE_BYTES_MAX: usize = 1024;

/// List, continue and end the names of sessions
///
/// The cluster has a row with the last command number of each name. It does not store the name's
/// text. A change is replicated through the log, and exits with 1 if it is refused or times out.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for each change to take effect
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    #[arg(global = true)]
    wait: u64,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List each row's id, owner, last number and last use, as this node knows them
    List {
        /// List only the rows of this identity
        identity: Option<IdentityName>,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Continue the numbers of names under an identity's new credential
    Keep(Keep),
    /// Remove rows, so that their names start again at 0; a row with an open session stays
    End(End),
}

#[derive(clap::Args)]
struct Keep {
    /// The identity whose credential was replaced
    identity: IdentityName,
    /// The names [default: one from each line of standard input]
    #[arg(value_name = "NAME", value_parser = session_name)]
    names: Vec<SessionName>,
    /// Continue this row of `names list` under the one NAME, if the old identity key is gone
    #[arg(long, value_name = "ROW", requires = "names")]
    row: Option<u64>,
}

#[derive(clap::Args)]
struct End {
    /// The identity that owns the names
    #[arg(required_unless_present_any = ["anonymous", "row", "idle_for"])]
    identity: Option<IdentityName>,
    /// The names
    #[arg(value_name = "NAME", value_parser = session_name)]
    #[arg(required_unless_present = "selection", conflicts_with = "selection")]
    names: Vec<SessionName>,
    /// End these names of clients without a credential
    #[arg(long, value_name = "NAME", value_parser = session_name, num_args = 1..)]
    #[arg(group = "selection", conflicts_with = "identity")]
    anonymous: Vec<SessionName>,
    /// End these rows of `names list`
    #[arg(long, value_name = "ROW", num_args = 1.., group = "selection", conflicts_with = "identity")]
    row: Vec<u64>,
    /// End the identity's suspended and renewed rows, so that it can open new names again
    #[arg(long, group = "selection", requires = "identity")]
    suspended: bool,
    /// End the rows that have had no session for this long, such as 30d, unless they are suspended
    #[arg(long, value_name = "TIME", value_parser = units::duration, group = "selection")]
    idle_for: Option<Duration>,
}

fn session_name(text: &str) -> Result<SessionName, ClientSettingsError> {
    check_session_name(text).map(|()| SessionName(text.to_owned()))
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (_, deadline) = args.node.target_within(args.wait)?;
    // A change must not be based on the table of a node that lags.
    let leader = NameTable::new(&deadline, Route::Leader);
    match &args.action {
        Action::List { identity, json } => listing(Admin(&*deadline), || {
            Ok(print(&NameTable::new(&deadline, Route::Direct).list(*identity)?, *json))
        }),
        Action::Keep(keep) if keep.names.is_empty() => {
            keep.run(leader, &deadline.excluding(read_names)?)
        }
        Action::Keep(keep) => keep.run(leader, &keep.names),
        Action::End(end) => end.run(leader),
    }
}

fn read_names() -> Result<Vec<SessionName>, Failure> {
    let invalid = |why: &dyn std::fmt::Display| Failure::usage(format!("standard input: {why}"));
    let mut lines = Lines::text(std::io::stdin(), LINE_BYTES_MAX);
    let mut names = Vec::new();
    while let Some((number, line)) = lines.next_line().map_err(|why| invalid(&why))? {
        let in_line = |why: &dyn std::fmt::Display| invalid(&format_args!("line {number}: {why}"));
        if names.len() == quorate_base::limits::NAME_ROOM_MAX {
            return Err(in_line(&"no cluster has this many names"));
        }
        if !line.is_empty() {
            let text = str::from_utf8(line).map_err(|why| in_line(&why))?;
            names.push(session_name(text).map_err(|why| in_line(&why))?);
        }
    }
    if names.is_empty() { Err(invalid(&"expected one name on each line")) } else { Ok(names) }
}

/// One row of each credential of the identity that is no longer valid.
fn earlier_credentials(
    table: NameTable<'_>,
    identity: IdentityName,
) -> Result<Vec<ListedName>, Failure> {
    let mut seen = BTreeSet::new();
    let mut rows = table.list(Some(identity))?;
    rows.retain(|row| {
        row.state != RowState::Active
            && seen.insert([row.credential, row.key].map(|it| Some(it?.0)))
    });
    Ok(rows)
}

/// The rows that a name has under those credentials.
fn earlier_rows(
    table: NameTable<'_>,
    identity: Option<IdentityName>,
    name: &SessionName,
    credentials: &[ListedName],
) -> Result<Vec<ListedName>, Failure> {
    credentials
        .iter()
        .filter_map(|like| table.find(identity, name, Some(like)).transpose())
        .collect()
}

fn no_row(name: &SessionName) -> Failure {
    Failure::refused(format!(
        "found no row for the name {}; check its spelling. If its identity key is gone or its row \
         is unowned, find the row in `quorate names list`, and pass it with --row",
        escape::quoted(&name.0)
    ))
}

fn ids(rows: &[ListedName]) -> String {
    rows.iter().map(|row| row.row.to_string()).collect::<Vec<_>>().join(" ")
}

impl Keep {
    fn run(&self, table: NameTable<'_>, names: &[SessionName]) -> Outcome {
        if self.row.is_some() && names.len() > 1 {
            return Err(Failure::usage("--row continues one row, so it takes one name"));
        }
        let credentials = earlier_credentials(table, self.identity)?;
        // All names are looked up first, so that a wrong one changes nothing.
        let rows = names.iter().map(|name| self.choose(table, name, &credentials));
        let rows = rows.collect::<Result<Vec<_>, _>>().inspect_err(|_| {
            complain(&"no name was kept, so do not end the suspended rows yet");
        })?;
        for (row, name) in rows.into_iter().zip(names) {
            let last = table.keep(row, self.identity, name)?.last;
            print_line(format!("kept {}: its last command is {last}", escape::text(&name.0)));
        }
        Ok(EXIT_DONE)
    }

    /// The id of the row that `name` continues.
    fn choose(
        &self,
        table: NameTable<'_>,
        name: &SessionName,
        credentials: &[ListedName],
    ) -> Result<u64, Failure> {
        let identity = self.identity;
        let shown = escape::quoted(&name.0);
        let current = table.find(Some(identity), name, None)?;
        let found = earlier_rows(table, Some(identity), name, credentials)?;
        let earlier = match self.row {
            // Another name's number would skip or repeat orders.
            Some(id) if !found.is_empty() && found.iter().all(|row| row.row != id) => {
                return Err(Failure::refused(format!(
                    "the name {shown} has row {}, and not row {id}; leave out --row",
                    ids(&found)
                )));
            }
            Some(id) => vec![table.row(id)?],
            None => found,
        };
        match (&earlier[..], current) {
            ([], None) => Err(no_row(name)),
            ([], Some(kept)) => Ok(kept.row),
            ([row], _)
                if row.state != RowState::Unowned
                    && row.identity.as_deref() != Some(identity.as_str()) =>
            {
                Err(Failure::refused(format!("row {} does not belong to {identity}", row.row)))
            }
            // A row without a command ends with its session, for which the change waits.
            ([row], Some(new)) if new.row != row.row && new.last > 0 => {
                Err(Failure::refused(format!(
                    "the name {shown} has reached command {} in row {}, and also command {} in the \
                 earlier row {}; check for repeated commands, and remove the row that does not \
                 match the journal with `quorate names end --row ROW`",
                    new.last, new.row, row.last, row.row
                )))
            }
            ([row], _) => Ok(row.row),
            (several, _) => Err(Failure::refused(format!(
                "the name {shown} has rows of several credentials ({}); compare `quorate names \
                 list {identity}` with the journal, and choose one with --row",
                ids(several)
            ))),
        }
    }
}

impl End {
    fn run(&self, table: NameTable<'_>) -> Outcome {
        let mut rows = self.select(table)?;
        rows.sort_by_key(|row| row.row);
        rows.dedup_by_key(|row| row.row);
        let in_use = table.end(&rows)?;
        print_line(format!("ended {}", counted(rows.len().saturating_sub(in_use.len()), "name")));
        if in_use.is_empty() || self.idle_for.is_some() {
            return Ok(EXIT_DONE);
        }
        Err(Failure::refused(format!(
            "these rows are in use, and stay: {}; stop their clients, and run the command again \
             when their sessions have expired",
            ids(&in_use)
        )))
    }

    fn select(&self, table: NameTable<'_>) -> Result<Vec<ListedName>, Failure> {
        if self.suspended || self.idle_for.is_some() {
            let is_idle = |row: &ListedName| {
                !row.open
                    && self.idle_for.is_some_and(|time| Duration::from_millis(row.idle_ms) >= time)
            };
            let mut rows = table.list(self.identity)?;
            rows.retain(|row| match row.state {
                RowState::Suspended => self.suspended,
                RowState::Renewed => self.suspended || is_idle(row),
                _ => is_idle(row),
            });
            return Ok(rows);
        }
        let mut rows = self.row.iter().map(|id| table.row(*id)).collect::<Result<Vec<_>, _>>()?;
        let credentials = self.identity.map(|identity| earlier_credentials(table, identity));
        let credentials = credentials.transpose()?.unwrap_or_default();
        for name in self.names.iter().chain(&self.anonymous) {
            let mut found = earlier_rows(table, self.identity, name, &credentials)?;
            found.extend(table.find(self.identity, name, None)?);
            if found.is_empty() {
                return Err(no_row(name));
            }
            rows.append(&mut found);
        }
        Ok(rows)
    }
}

fn print(rows: &[ListedName], as_json: bool) -> u8 {
    if as_json {
        return print_line(escape::json(&json!({"names": rows}).to_string()));
    }
    let cells = |row: &ListedName| {
        let used = match row.used_ns {
            _ if row.open => "open".to_owned(),
            0 => "-".to_owned(),
            ns => format!("{:.0}", jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(ns)),
        };
        let identity = escape::text(row.identity.as_deref().unwrap_or("-")).into_owned();
        [row.row.to_string(), identity, row.state.name().to_owned(), row.last.to_string(), used]
    };
    let headings = ["ROW", "IDENTITY", "STATE", "LAST COMMAND", "LAST USE"].map(str::to_owned);
    let lines: Vec<_> = [headings].into_iter().chain(rows.iter().map(cells)).collect();
    with_stdout(|out| print_table(out, &lines).map(|()| EXIT_DONE))
}
