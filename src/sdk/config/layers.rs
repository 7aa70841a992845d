//! Collects values from files, variables and flags, with their origins. Errors are collected too, so
//! that one run of `quorate config check` reports them all.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use toml::de::{DeTable, DeValue};

use super::check::check;
use super::error::{ConfigError, ConfigErrors, NoFile, Origin, Rule};
use super::keys::{self, Default, KEYS, Key, VARIABLE_PREFIX, find, is_section, member_place};
use super::settings::Settings;
use super::value::{Value, from_file, from_text};
use super::{paths, service};
use quorate_base::limits::NODES_MAX;
use quorate_base::text;

/// The maximum size of a configuration file.
pub(super) const FILE_BYTES_MAX: usize = 1 << 20;
/// Reading a file stops after this many errors.
const ERRORS_MAX: usize = 50;

/// A value and its origin.
#[derive(Clone, PartialEq, Debug)]
pub struct Assigned {
    /// The parsed value. A path is absolute.
    pub value: Value,
    /// The file and line, variable or flag that set it.
    pub origin: Origin,
}

/// A configuration builder. Each method overrides earlier values key by key, and errors are
/// reported by [`ConfigBuilder::check`].
#[derive(Clone, Default, Debug)]
pub struct ConfigBuilder {
    values: BTreeMap<String, Assigned>,
    /// Where each member's table starts.
    members: BTreeMap<usize, Origin>,
    /// The last file read, in which a missing key is reported.
    file: Option<PathBuf>,
    /// A file was not read completely, so missing keys are not reported.
    unread: bool,
    errors: Vec<ConfigError>,
}

impl ConfigBuilder {
    /// Starts with the defaults.
    #[must_use]
    pub fn new() -> Self {
        <Self as core::default::Default>::default()
    }

    /// Adds a TOML file of at most 1 MiB, in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// In its paths, a leading `~/`, `$NAME` and `${NAME}` are expanded from the process's
    /// environment. Relative paths start at the file's directory.
    #[must_use]
    pub fn file(mut self, path: &Path) -> Self {
        match read_file(path) {
            Ok(text) => return self.text(path, &text),
            Err((line, rule)) => {
                self.refuse(Origin::File { path: path.into(), line }, "", None, rule);
            }
        }
        self.unread = true;
        self
    }

    /// Adds the text of a TOML file, like [`ConfigBuilder::file`]. `path` names the file in errors and
    /// anchors relative paths.
    #[must_use]
    pub fn text(mut self, path: &Path, text: &str) -> Self {
        self.file = Some(path.into());
        match DeTable::parse(text) {
            Ok(table) => FileReader { layers: &mut self, path, text }.table("", table.get_ref()),
            Err(error) => {
                self.unread = true;
                let at = error.span().map_or(0, |span| span.start);
                let origin = Origin::File { path: path.into(), line: line_of(text, at) };
                let message = format!("invalid TOML: {}", error.message().replace('\n', "; "));
                self.refuse(origin, "", None, Rule::Syntax { message });
            }
        }
        self
    }

    /// Adds environment variables, usually `std::env::vars_os()`. `QUORATE_NODE_DATA_DIR` sets
    /// `node.data_dir`, and `QUORATE_MEMBERS_0_DATA` the first member's `data`.
    ///
    /// Empty variables are ignored, as are those that Kubernetes sets for a Service. An unknown
    /// variable is an error only if it starts with a section's name, such as `QUORATE_NODE_`.
    ///
    /// The configuration of a drill ignores all variables, because they describe the real cluster.
    #[must_use]
    pub fn environment(
        mut self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Self {
        if self.values.contains_key("group.drill") {
            return self;
        }
        let mut variables: Vec<_> = variables
            .into_iter()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .filter(|(name, value)| name.starts_with(VARIABLE_PREFIX) && !value.is_empty())
            .filter(|(name, value)| !is_service_link(name, &value.to_string_lossy()))
            .collect();
        variables.sort();
        for (name, value) in variables {
            let origin = || Origin::Variable(name.clone());
            match (key_of_variable(&name), value.into_string()) {
                (Some(key), Ok(text)) => self.assign_text(&key, &text, origin()),
                (Some(key), Err(_)) => self.refuse(origin(), &key, None, Rule::Utf8),
                (None, _) if names_a_section(&name) => {
                    let is_room = name.starts_with(&keys::variable("capacity."));
                    let known = KEYS.iter().filter(|key| !is_room || key.section() != "group");
                    let names: Vec<_> = known.map(Key::variable).collect();
                    let nearest = keys::nearest(&name, names.iter().map(String::as_str));
                    let rule = Rule::Known { nearest: nearest.map(str::to_owned) };
                    self.refuse(origin(), "", None, rule);
                }
                (None, _) => {}
            }
        }
        self
    }

    /// Adds a value from the command line. `flag` names the flag in errors.
    #[must_use]
    pub fn flag(mut self, flag: &str, key: &str, text: &str) -> Self {
        self.assign_text(key, text, Origin::Flag(flag.into()));
        self
    }

    /// Sets a key, such as `set("timing.heartbeat_ms", "5")`. A path is taken literally.
    #[must_use]
    pub fn set(mut self, key: &str, text: &str) -> Self {
        self.assign_text(key, text, Origin::Program);
        self
    }

    /// Removes the keys that belong to one node, to derive another node's configuration.
    #[must_use]
    pub(super) fn without_node(mut self) -> Self {
        let own = ["node.", "members.", "output.listen", "output.mold."];
        self.values.retain(|name, _| {
            name == "node.stages_every"
                || name == "node.pack_runs"
                || name == "node.skip_panics"
                || name == "node.bootstrap"
                || name == "node.auto_finalize"
                || !own.iter().any(|prefix| name.starts_with(prefix))
        });
        self.members.clear();
        self
    }

    /// Validates each value and the constraints between keys.
    ///
    /// # Errors
    /// Every invalid, unknown or missing key.
    pub fn check(self) -> Result<Settings, ConfigErrors> {
        check(self)
    }

    /// The value of a key that was set explicitly; `None` for a default.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Assigned> {
        self.values.get(name)
    }

    /// The length of the member list: the highest index that was set, plus one.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.members.last_key_value().map_or(0, |(&place, _)| place + 1)
    }

    /// Where `name` was set, or should have been.
    pub(super) fn origin(&self, name: &str) -> Origin {
        let file = || self.file.clone().map(|path| Origin::File { path, line: 0 });
        self.values
            .get(name)
            .map(|assigned| assigned.origin.clone())
            .or_else(|| self.members.get(&member_place(name)?.0).cloned())
            .or_else(file)
            .unwrap_or(Origin::Default)
    }

    /// The explicit value of `name`, or else its default.
    pub(super) fn effective(&self, name: &str) -> Option<Assigned> {
        if let Some(assigned) = self.values.get(name) {
            return Some(assigned.clone());
        }
        let key = find(name).expect("only keys of the table are asked for");
        let value = match key.default {
            Default::Required | Default::Absent(_) => return None,
            Default::Number(number) if name == "timing.session_timeout_min_ms" => {
                Value::Number(number.max(2 * self.leader_timeout_ms()))
            }
            Default::Number(number) => Value::Number(number),
            Default::Flag(flag) => Value::Flag(flag),
            Default::Text(text) => from_text(key.takes, text).expect("defaults are tested"),
        };
        Some(Assigned { value, origin: Origin::Default })
    }

    fn leader_timeout_ms(&self) -> u64 {
        match self.effective("timing.leader_timeout_ms") {
            Some(Assigned { value: Value::Number(ms), .. }) => ms,
            _ => 0,
        }
    }

    /// The errors so far, and whether every file was read completely.
    pub(super) fn take_errors(&mut self) -> (Vec<ConfigError>, bool) {
        (core::mem::take(&mut self.errors), !self.unread)
    }

    fn assign_text(&mut self, name: &str, text: &str, origin: Origin) {
        let Some(key) = find(name) else {
            return self.unknown(name, origin);
        };
        // A program passes paths that are already resolved.
        let base = (origin != Origin::Program).then_some(Path::new(""));
        match from_text(key.takes, text).and_then(|value| resolve_path(value, base)) {
            Ok(value) => self.assign(name, value, origin),
            Err(rule) => self.refuse(origin, name, Some(format!("{text:?}")), rule),
        }
    }

    fn assign(&mut self, name: &str, value: Value, origin: Origin) {
        if let Some((place, _)) = member_place(name) {
            if place >= NODES_MAX {
                let rule = Rule::MemberCount { max: NODES_MAX };
                return self.refuse(origin, name, None, rule);
            }
            self.members.entry(place).or_insert_with(|| origin.clone());
        }
        let value = match value {
            // The path must stay valid if the process changes its working directory.
            Value::Path(path) if !is_auto(&path) => {
                Value::Path(std::path::absolute(&path).unwrap_or(path))
            }
            Value::Text(text) if name == "group.service" => Value::Text(service::canonical(&text)),
            value => value,
        };
        self.values.insert(name.into(), Assigned { value, origin });
    }

    fn unknown(&mut self, name: &str, origin: Origin) {
        let own = member_place(name).map(|(place, _)| place.to_string());
        // The limits in `[group]` have the same names, but must not change in a running cluster.
        let section = name.split_once('.').and_then(|(it, _)| keys::nearest(it, keys::sections()));
        let is_safe = |key: &&Key| section != Some("capacity") || key.section() != "group";
        let nearest = keys::nearest(
            &own.as_ref().map_or(name.to_owned(), |own| name.replacen(own.as_str(), "*", 1)),
            KEYS.iter().filter(is_safe).map(|key| key.name).chain(keys::sections()),
        );
        let nearest = nearest.map(|nearest| match &own {
            Some(own) => nearest.replacen('*', own, 1),
            None => nearest.to_owned(),
        });
        self.refuse(origin, name, None, Rule::Known { nearest });
    }

    fn refuse(&mut self, origin: Origin, key: &str, found: Option<String>, rule: Rule) {
        self.errors.push(ConfigError { origin, key: key.into(), found, rule });
    }
}

/// Walks the tables of one file.
struct FileReader<'a> {
    layers: &'a mut ConfigBuilder,
    path: &'a Path,
    text: &'a str,
}

impl FileReader<'_> {
    fn origin(&self, at: usize) -> Origin {
        Origin::File { path: self.path.into(), line: line_of(self.text, at) }
    }

    /// Takes all keys of a table; `prefix` is empty or ends with a dot.
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) {
        for (word, value) in table {
            if self.layers.errors.len() >= ERRORS_MAX {
                if !core::mem::replace(&mut self.layers.unread, true) {
                    let origin = Origin::File { path: self.path.into(), line: 0 };
                    self.layers.refuse(origin, "", None, Rule::ErrorLimit);
                }
                return;
            }
            let name = format!("{prefix}{}", word.get_ref());
            let origin = self.origin(word.span().start);
            match value.get_ref() {
                _ if name == "members" => self.members(value.get_ref(), origin),
                value if find(&name).is_some() => {
                    self.value(&name, value, origin);
                }
                DeValue::Table(inner) if is_section(&name) => {
                    self.table(&format!("{name}."), inner);
                }
                _ if is_section(&name) => {
                    self.layers.refuse(origin, &name, None, Rule::Section);
                }
                _ => self.layers.unknown(&name, origin),
            }
        }
    }

    fn members(&mut self, value: &DeValue<'_>, origin: Origin) {
        let DeValue::Array(members) = value else {
            return self.layers.refuse(origin, "members", None, Rule::MemberTables);
        };
        for (place, member) in members.iter().enumerate() {
            let origin = self.origin(member.span().start);
            match member.get_ref() {
                _ if place >= NODES_MAX => {
                    let rule = Rule::MemberCount { max: NODES_MAX };
                    return self.layers.refuse(origin, "members", None, rule);
                }
                DeValue::Table(table) => {
                    self.layers.members.entry(place).or_insert(origin);
                    self.table(&format!("members.{place}."), table);
                }
                _ => self.layers.refuse(origin, "members", None, Rule::MemberTables),
            }
        }
    }

    fn value(&mut self, name: &str, value: &DeValue<'_>, origin: Origin) {
        let takes = find(name).expect("the caller found it").takes;
        let directory = self.path.parent().unwrap_or(Path::new(""));
        match from_file(takes, value).and_then(|value| resolve_path(value, Some(directory))) {
            Ok(value) => self.layers.assign(name, value, origin),
            Err(rule) => self.layers.refuse(origin, name, Some(as_typed(value)), rule),
        }
    }
}

/// Reads and decodes a configuration file. The error has a line number, or 0.
fn read_file(path: &Path) -> Result<String, (usize, Rule)> {
    let text = File::open(path).and_then(|file| text::read_to_string(file, FILE_BYTES_MAX));
    text.map_err(|error| match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(text::ReadError::Encoding { line }) => (*line as usize, Rule::Utf8),
        Some(text::ReadError::Binary { .. }) => (0, Rule::Syntax { message: error.to_string() }),
        _ => (0, Rule::Readable { host: error.to_string() }),
    })
}

/// Expands a path and resolves it against `base`, if there is one. Other values pass through.
fn resolve_path(value: Value, base: Option<&Path>) -> Result<Value, Rule> {
    match (value, base) {
        (Value::Path(path), Some(base)) if !is_auto(&path) => {
            let variable = |name: &str| std::env::var_os(name);
            paths::resolve(base, &path.to_string_lossy(), variable).map(Value::Path)
        }
        (value, _) => Ok(value),
    }
}

/// An invalid value, for an error message.
fn as_typed(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("{text:?}"),
        DeValue::Integer(integer) => match integer.radix() {
            16 => format!("0x{}", integer.as_str()),
            8 => format!("0o{}", integer.as_str()),
            2 => format!("0b{}", integer.as_str()),
            _ => integer.as_str().to_owned(),
        },
        DeValue::Float(float) => float.as_str().to_owned(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(_) => "[…]".to_owned(),
        DeValue::Table(_) => "{…}".to_owned(),
    }
}

fn line_of(text: &str, at: usize) -> usize {
    text.char_indices().filter(|&(index, c)| c == '\n' && index < at).count() + 1
}

/// The key that this variable sets.
fn key_of_variable(name: &str) -> Option<String> {
    if let Some((place, field)) =
        name.strip_prefix("QUORATE_MEMBERS_").and_then(|rest| rest.split_once('_'))
    {
        let place: usize = place.parse().ok()?;
        let key = format!("members.{place}.{}", field.to_ascii_lowercase());
        return find(&key).map(|_| key);
    }
    KEYS.iter().find(|key| key.variable() == name).map(|key| key.name.to_owned())
}

/// Whether a variable has a form that Kubernetes uses for each Service, such as one named `quorate-http`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    match name.split('_').collect::<Vec<_>>()[..] {
        [.., "SERVICE", "HOST" | "PORT"] => true,
        _ if name.contains("_SERVICE_PORT_") && is_port(value) => true,
        [.., "PORT", port, "TCP" | "UDP" | "SCTP"]
        | [.., "PORT", port, "TCP" | "UDP" | "SCTP", "PROTO" | "PORT" | "ADDR"] => is_port(port),
        [.., "PORT"] => matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _))),
        _ => false,
    }
}

fn names_a_section(variable: &str) -> bool {
    KEYS.iter().any(|key| {
        let section = keys::variable(key.section());
        variable.strip_prefix(&*section).is_some_and(|rest| rest.starts_with('_'))
    })
}

/// The configuration file that `QUORATE_CONFIG` names. If that is a directory, the file is its only
/// `node.toml` or `node-<id>.toml`, or the one that `QUORATE_NODE_ID` selects. `variable` looks up
/// an environment variable. The search of a directory sees only the files that `accepts` passes.
///
/// # Errors
/// [`Rule::NoFile`].
#[doc(hidden)]
pub fn default_file_among(
    accepts: impl Fn(&Path) -> bool,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<PathBuf, ConfigErrors> {
    let no_file = |origin, why| {
        let rule = Rule::NoFile { why };
        Err(ConfigErrors(vec![ConfigError { origin, key: String::new(), found: None, rule }]))
    };
    let Some(folder) = variable("QUORATE_CONFIG").filter(|folder| !folder.is_empty()) else {
        return no_file(Origin::Default, NoFile::NotNamed);
    };
    let folder = PathBuf::from(folder);
    if !folder.is_dir() {
        return Ok(folder);
    }
    let origin = Origin::File { path: folder.clone(), line: 0 };
    let mut names = Vec::new();
    for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
        names.extend(entry.file_name().into_string().ok().filter(|name| is_node_file(name)));
    }
    names.retain(|name| accepts(&folder.join(name)));
    names.sort();
    let own = variable(&keys::variable("node.id")).and_then(|id| id.into_string().ok());
    let own = own.map(|id| format!("node-{id}.toml"));
    match &names[..] {
        [] => no_file(origin, NoFile::Empty),
        [only] => Ok(folder.join(only)),
        _ => match own.filter(|own| names.contains(own)) {
            Some(own) => Ok(folder.join(own)),
            None => no_file(origin, NoFile::Several { names }),
        },
    }
}

/// Whether a file name has the form `node.toml` or `node-7.toml`.
fn is_node_file(name: &str) -> bool {
    let id = |name: &str| name.strip_prefix('-').is_some_and(|id| id.parse::<u16>().is_ok());
    name.strip_prefix("node")
        .and_then(|rest| rest.strip_suffix(".toml"))
        .is_some_and(|rest| rest.is_empty() || id(rest))
}

/// Whether a path is the keyword `auto`.
pub(super) fn is_auto(path: &Path) -> bool {
    path == Path::new("auto")
}
