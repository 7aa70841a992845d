//! Prints settings and the key reference as TOML, JSON and Markdown.

use core::fmt::Write;
use std::path::Path;

use quorate_base::limits::HOST_NAME_BYTES_MAX;
use serde_json::{Map, Number, Value as Json, json};

use super::error::Origin;
use super::keys::{Default, KEYS, Key, ValueKind};
use super::layers::FILE_BYTES_MAX;
use super::settings::Settings;
use super::value::{Bytes, CPU_MAX, Value};

/// The limit of most sizes, which the introduction states once.
const USUAL_SIZE_BYTES_MAX: u64 = 1 << 50;

/// The start of the reference page.
const INTRODUCTION: &str = r#"# Configuration

This page is the output of `quorate config reference`.

A node reads one TOML file, which `quorate init` generates. `quorate config check` validates the file, and
`quorate config show` prints the effective value and origin of every key.

| Precedence | Source | Example |
|---|---|---|
| 1 | Flag | `--set node.data_dir=/srv/q` |
| 2 | Environment variable; ignored if empty | `QUORATE_NODE_DATA_DIR=/srv/q` |
| 3 | The file given by `--config`, or else by `QUORATE_CONFIG` | `data_dir = "/srv/q"` under `[node]` |
| 4 | Default | |

A key's variable is `QUORATE_` plus its name in upper case, with `_` for each dot. In member keys, `*` is the index in the
list, from 0: `QUORATE_MEMBERS_0_DATA`. `QUORATE_CONFIG` may also name a directory; if that has several `node-<id>.toml`
files, `QUORATE_NODE_ID` selects one.

The keys of `[group]`, except `name`, must be equal on all nodes. So must `[[members]]`, except for names, until the log has
a member list, which then takes precedence. A node rejects a peer whose values differ, and names the key in event Q-1008.

`quorate init` records the limits with which the log begins in `[group]`. To [raise one](../how-to/raise-a-limit.md), set it in `[capacity]`
and run `quorate restart --cluster`.

## Syntax

| Item | Rule |
|---|---|
| File | At most {limit} of UTF-8, or of UTF-16 with a byte order mark, with any line ending. Key and certificate files may have 64 KiB. |
| Number | A whole number, unless the key takes a fraction. |
| Text | From 1 to 64 bytes, unless the key has another limit, and without control characters. |
| Size | Bytes, or a whole number with `KiB`, `MiB`, `GiB` or `TiB`: `"16 MiB"`. `MB` is refused as ambiguous. A key without a range takes 0 to 1024 TiB. |
| Duration | A number in the key's unit, or text with a unit: `"500ms"`, `"1.5s"`, `"2h"`, `"7d"`. |
| Address | `"10.0.0.1:7000"` or `"[fd00::1]:7000"`. A member needs a specific IP address, or a DNS name of up to {name} bytes, and a port. `010.0.0.1` and `10.1` are refused. |
| CPU | A number from 0 to {cpu}, or `"any"`. |
| Relative path | Starts at the file's directory; in a flag or variable, at the working directory. |
| `~/`, `$NAME`, `${NAME}` | Expanded in paths. An unset or empty variable is an error, and `$$` is a literal `$`. If the whole path exists as written, it is not expanded. |
"#;

/// The output of `quorate config show`: every key as TOML, with its origin in a comment.
#[must_use]
pub fn settings_toml(settings: &Settings) -> String {
    write_toml(settings, true, None)
}

/// Only the keys that were set explicitly, as a file in `folder`. Paths below it become relative.
pub(super) fn chosen_toml(settings: &Settings, folder: &Path) -> String {
    write_toml(settings, false, Some(folder))
}

impl Settings {
    /// Only the keys that were set explicitly, with absolute paths.
    #[doc(hidden)]
    #[must_use]
    pub fn explicit_toml(&self) -> String {
        write_toml(self, false, None)
    }
}

fn write_toml(settings: &Settings, all: bool, folder: Option<&Path>) -> String {
    let mut text = String::new();
    let mut open = String::new();
    for (name, assigned) in settings.effective() {
        let (heading, field) = place(name);
        let mut line = String::new();
        match assigned {
            Some(assigned) if all => {
                let value = format!("{field} = {}", assigned.value);
                write!(line, "{value:<48} # {}", assigned.origin).expect("writes to text");
            }
            Some(assigned) if assigned.origin != Origin::Default => {
                let value = relative(&assigned.value, folder);
                write!(line, "{field} = {value}").expect("writes to text");
            }
            None if all => {
                let key = super::keys::find(name).expect("of the table");
                let means = absent(key).unwrap_or_default();
                line = format!("{:<48} # absent: {means}", format!("# {field}"));
            }
            _ => continue,
        }
        if heading != open {
            let between = if text.is_empty() { "" } else { "\n" };
            let title = if name.starts_with("members.") {
                "[[members]]".to_owned()
            } else {
                format!("[{heading}]")
            };
            writeln!(text, "{between}{title}").expect("writes to text");
            heading.clone_into(&mut open);
        }
        writeln!(text, "{line}").expect("writes to text");
    }
    text
}

/// Makes a path below `folder` relative to it. Other values are unchanged.
fn relative(value: &Value, folder: Option<&Path>) -> Value {
    match (value, folder) {
        (Value::Path(path), Some(folder)) => match path.strip_prefix(folder) {
            Ok(path) => Value::Path(path.into()),
            Err(_) => value.clone(),
        },
        _ => value.clone(),
    }
}

/// Splits a key into table and field: `members.3` and `data`, or `group` and `durability.leader`.
fn place(name: &str) -> (&str, &str) {
    let dot = match name.strip_prefix("members.") {
        Some(rest) => rest.find('.').map(|dot| dot + "members.".len()),
        None => name.find('.'),
    };
    dot.map_or((name, ""), |dot| (&name[..dot], &name[dot + 1..]))
}

/// The output of `quorate config show --json`: an object that maps each key to `value` and
/// `origin`.
#[must_use]
pub fn settings_json(settings: &Settings) -> Json {
    let mut all = Map::new();
    for (name, assigned) in settings.effective() {
        let entry = match assigned {
            Some(assigned) => json!({
                "value": value_json(&assigned.value),
                "origin": assigned.origin.to_string(),
            }),
            None => json!({ "value": null, "origin": "absent" }),
        };
        all.insert(name.clone(), entry);
    }
    Json::Object(all)
}

fn value_json(value: &Value) -> Json {
    match value {
        Value::Flag(flag) => json!(flag),
        Value::Number(number) => json!(number),
        Value::Probability(share) => Number::from_f64(*share).map_or(Json::Null, Json::Number),
        Value::Identity(number) => json!(format!("{number:016x}")),
        Value::Text(text) => json!(text),
        Value::Path(path) => json!(path.to_string_lossy()),
        Value::Address(address) => json!(address.to_string()),
        Value::Interface(ip) => ip.map_or(json!("auto"), |ip| json!(ip.to_string())),
        Value::Cpu(cpu) => cpu.map_or(json!("any"), |cpu| json!(cpu)),
    }
}

/// The default in words.
fn default_text(key: &Key) -> String {
    match key.default {
        Default::Required => "must be set".to_owned(),
        Default::Absent(means) => format!("absent: {means}"),
        Default::Number(number) => number.to_string(),
        Default::Flag(flag) => flag.to_string(),
        Default::Text(text) => text.to_owned(),
    }
}

fn absent(key: &Key) -> Option<&'static str> {
    match key.default {
        Default::Absent(means) => Some(means),
        _ => None,
    }
}

/// Whether a key of `[capacity]` has the meaning and the range of a limit in `[group]`.
fn mirrors_group_key(key: &Key) -> bool {
    absent(key) == Some("the value in `[group]`")
}

fn capacity_introduction() -> String {
    let mirrors = KEYS.iter().filter(|key| mirrors_group_key(key));
    let names: Vec<_> = mirrors.map(|key| format!("`{}`", key.name)).collect();
    format!(
        "These keys make the node allocate memory for a higher value of the limit with the same name in `[group]`. \
         Each has that limit's range, and its value by default: {}.\n\nThe other limits have no key in `[group]`:\n\n",
        names.join(", ")
    )
}

/// The reference page of all keys, in Markdown.
#[must_use]
pub fn reference_markdown() -> String {
    let mut text = INTRODUCTION
        .replace("{limit}", &Bytes(FILE_BYTES_MAX as u64).to_string())
        .replace("{cpu}", &CPU_MAX.to_string())
        .replace("{name}", &HOST_NAME_BYTES_MAX.to_string());
    let mut open = "";
    for key in KEYS {
        if key.section() != open {
            open = key.section();
            let title = if open == "members" { "[[members]]" } else { &format!("[{open}]") };
            writeln!(text, "\n## `{title}`\n").expect("writes to text");
            if open == "capacity" {
                text.push_str(&capacity_introduction());
            }
            text.push_str("| Key | Default | Description |\n|---|---|---|\n");
        }
        if mirrors_group_key(key) {
            continue;
        }
        let default = match (key.default, key.takes) {
            (Default::Required, _) => "required".to_owned(),
            (Default::Absent(effect), _) => format!("unset: {effect}"),
            (Default::Number(bytes), ValueKind::Bytes { .. }) => format!("`{}`", Bytes(bytes)),
            _ => format!("`{}`", default_text(key)),
        };
        // The introduction has the syntax of each kind, so a row needs only its range.
        let values = match key.takes {
            ValueKind::Flag
            | ValueKind::Path
            | ValueKind::Address
            | ValueKind::Cpu
            | ValueKind::Text(64)
            | ValueKind::Bytes { min: 0, max: USUAL_SIZE_BYTES_MAX, .. } => String::new(),
            ValueKind::Number { min, max, unit: "" } => format!(" Values: {min} to {max}."),
            ValueKind::Number { min, max, unit } => format!(" Values: {min} to {max} {unit}."),
            ValueKind::Text(longest) => format!(" Values: up to {longest} bytes."),
            takes => format!(" Values: {takes}."),
        };
        writeln!(text, "| `{}` | {default} | {}{values} |", key.name, key.meaning)
            .expect("writes to text");
    }
    text
}

/// The reference as one JSON object per key.
pub fn reference_json() -> impl Iterator<Item = Json> {
    KEYS.iter().map(|key| {
        json!({
            "key": key.name,
            "takes": key.takes.to_string(),
            "default": default_text(key),
            "required": key.default == Default::Required,
            "variable": key.variable(),
            "meaning": key.meaning,
        })
    })
}
