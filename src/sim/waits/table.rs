//! Compares measured waits with the recorded ones, and records them with `QUORATE_BLESS=1`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

const HEADER: &str = "least_ms\tgoal_ms\t0.1.7_ms\twait_ms\tset-up\n";
/// A row may always grow by this much, because the threads' random delays add up to a few milliseconds.
const SLACK_MS: u64 = 10;

/// One set-up and its wait.
#[derive(Clone, Debug)]
pub(super) struct Row {
    /// The drawn conditions in words. It identifies the row.
    pub(super) set_up: String,
    /// The least wait that the set-up allows, or the bound that the manual states for it.
    pub(super) least_ms: u64,
    /// The longest wait that we aim for.
    pub(super) goal_ms: u64,
    pub(super) wait_ms: u64,
}

/// The figures of a recorded row.
#[derive(Clone, Copy)]
struct Recorded {
    /// The wait with the rules of release 0.1.7, or when the row was added.
    first_ms: u64,
    wait_ms: u64,
}

fn parse(text: &str) -> BTreeMap<&str, Recorded> {
    let rows = text.lines().skip(1).map(|line| {
        let cells: Vec<_> = line.split('\t').collect();
        let number = |column: usize| cells[column].parse().expect("the column has a number");
        (cells[4], Recorded { first_ms: number(2), wait_ms: number(3) })
    });
    rows.collect()
}

const fn has_grown(before_ms: u64, wait_ms: u64) -> bool {
    4 * wait_ms > 5 * before_ms && wait_ms > before_ms + SLACK_MS
}

fn render(rows: &[Row], recorded: &BTreeMap<&str, Recorded>) -> String {
    let mut text = HEADER.to_owned();
    for Row { set_up, least_ms, goal_ms, wait_ms } in rows {
        let first_ms = recorded.get(set_up.as_str()).map_or(*wait_ms, |it| it.first_ms);
        writeln!(text, "{least_ms}\t{goal_ms}\t{first_ms}\t{wait_ms}\t{set_up}").expect("a string");
    }
    text
}

/// One line for each row that has grown by more than a quarter, is new, or is gone.
fn differences(rows: &[Row], recorded: &BTreeMap<&str, Recorded>) -> Vec<String> {
    let changed = rows.iter().filter_map(|row| match recorded.get(row.set_up.as_str()) {
        None => Some(format!("not recorded: {}", row.set_up)),
        Some(before) => has_grown(before.wait_ms, row.wait_ms)
            .then(|| format!("{} ms, up from {} ms: {}", row.wait_ms, before.wait_ms, row.set_up)),
    });
    let gone = recorded.keys().filter(|set_up| rows.iter().all(|row| row.set_up != **set_up));
    changed.chain(gone.map(|set_up| format!("no longer drawn: {set_up}"))).collect()
}

/// Prints the rows, and panics if they differ from those in `benches/waits/PART.tsv`.
pub(super) fn check(part: &str, rows: &[Row]) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../benches/waits");
    let path = folder.join(format!("{part}.tsv"));
    // Without the file, every row is reported as new.
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let recorded = parse(&text);
    let table = render(rows, &recorded);
    let missed = rows.iter().filter(|row| row.wait_ms > row.goal_ms).count();
    println!("{table}{part}: {missed} of {} rows miss their goal", rows.len());
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::create_dir_all(&folder).expect("the folder can be created");
        std::fs::write(&path, table).expect("the table can be written");
        return;
    }
    let differences = differences(rows, &recorded).join("\n");
    assert!(
        differences.is_empty(),
        "{differences}\nMend the cause. To accept these rows instead, run `QUORATE_BLESS=1 cargo \
         waits`, and give the reason in the commit."
    );
}

#[test]
fn check_reports_rows_that_grow_by_over_a_quarter_appear_or_vanish() {
    let row =
        |set_up: &str, wait_ms| Row { set_up: set_up.into(), least_ms: 1, goal_ms: 2, wait_ms };
    let before = [row("a", 400), row("b", 400), row("c", 4), row("d", 400)];
    let text = render(&before, &BTreeMap::new());
    let after = [row("a", 500), row("b", 501), row("c", 14), row("e", 1)];
    assert_eq!(
        differences(&after, &parse(&text)),
        ["501 ms, up from 400 ms: b", "not recorded: e", "no longer drawn: d"]
    );
}
