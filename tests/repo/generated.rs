//! Generates the tables of the status pages and of the FIX gateway file from doc comments, and the limits
//! page's numbers from constants. `QUORATE_BLESS=1 cargo rules` rewrites the pages.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use super::source::{files, relative, root};

const END_OF_TABLE: &str = "<!-- End of the generated table -->";
const SECOND_NS: u64 = 1_000_000_000;
const STATUS_PAGE: &str = "docs/reference/status.md";
const INTERNAL_STATUS_PAGE: &str = "docs/internals/status.md";

/// The status keys that are described on the contributors' page, with the keys within them.
const INTERNAL_KEYS: &str = "control_dropped histories.forks histories.can_rejoin \
    histories.can_restart snapshot.answered catch_up.taken_bytes catch_up.served_bytes \
    catch_up.refused retention.members disk.segments_blocked disk.recycled_segments \
    disk.write_mode disk.write_mode_reason disk.io_uring_batches disk.probed disk.full_bytes \
    event_outputs group_stop restart.instance restart.under_way restart.claimed \
    restart.never_leads member_transports";

/// The statistics that the manual describes as metrics. Their keys are on the contributors' page too.
const STATISTICS: &str = "latency elections scrub slow_requests memory_bytes missing_code \
    sites[].lag_entries sites[].lag_seconds snapshot.backlog_bytes disk.free_inodes \
    clock.max_error_us clock.estimated_error_us keys.refused subscribers.stalled \
    subscribers.messages output_history.missing output_history.lost output_history.filled \
    health.core_cycle_age_ms health.apply_lag_ms session_names";

/// The objects that need no row, because the rows of their keys say everything.
const PLAIN_OBJECTS: &str = "durability positions snapshot catch_up retention disk clock \
    service_version restart keys upgrade health";

/// The counters that the manual describes. The contributors' page has all of them.
const OPERATORS_COUNTERS: &str = "applied_sequence quorum_losses duplicates forwarded naks_sent \
    bad_frames send_failures dropped_garbage dropped_group dropped_kernel multicasts_received \
    shared_memory_clients intake_limit cluster_time";

#[test]
fn status_pages_are_current() {
    let types = read("src/admin/status.rs") + &read("src/admin/sites.rs");
    let mut rows = String::new();
    write_keys(&mut rows, &types, "Status", "", &mut BTreeMap::new());
    let internal = || INTERNAL_KEYS.split(' ').chain(STATISTICS.split(' '));
    for key in internal().chain(PLAIN_OBJECTS.split(' ')) {
        assert!(rows.contains(&format!("| `{key}` |")), "the status has no key {key}");
    }
    let mut keys = String::from("| Key | Meaning |\n|---|---|\n");
    let mut internal_keys = keys.clone();
    for row in rows.split_inclusive('\n') {
        let key = row.split('`').nth(1).unwrap();
        if internal().any(|outer| is_within(key, outer)) {
            internal_keys.push_str(row);
        } else if !PLAIN_OBJECTS.split(' ').any(|object| object == key) {
            keys.push_str(row);
        }
    }

    let mut counters = String::from("| Name | Meaning |\n|---|---|\n");
    let mut internal_counters = String::from("| Name | Meaning | Written by |\n|---|---|---|\n");
    for field in fields(&read("src/engine/base/link/counters.rs"), "\nshared_words! {\n") {
        let parts = field.doc.rsplit_once(" (");
        let parts = parts.and_then(|(meaning, rest)| Some((meaning, rest.split_once(')')?.0)));
        let Some((meaning, thread)) = parts else {
            panic!("the comment on the counter {} must end with its (thread)", field.key)
        };
        if OPERATORS_COUNTERS.split(' ').any(|name| name == field.key) {
            writeln!(counters, "| `{}` | {meaning}. |", field.key).unwrap();
        }
        writeln!(internal_counters, "| `{}` | {meaning}. | {thread} |", field.key).unwrap();
    }
    for name in OPERATORS_COUNTERS.split(' ') {
        assert!(counters.contains(&format!("| `{name}` |")), "there is no counter {name}");
    }

    for (path, keys, counters) in
        [(STATUS_PAGE, keys, counters), (INTERNAL_STATUS_PAGE, internal_keys, internal_counters)]
    {
        let page = with_table(&read(path), "src/admin/status.rs", &keys);
        assert_current(path, &with_table(&page, "src/engine/base/link/counters.rs", &counters));
    }
}

/// Whether `key` is `outer`, or a key of that object or of the objects in that list.
fn is_within(key: &str, outer: &str) -> bool {
    key.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

#[test]
fn a_metric_on_the_status_page_reads_the_key_of_its_row() {
    let source = read("src/monitoring/http/metrics.rs");
    let page = read(STATUS_PAGE) + &read(INTERNAL_STATUS_PAGE);
    let rows: Vec<_> = page.lines().filter_map(|row| row.split_once("Metric: `quorate_")).collect();
    assert!(!rows.is_empty(), "the status page names no metric");
    for (before, after) in rows {
        let key = before.split('`').nth(1).unwrap();
        let name = format!("\"{}\",", after.split('`').next().unwrap());
        let mut calls = source.split(".metric(").map(str::trim_start);
        let call = calls.find(|call| call.starts_with(&name)).unwrap_or_default();
        let statement = call.split(";\n").next().unwrap().trim_end_matches([')', '"']);
        let field = statement.rsplit(['.', '"', '(']).next();
        assert_eq!(field, key.rsplit('.').next(), "the metric {name} does not read {key}");
    }
}

#[test]
fn limits_page_is_current() {
    let page = read("docs/reference/limits.md");
    let paths: Vec<_> = files("src", "rs").iter().map(|file| relative(file)).collect();
    let rows = page.lines().map(|row| with_constants(row, |name| constant(&paths, name)) + "\n");
    assert_current("docs/reference/limits.md", &rows.collect::<String>());
}

#[test]
fn fix_file_page_is_current() {
    let source = read("src/fix-gateway/config.rs");
    let shared = fields(&read("src/fix-gateway/defaults.rs"), "struct Defaults {\n");
    let shared: Vec<_> = shared.iter().map(|field| format!("`{}`", field.key)).collect();
    let (last, others) = shared.split_last().unwrap();
    let shared = format!("The table `[defaults]` takes {} and {last}.\n", others.join(", "));

    let gateway = fields(&source, "struct Fields {\n");
    let mut counterparty = fields(&source, "struct Counterparty {\n");
    let connect = counterparty.iter().position(|field| field.key == "connect").unwrap();
    let dialling = counterparty.split_off(connect);

    let mut page = read("docs/reference/fix-file.md");
    page = with_table(&page, "src/fix-gateway/defaults.rs", &shared);
    for (part, keys) in
        [("gateway", gateway), ("counterparty", counterparty), ("dialling", dialling)]
    {
        page = with_table(
            &page,
            &format!("src/fix-gateway/config.rs ({part})"),
            &settings_table(&keys),
        );
    }
    assert_current("docs/reference/fix-file.md", &page);
}

#[test]
fn an_outdated_limit_is_rewritten_in_its_unit() {
    let value = |name: &str| if name == "A" { 2048 * 1024 } else { 3 * SECOND_NS };
    assert_eq!(
        with_constants("| Top 10 | 1 MiB, in 1,000 s, 7 times <!-- A B --> | 431 |", value),
        "| Top 10 | 2 MiB, in 3 s, 7 times <!-- A B --> | 431 |"
    );
    assert_eq!(with_constants("| N | 5 <!-- A --> |", value), "| N | 2,097,152 <!-- A --> |");
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

fn assert_current(path: &str, text: &str) {
    if std::env::var_os("QUORATE_BLESS").is_some() {
        fs::write(root().join(path), text).unwrap();
    }
    assert!(read(path) == text, "{path} is out of date; run QUORATE_BLESS=1 cargo rules");
}

/// Replaces the table that is generated from `source`.
fn with_table(page: &str, source: &str, table: &str) -> String {
    let marker = page.find(&format!("<!-- Generated from {source}")).unwrap();
    let start = marker + page[marker..].find('\n').unwrap();
    let end = start + page[start..].find(END_OF_TABLE).unwrap();
    format!("{}\n\n{table}\n{}", &page[..start], &page[end..])
}

#[derive(Default)]
struct Field {
    key: String,
    type_name: String,
    doc: String,
    link: Option<String>,
    has_default: bool,
    is_flattened: bool,
}

/// The fields that follow `opening`, up to a line with `}` or `;`.
fn fields(source: &str, opening: &str) -> Vec<Field> {
    let Some((_, body)) = source.split_once(opening) else { return Vec::new() };
    let (mut all, mut field) = (Vec::new(), Field::default());
    for line in body.lines().map(str::trim).take_while(|line| !matches!(*line, "}" | ";")) {
        if let Some(text) = line.strip_prefix("///") {
            field.doc.push_str(text);
        } else if let Some(link) = line.strip_prefix("// Manual: ") {
            field.link = Some(link.to_owned());
        } else if let Some((_, rest)) = line.split_once("rename = \"") {
            rest.split('"').next().unwrap().clone_into(&mut field.key);
        } else if line.starts_with("#[") {
            field.is_flattened |= line.contains("flatten");
            field.has_default |= line.contains("default");
        } else if let Some(line) = line.trim_start_matches("pub ").strip_suffix(',') {
            let (name, type_name) = line.split_once(": ").unwrap_or((line, ""));
            if field.key.is_empty() {
                name.clone_into(&mut field.key);
            }
            (field.type_name, field.doc) = (type_name.into(), field.doc.trim().into());
            all.push(std::mem::take(&mut field));
        }
    }
    all
}

/// A setting's default follows from its type, unless its comment ends with `Default:` and a value.
fn settings_table(settings: &[Field]) -> String {
    let mut table = String::from("| Key | Default | Meaning |\n|---|---|---|\n");
    for Field { key, type_name, doc, link, has_default, .. } in settings {
        assert!(!doc.is_empty(), "the key {key} needs a doc comment");
        let is_optional = *has_default || type_name.starts_with("Option<");
        let implied = match type_name.as_str() {
            _ if !is_optional => "Required",
            "bool" => "`false`",
            _ => "None",
        };
        let (meaning, default) = doc.split_once(" Default: ").unwrap_or((doc, implied));
        let name = match link {
            Some(link) => format!("[`{key}`]({link})"),
            None => format!("`{key}`"),
        };
        writeln!(table, "| {name} | {} | {meaning} |", default.trim_end_matches('.')).unwrap();
    }
    table
}

/// Writes a row for each field of a struct, and of the structs within it. `seen` has the key under
/// which each struct is already described.
fn write_keys(
    table: &mut String,
    source: &str,
    name: &str,
    prefix: &str,
    seen: &mut BTreeMap<String, String>,
) {
    for field in fields(source, &format!("struct {name} {{\n")) {
        let inner = field.type_name.trim_end_matches('>').rsplit('<').next().unwrap();
        if field.is_flattened {
            write_keys(table, source, inner, prefix, seen);
            continue;
        }
        let key = format!("{prefix}{}", field.key);
        assert!(!field.doc.is_empty(), "the status key {key} needs a doc comment in {name}");
        if let Some(first) = seen.get(inner) {
            writeln!(table, "| `{key}` | {} It has the keys of `{first}`. |", field.doc).unwrap();
            continue;
        }
        writeln!(table, "| `{key}` | {} |", field.doc).unwrap();
        if source.contains(&format!("struct {inner} {{\n")) {
            let list = if field.type_name.contains("Vec<") { "[]" } else { "" };
            write_keys(table, source, inner, &format!("{key}{list}."), seen);
            seen.insert(inner.to_owned(), key);
        }
    }
}

/// Rewrites the first numbers of the cell whose comment names constants, one number for each name.
fn with_constants(row: &str, value: impl Fn(&str) -> u64) -> String {
    let Some((before, comment)) = row.split_once("<!-- ").filter(|_| row.starts_with('|')) else {
        return row.to_owned();
    };
    let (start, cell) = before.rsplit_once('|').unwrap();
    let mut names = comment.split(' ').take_while(|name| *name != "-->");
    let mut words: Vec<String> = cell.split(' ').map(str::to_owned).collect();
    for at in 1..words.len() {
        let (word, unit) = (&words[at - 1], words[at].trim_end_matches([',', '.']));
        if !word.starts_with(|first: char| first.is_ascii_digit()) {
            continue;
        }
        let Some(name) = names.next() else { break };
        let scale = match unit {
            "KiB" => 1 << 10,
            "MiB" => 1 << 20,
            "s" => SECOND_NS,
            "ms" => SECOND_NS / 1000,
            _ => 1,
        };
        assert_eq!(value(name) % scale, 0, "{name} is not a whole number of {unit}");
        let punctuation = &word[word.trim_end_matches([',', '.']).len()..];
        words[at - 1] = with_commas(value(name) / scale) + punctuation;
    }
    assert_eq!(names.next(), None, "more constants than numbers: {row}");
    format!("{start}|{}<!-- {comment}", words.join(" "))
}

fn with_commas(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", with_commas(thousands), number % 1000),
    }
}

/// The value of `NAME` in `src/engine/base/limits.rs`, or of `END/OF/PATH::NAME`. Durations are in nanoseconds.
fn constant(paths: &[String], name: &str) -> u64 {
    let (path, name) = name.split_once("::").unwrap_or(("src/engine/base/limits", name));
    let paths: Vec<_> = paths.iter().filter(|file| file.ends_with(&format!("{path}.rs"))).collect();
    assert_eq!(paths.len(), 1, "{path} must name one file: {paths:?}");
    evaluate(&read(paths[0]), name)
}

/// Evaluates the few forms that limits take: products, shifts, durations and other constants.
fn evaluate(source: &str, expression: &str) -> u64 {
    let expression = expression.trim();
    if let Some((left, right)) = expression.split_once("<<") {
        evaluate(source, left) << evaluate(source, right)
    } else if let Some((left, right)) = expression.split_once('*') {
        evaluate(source, left) * evaluate(source, right)
    } else if let Some(seconds) = expression.strip_prefix("Duration::from_secs(") {
        evaluate(source, seconds.trim_end_matches(')')) * SECOND_NS
    } else if let Some(millis) = expression.strip_prefix("Duration::from_millis(") {
        evaluate(source, millis.trim_end_matches(')')) * (SECOND_NS / 1000)
    } else if let Some((_, rest)) = source.split_once(&format!("const {expression}: ")) {
        evaluate(source, rest.split(['=', ';']).nth(1).unwrap())
    } else if expression == "Nanos::SECOND" {
        SECOND_NS
    } else if expression == "u64::BITS as usize" {
        u64::BITS.into()
    } else {
        let number = expression.replace('_', "").parse();
        number.unwrap_or_else(|_| panic!("cannot find or evaluate {expression}"))
    }
}
