use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::log::{LogReader, ReadOptions};
use quorate::service::Sequencer;
use quorate::testing::{Action, Rejected, Replay, ReplayError, ReplayOptions, Step};
use quorate::typed::Message;
use quorate::{Engine, Sequence};
use tempfile::TempDir;

use super::venue::{Command, FEED, Report, Venue};

const HOUR_MS: u64 = 3_600_000;

/// A node with small segments, and with session limits that are not the defaults.
fn start() -> (TempDir, Engine) {
    let folder = tempfile::tempdir().unwrap();
    let engine = Engine::builder(folder.path())
        .set("threads.idle", "park")
        .set("group.sessions_max", "17")
        .set("group.segment_bytes", "1048576")
        .set("group.window_bytes", "524288")
        .set("group.command_bytes_max", "131072")
        .open(Venue::default())
        .unwrap();
    (folder, engine)
}

fn execute(engine: &Engine, command: &Command) -> Option<Sequence> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes).unwrap();
    engine.execute(&bytes, Duration::from_secs(60)).ok().map(|done| done.sequence)
}

/// Fills a segment with commands that the service cannot decode.
fn fill_segment(engine: &Engine) {
    for _ in 0..9 {
        engine.execute(&vec![9; 130_000], Duration::from_secs(60)).unwrap_err();
    }
}

fn commands(replay: &mut Replay<Venue>) -> Result<Vec<Step<Venue>>, ReplayError> {
    let mut steps: Vec<_> =
        std::iter::from_fn(|| replay.step().transpose()).collect::<Result<_, _>>()?;
    steps.retain(|step| matches!(step.action, Action::Commands { .. }));
    Ok(steps)
}

fn error_of(path: &Path, venue: Venue) -> String {
    Replay::open(path, venue).and_then(|mut it| commands(&mut it)).unwrap_err().to_string()
}

#[test]
fn steps_have_typed_commands_results_and_messages() {
    let (folder, engine) = start();
    let data = folder.path().join("node-0");
    let first = execute(&engine, &Command::Place(HOUR_MS)).unwrap();
    engine.snapshot().unwrap();
    execute(&engine, &Command::Place(0));
    let last = execute(&engine, &Command::Place(HOUR_MS)).unwrap();
    let mut live = Replay::open(&data, Venue::default()).unwrap();
    assert_eq!(commands(&mut live).unwrap()[0].sequence, first);
    engine.stop();

    let (mut reader, mut logged) =
        (LogReader::open(&data, ReadOptions::default()).unwrap(), vec![]);
    while let Some(entry) = reader.next_frame().unwrap() {
        assert_eq!(entry.session().is_some(), entry.commands().count() == 1);
        logged.extend(entry.commands().map(|bytes| Command::decode(bytes).unwrap()));
    }
    assert_eq!(logged, [HOUR_MS, 0, HOUR_MS].map(Command::Place));

    let mut replay = Replay::open(&data, Venue::default()).unwrap();
    let [placed, refused, _] = &commands(&mut replay).unwrap()[..] else { panic!() };
    assert_eq!((placed.commands(), placed.events()), (vec![Command::Place(HOUR_MS)], vec![1]));
    assert_eq!(placed.published::<Report>(FEED), [Report::Placed(1)]);
    assert_eq!(refused.result(), Err(Rejected::Service("no lifetime".to_owned())));
    assert!(
        refused.to_string().contains(r#"sends {"Place":0}; rejected: "no lifetime""#),
        "{refused}"
    );
    assert_eq!(replay.state().orders.len(), 2);

    let after = |entry| {
        Replay::open_with(&data, Venue::default(), &ReplayOptions::default().after(Sequence(entry)))
    };
    for (entry, orders) in [(first.0 - 1, 0), (first.0, 1), (last.0 - 1, 1), (last.0, 2)] {
        let replay = after(entry).unwrap();
        assert_eq!((replay.sequence().0, replay.state().orders.len()), (entry, orders));
    }
    assert!(after(1000).unwrap_err().reason.contains("before entry 1000"));
}

#[test]
fn other_service_or_other_results_are_refused() {
    let (folder, engine) = start();
    let data = folder.path().join("node-0");
    execute(&engine, &Command::Place(HOUR_MS));
    engine.snapshot().unwrap();
    engine.stop();
    let error = Replay::open(&data, Sequencer::new()).unwrap_err();
    assert!(error.reason.contains("belongs to service"), "{error}");
    assert!(error_of(folder.path(), Venue::default()).contains("no log segments"));

    let mut changed = Venue::default();
    changed.last.set(100);
    let error = error_of(&data, changed.clone());
    assert!(error.contains("recorded"), "{error}");
    let mut replay =
        Replay::open_with(&data, changed.clone(), &ReplayOptions::default().unchecked()).unwrap();
    assert_eq!(commands(&mut replay).unwrap()[0].events(), [101]);
    fs::remove_file(data.join("snapshots/.replay-hashes")).unwrap();
    assert!(error_of(&data, changed).contains("differs from the node's snapshot"));
    fs::write(data.join("snapshots/.replay-settings"), "group.sessions_max 0\n").unwrap();
    assert!(error_of(&data, Venue::default()).contains("group.sessions_max"));
}

#[test]
fn backup_replays_from_its_oldest_snapshot_and_damage_is_an_error() {
    let (folder, engine) = start();
    for _ in 0..2 {
        execute(&engine, &Command::Place(HOUR_MS));
        fill_segment(&engine);
        engine.snapshot().unwrap();
    }
    execute(&engine, &Command::Place(HOUR_MS));
    engine.stop();
    let mut program = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    program.args(["backup", "--config", "engine.toml", "--to", "backup"]).current_dir(&folder);
    let output = program.output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let backup = folder.path().join("backup");
    let mut replay = Replay::open(&backup, Venue::default()).unwrap();
    assert_eq!(replay.state().orders.len(), 1);
    let events: Vec<_> = commands(&mut replay).unwrap().iter().flat_map(Step::events).collect();
    assert_eq!(events, [2, 3]);
    let too_early =
        Replay::open_with(&backup, Venue::default(), &ReplayOptions::default().after(Sequence(1)));
    assert!(too_early.unwrap_err().reason.contains("no usable snapshot"));

    let files = fs::read_dir(&backup).unwrap().map(|file| file.unwrap().path());
    let last: PathBuf =
        files.filter(|path| path.extension().is_some_and(|it| it == "qlog")).max().unwrap();
    let mut bytes = fs::read(&last).unwrap();
    bytes[50_000] ^= 1;
    fs::write(&last, bytes).unwrap();
    assert!(error_of(&backup, Venue::default()).contains("after entry"));
    fs::remove_file(last).unwrap();
    assert!(error_of(&backup, Venue::default()).contains("manifest"));
}
