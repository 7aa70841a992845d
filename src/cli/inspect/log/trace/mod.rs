//! `trace`: what happened to a command.
//!
//! `start` finds the first entry with a `term`, and `entry` reads what the engine knows of it. `replay`
//! then runs the service from the nearest snapshot, and `story` picks what concerns the command.
//! Where no replay is possible, `stored` shows the messages that the node has kept.

mod backups;
mod encodings;
pub(crate) mod entry;
mod event;
mod guard;
mod party;
mod replay;
mod search;
mod start;
mod stored;
mod story;
mod term;

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::counted;
use quorate_base::types::{Nanos, Sequence, Timestamp};
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_machine::service::IdentityName;
use quorate_machine::testing::Action;
use quorate_machine::testing::probe::Probe;
use quorate_runtime::node::player::Start;
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use self::backups::Backups;
use self::entry::Command;
use self::event::Event;
use self::party::Party;
use self::replay::{Applied, Replay, Started, Unavailable};
use self::search::{Search, Wanted};
use self::story::Story;
use self::term::Term;
use super::args::Source;
use super::coverage::{LateStart, is_archive};
use super::get::gone;
use super::parse::{number, time};
use super::printer::Printer;
use super::render;
use super::senders::Senders;
use crate::codec::Codec;
use crate::failure::{Failure, Outcome};
use crate::program::{NAME, OWN_CODEC};
use crate::slow::Recorders;

/// The value of PATH if it is left out.
const NO_PATH: &str = "-";

/// Show what happened to a command or an order, and why it was slow
///
/// Shows the command, its sender, what it waited for, and the later entries that mention it. The service's own program also
/// shows the reply or rejection, and the messages and calls, by replaying the log from the nearest snapshot. That program reads
/// its node's log if PATH is left out. Exits with 1 if the command is not in the log.
#[derive(clap::Args)]
#[command(mut_arg("path", |arg| {
    arg.index(1).required(false).default_value(NO_PATH).hide_default_value(true)
}))]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log trace cluster/node-0 ORD4711
  quorate-log trace cluster/node-0 amount=4242 --since 09:30
  quorate-log trace cluster/node-0 64 --also cluster/node-1
  quorate-log trace cluster/node-0 --session 2 --client-sequence 3 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// A value, such as an order's id; FIELD=VALUE; or the number of an entry.
    /// In `quorate-log`, a value of digits needs a leading =
    #[arg(index = 2, conflicts_with = "session")]
    what: Option<String>,
    /// Read a number only as that of an entry, which saves the search
    #[arg(long, conflicts_with = "session")]
    entry: bool,
    /// Find the command by its session id, with --client-sequence
    #[arg(long, value_name = "ID", requires = "client_sequence")]
    session: Option<u64>,
    /// The client's sequence number of the command
    #[arg(long, value_name = "NUMBER", requires = "session")]
    client_sequence: Option<u64>,
    /// Look for the value only in the commands of this identity or client name
    #[arg(long, value_name = "NAME")]
    sender: Option<String>,
    /// Start at this time: 2026-11-22T09:30:00Z, 09:30 (today, UTC) or "2 hours ago"
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// End at this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Show at most this many later entries; with 0, the replay ends at the command
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20)]
    limit: u64,
    /// Also read this archive, which leads up to PATH [default: the configured one, if --since or --entry needs it]
    #[arg(long, value_name = "DIR")]
    archive: Option<PathBuf>,
    /// Start the replay in this backup, which the log continues, or in one from this directory of backups
    #[arg(long, value_name = "DIR")]
    backup: Option<PathBuf>,
    /// Also query the other members; the node at PATH must be running
    #[arg(long)]
    nodes: bool,
    #[command(flatten)]
    recorders: Recorders,
}

impl Args {
    /// A value alone never leads into the archive, where a reused id would find a much older order.
    fn reaches_before(&self, start: LateStart, what: Option<&str>) -> bool {
        let entry = what.filter(|_| self.entry).and_then(number);
        start.misses(self.since) || entry.is_some_and(|entry| entry < start.sequence)
    }

    /// Whether the only word, if there is one, names the command instead of the log.
    pub fn lacks_path(&self) -> bool {
        let is_absent = self.source.path() == Path::new(NO_PATH);
        if self.session.is_some() {
            is_absent
        } else {
            self.what.is_none() && !is_absent && !self.source.path().is_dir()
        }
    }
}

/// `settings` name the log if the arguments do not. `new_service` creates the program's own.
pub fn run(
    args: &Args,
    settings: Option<&Settings>,
    new_service: &dyn Fn() -> Option<Probe>,
) -> Outcome {
    let mut path = args.source.path();
    let mut what = args.what.as_deref();
    if let Some(settings) = settings.filter(|_| args.lacks_path()) {
        what = path.to_str().filter(|_| args.session.is_none());
        path = &settings.node.data_dir;
    }
    if args.session.is_none() && what.is_none_or(|what| Term::parse(what, None).value.is_empty()) {
        return Err(Failure::usage(
            "after the log's path, name an entry, a value or FIELD=VALUE, or pass --session",
        ));
    }
    args.recorders.operator()?;
    let mut source = args.source.beside(path);
    // The commit of an archive's last entries is recorded in a segment that is still on the node.
    source.uncommitted |= is_archive(path);
    if let Some(archive) = &args.archive {
        source.join(archive)?;
    } else if let Some(archive) = configured_archive(settings, path)
        && LateStart::of(&source.open()?).is_some_and(|start| args.reaches_before(start, what))
        && let Err(why) = source.join(archive)
    {
        complain(&format_args!("warning: the archive is not read: {why}"));
    }
    let source = &source;
    let out = &mut guard::install(source.json)?;
    // Even the service's constructor may print, so it follows the guard.
    if let Some(service) = new_service() {
        OWN_CODEC.get_or_init(|| Codec::custom(service));
    }
    source.read(|_, reader| {
        let backups = &match &args.backup {
            Some(path) => Backups::at(path, &mut open_continuation(source, settings)?),
            None => Backups::default(),
        };
        // An archive may not record its service, and a backup may lack the log's newest schema.
        let own = Printer::of(path);
        let backup = backups.newest_first().next().filter(|_| own.service.is_none());
        let printer = &backup.map_or(own, Printer::of);
        let story = Story::new(printer, Vec::new());
        let directories = [path].into_iter().chain(backups.newest_first());
        let mut tracer = Tracer {
            backups,
            args,
            settings,
            new_service,
            source,
            out,
            reader,
            story,
            senders: Senders::new(directories, settings.map(state_limits)),
            skipped: Vec::new(),
            code: EXIT_DONE,
            reached: None,
        };
        tracer.trace(what.unwrap_or_default())?;
        tracer.out.flush()?;
        Ok(tracer.code)
    })
}

fn configured_archive<'a>(settings: Option<&'a Settings>, log: &Path) -> Option<&'a Path> {
    settings?.retention.archive.as_deref().filter(|_| log.is_dir() && !is_archive(log))
}

/// The archive may hold the entries between a backup and the log, even if it is not searched.
fn open_continuation(source: &Source, settings: Option<&Settings>) -> Result<LogReader, Failure> {
    let mut reader = source.open_with(ReadOptions::default())?;
    let archive = configured_archive(settings, source.path());
    // An archive that does not fit leaves a gap after the backups, which is reported.
    if let Some(archive) = archive.and_then(|path| reader.check_archive(path).ok()) {
        reader.join(archive).map_err(Failure::failed)?;
    }
    Ok(reader)
}

struct Tracer<'a> {
    backups: &'a Backups,
    args: &'a Args,
    settings: Option<&'a Settings>,
    new_service: &'a dyn Fn() -> Option<Probe>,
    source: &'a Source,
    out: &'a mut dyn Write,
    reader: &'a mut LogReader,
    story: Story<'a>,
    senders: Senders,
    /// The entries that were last listed as skipped. Another search may find them again.
    skipped: Vec<u64>,
    code: u8,
    /// The last entry that a search or the replay has read. A copy or a follower may end early.
    reached: Option<(u64, Timestamp)>,
}

impl Tracer<'_> {
    fn print(&mut self, events: impl IntoIterator<Item = Event>) -> io::Result<()> {
        events.into_iter().try_for_each(|event| event.print(self.out, self.source.json))
    }

    fn trace(&mut self, what: &str) -> io::Result<()> {
        let late = LateStart::of(self.reader).filter(|start| start.misses(self.args.since));
        self.print(late.map(|start| Event::new("log begins", start.to_json())))?;
        // Scripts rely on `quorate-log` to read a number as an entry, and to fail if that is no command.
        let may_be_value = NAME.get().is_some() && !self.args.entry;
        let found = match (self.args.session.zip(self.args.client_sequence), number(what)) {
            (Some((session, number)), _) => entry::by_session(self.reader, session, number),
            (None, Some(sequence)) if may_be_value => return self.trace_number(what, sequence),
            (None, Some(sequence)) if self.args.entry => return self.show_from(Sequence(sequence)),
            (None, Some(sequence)) => entry::by_sequence(self.reader, sequence),
            (None, None) if self.args.entry => {
                return Err(Failure::usage("--entry needs a number").into());
            }
            (None, None) => {
                let first = self.find_value(what)??;
                return self.show_from(first);
            }
        };
        let is_found = matches!(found, Ok(Some(_)));
        if !what.is_empty() && (!is_found || self.story.printer.decodes()) {
            complain(&format_args!(
                "{what} is read as the number of an entry; for an order's id, pass ={what}"
            ));
        }
        let absent = self.no_such("command");
        let command = found.map_err(|error| gone(self.reader, &error))?.ok_or(absent)?;
        self.show(&command)
    }

    fn no_such(&self, noun: &str) -> Failure {
        let failure = Failure::finding(format_args!("no such {noun} in this log"));
        match LateStart::of(self.reader) {
            Some(start) => failure.hint(start.warning()),
            None => failure,
        }
    }

    /// A number may be both an entry and a value. Each gets its trace, because a guess could show the wrong order.
    fn trace_number(&mut self, what: &str, sequence: u64) -> io::Result<()> {
        let heading = |kind: &str| Event::new("read as", json!({ kind: what }));
        // The search for the value reports any damage.
        let is_entry = !what.starts_with('0')
            && self.args.sender.is_none()
            && entry::is_for_service(self.reader, Sequence(sequence));
        if is_entry {
            self.print([heading("entry")])?;
            self.show_from(Sequence(sequence))?;
        }
        let first = match self.find_value(what)? {
            Err(_) if is_entry => return Ok(()),
            found => found?,
        };
        if is_entry {
            if !self.source.json {
                writeln!(self.out)?;
            }
            self.print([heading("field")])?;
        }
        self.show_from(first)
    }

    fn show_from(&mut self, first: Sequence) -> io::Result<()> {
        let command = entry::by_sequence(self.reader, first.0);
        if let Some(command) = command.map_err(|error| gone(self.reader, &error))? {
            return self.show(&command);
        }
        if !entry::is_for_service(self.reader, first) && self.story.terms.is_empty() {
            return Err(self.no_such("command, timer or result of a call").into());
        }
        // Only a replay can describe any other entry.
        let Some((replay, applied)) = self.replay_through(first, "entry")? else {
            return self.show_later(first.0, None);
        };
        self.story.started.extend(applied.finishes);
        let events = self.story.later(&applied, |_| None);
        self.print(events)?;
        self.show_later(first.0, Some(replay))
    }

    fn show(&mut self, command: &Command) -> io::Result<()> {
        let replay = self.show_first(command)?;
        self.show_later(command.header.sequence().0, replay)
    }

    /// Replays up to and including an entry. If that is impossible, it shows why, and the stored messages.
    fn replay_through(
        &mut self,
        entry: Sequence,
        noun: &str,
    ) -> io::Result<Option<(Replay, Applied)>> {
        let why = match self.open_replay(Some(entry)) {
            Ok(mut replay) => match replay.approach(entry).and_then(|()| replay.step()) {
                Ok(Some(applied)) => return Ok(Some((replay, applied))),
                Ok(None) => format!("the {noun} is not known to be committed"),
                Err(failure) => {
                    self.code = self.code.max(failure.report());
                    "the replay has failed".to_owned()
                }
            },
            Err(why) => why.to_string(),
        };
        self.show_stored(entry, &why).map(|()| None)
    }

    /// Restores the last snapshot before `entry`. Without one, it starts as early as possible.
    /// A backup takes the place of the log's own start only if it is at least as good.
    fn open_replay(&self, entry: Option<Sequence>) -> Result<Replay, Unavailable> {
        let own = self.replay_in(self.source, entry);
        if !self.source.path().is_dir() {
            return own;
        }
        let own_start = own.as_ref().ok().map(Replay::next_entry);
        let mut failure = None;
        for backup in self.backups.leading_to(entry) {
            if backup.diverges && own.is_ok() {
                continue;
            }
            match self.replay_in_backup(&backup.path, entry) {
                Ok(replay) => {
                    let start = replay.next_entry();
                    let is_better =
                        |own: Sequence| if entry.is_some() { own > start } else { own < start };
                    return if own_start.is_some_and(is_better) { own } else { Ok(replay) };
                }
                Err(why) => failure = failure.or(Some(why)),
            }
        }
        if let (Ok(_), Some(Unavailable::Replay(why))) = (&own, &failure) {
            complain(&format_args!("warning: the replay does not start in a backup: {why}"));
        }
        own.map_err(|why| failure.unwrap_or(why))
    }

    fn replay_in(&self, source: &Source, entry: Option<Sequence>) -> Result<Replay, Unavailable> {
        let start = Start {
            after: entry.map(|entry| Sequence(entry.0.saturating_sub(1))),
            // A search would otherwise replay the whole log.
            uses_history: entry.is_some() || self.args.since.is_some(),
        };
        let service = (self.new_service)();
        Replay::open(source, self.story.printer, service, self.settings, start, self.open_stored())
    }

    fn replay_in_backup(
        &self,
        backup: &Path,
        entry: Option<Sequence>,
    ) -> Result<Replay, Unavailable> {
        let mut replay = self.replay_in(&Source::at(backup), entry).map_err(|why| match why {
            Unavailable::Replay(why) => {
                Unavailable::Replay(format!("in {}, {why}", backup.display()).into())
            }
            why => why,
        })?;
        let log = open_continuation(self.source, self.settings);
        replay.continuation = Some(log.map_err(|error| Unavailable::Replay(error.into()))?);
        Ok(replay)
    }

    /// The command, and the index of the term that it has.
    fn search(&mut self, wanted: &Wanted, from: u64) -> io::Result<Option<(Command, usize)>> {
        let hit = Search {
            source: self.source,
            printer: self.story.printer,
            senders: &self.senders,
            wanted,
            from,
            until: self.args.until,
        }
        .run()?;
        self.reached = hit.last.or(self.reached);
        for problem in &hit.problems {
            render::problem(self.out, self.source.json, problem)?;
            self.code = self.code.max(problem.what.code(false));
        }
        if !hit.skipped.is_empty() && hit.skipped != self.skipped {
            self.print([Event::skipped(&hit.skipped, hit.skipped_count)])?;
            self.skipped = hit.skipped;
        }
        let Some(best) = hit.best else { return Ok(None) };
        let command = entry::by_sequence(self.reader, best.entry)
            .map_err(|error| gone(self.reader, &error))?;
        Ok(command.map(|command| (command, best.term)))
    }

    /// The lines of a command, and its sender's identity if that is known.
    fn describe(&mut self, command: &Command) -> (Vec<Event>, Option<String>) {
        let client = self.senders.of(self.reader, command.prefix.session.get());
        let events = self.story.commands(&command.parts, client.as_ref().map(|(name, _)| &**name));
        (events, client.and_then(|(name, is_identity)| is_identity.then_some(name)))
    }

    /// Returns the replay, which stands after the command, if one is possible.
    fn show_first(&mut self, command: &Command) -> io::Result<Option<Replay>> {
        let path = self.source.path();
        let sequence = command.header.sequence();
        let time = command.header.timestamp();
        let origin =
            entry::origin(self.reader, command).map_err(|error| gone(self.reader, &error))?;
        // The command comes before the replay, in which the service may panic on it.
        let (described, mut identity) = self.describe(command);
        self.print(origin.into_iter().chain(described))?;

        let mut replay = None;
        if let Some((opened, applied)) = self.replay_through(sequence, "command")? {
            self.show_result(replay.insert(opened), &applied, command, &mut identity)?;
        }
        let sender = Party::of(command.prefix.session.get(), identity.as_deref(), None);
        self.story.follow_ids(&command.parts, sender);

        let period = time.0.saturating_sub(Nanos::SECOND)..u64::MAX;
        let collected =
            self.args.recorders.collect(Some(path), Some(self.reader.group()), &period)?;
        self.story.slow = collected.records;
        let mut waits = self.story.waits(sequence, time, Some(command.prefix.session.get()));
        if waits.is_empty() && collected.nodes > 0 && collected.overwritten.is_empty() {
            let nodes = counted(collected.nodes, "node");
            let text = format!(
                "none of 1 ms or more is recorded on the {nodes} read; only the term's leader records waits (see --remote)"
            );
            waits.push(Event::new("no wait", json!({ "text": text })));
        }
        let reader = &mut self.source.open()?;
        let mut events = entry::replication(self.args, path, reader, command)
            .map_err(|error| gone(reader, &error))?;
        if !self.source.json && !waits.is_empty() {
            events.retain(|event| event.detail.get("recorded_every").is_none());
        }
        self.print(waits.into_iter().chain(events))?;
        Ok(replay)
    }

    fn show_result(
        &mut self,
        replay: &mut Replay,
        applied: &Applied,
        command: &Command,
        identity: &mut Option<String>,
    ) -> io::Result<()> {
        if self.args.backup.is_some() && applied.entry.time != command.header.timestamp() {
            return Err(Failure::usage(
                "--backup has another entry with this number, so it is of another history",
            )
            .into());
        }
        let mut events = vec![Event::new("replayed", replay.basis.take())];
        // The session may have started in the backup from which the replay comes.
        if let (None, Some(name)) =
            (&identity, applied.entry.identity.as_ref().map(IdentityName::as_str))
        {
            events.push(Event::new("sender", json!({ "value": name })));
            *identity = Some(name.to_owned());
        }
        if !matches!(applied.entry.action, Action::Commands { .. }) {
            events.push(no_result("the engine did not pass this entry to the service"));
        }
        events.extend(self.story.results(applied, true));
        self.print(events)
    }

    fn show_later(&mut self, mut after: u64, mut replay: Option<Replay>) -> io::Result<()> {
        guard::IS_ANSWERED.store(self.code == EXIT_DONE, Relaxed);
        let mut stored = None;
        let mut logged = VecDeque::new();
        for shown in 1..=self.args.limit {
            let mut events = Vec::new();
            if let Some(replay) = &mut replay {
                events = self.next_replayed(replay)?;
                after = after.max(replay.next_entry().0 - 1);
            }
            // A replay ends at the commit position.
            if events.is_empty() && (replay.is_none() || self.source.uncommitted) {
                replay = None;
                if logged.is_empty() {
                    let stored = stored.get_or_insert_with(|| self.open_stored());
                    logged.extend(self.next_logged(stored, &mut after, self.args.limit)?);
                }
                events = logged.pop_front().unwrap_or_default();
            }
            if events.is_empty() {
                let values: BTreeSet<_> = self
                    .story
                    .terms
                    .iter()
                    .chain(&self.story.guesses)
                    .map(|term| term.value.clone())
                    .collect();
                let end = |(sequence, time)| Event {
                    what: "searched to",
                    time: Some(time),
                    detail: json!({ "sequence": sequence, "for": values }),
                };
                return self.print(self.reached.map(end));
            }
            if !self.source.json {
                writeln!(self.out)?;
            }
            self.print(events)?;
            if shown == self.args.limit {
                complain(&format_args!("stopped at -n {shown}; more entries may follow"));
            }
        }
        Ok(())
    }

    fn next_replayed(&mut self, replay: &mut Replay) -> io::Result<Vec<Event>> {
        while self.story.is_open()
            && let Some(applied) = replay.step()?
            && self.args.until.is_none_or(|until| applied.entry.time < until)
        {
            self.reached = Some((applied.entry.sequence.0, applied.entry.time));
            let client = |session| Some(entry::client(self.reader, session)?.0);
            let events = self.story.later(&applied, client);
            let is_open = |started: &Started| match started {
                Started::Call(event) => replay.is_unfinished(*event),
                Started::Timer(_) => applied.finishes != Some(*started),
            };
            self.story.started.retain(is_open);
            self.story.foreign.retain(is_open);
            if !events.is_empty() {
                return Ok(events);
            }
        }
        Ok(Vec::new())
    }
}

fn no_result(why: &str) -> Event {
    Event::new("no result", json!({ "text": why }))
}
