//! The flags that select a configuration file and override its keys.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use quorate_io::disk::links;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::{
    ConfigBuilder, ConfigError, ConfigErrors, Origin, Rule, Settings, default_file_among,
};

use crate::host::layout::CONFIG_DIR;
use crate::host::planted;

// Not doc comments: clap would use them as the help of the enclosing subcommand.
#[derive(clap::Args, Default)]
pub struct ConfigFlags {
    /// A node's configuration file, or a directory that holds it [default: `QUORATE_CONFIG`, or /etc/quorate]
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    pub set: SetFlags,
}

#[derive(clap::Args, Default)]
pub struct SetFlags {
    /// Set a configuration key, overriding the file and the environment (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair, global = true)]
    set: Vec<(String, String)>,
}

impl ConfigFlags {
    /// Loads the settings.
    pub fn settings(&self) -> Result<Settings, ConfigErrors> {
        self.load(None)
    }
    /// Reads and validates the file, the environment and the flags. `file` replaces `--config`.
    pub fn load(&self, file: Option<&Path>) -> Result<Settings, ConfigErrors> {
        let file = self.file(file)?;
        let settings = self.read(&file).check();
        let settings = settings.map_err(|errors| client_file_error(file).unwrap_or(errors))?;
        links::distrust_node(&settings.node.data_dir);
        Ok(settings)
    }
    /// Whether `--config` or `--set` was given.
    pub fn is_given(&self) -> bool {
        self.config.is_some() || !self.set.set.is_empty()
    }
    /// Whether the caller has chosen a configuration file.
    pub(crate) fn names_a_file(&self) -> bool {
        self.config.is_some() || std::env::var_os("QUORATE_CONFIG").is_some()
    }

    /// The flags that give another process the same settings.
    pub fn arguments(&self) -> Vec<OsString> {
        let file = self.config.iter().flat_map(|path| ["--config".into(), path.into()]);
        let set = self.set.set.iter().map(|(key, value)| format!("--set={key}={value}").into());
        file.chain(set).collect()
    }
    /// The configuration before validation.
    pub fn layers(&self) -> Result<ConfigBuilder, ConfigErrors> {
        Ok(self.read(&self.file(None)?))
    }
    /// The file to read. A path on the command line takes the place of `QUORATE_CONFIG`. Without either,
    /// it is that of the installed node, whose file also needs no directory.
    pub fn file(&self, given: Option<&Path>) -> Result<PathBuf, ConfigErrors> {
        let named = given.or(self.config.as_deref());
        let installed = match named {
            Some(path) if path.file_name() == Some(path.as_os_str()) && !path.exists() => {
                Some(Path::new(CONFIG_DIR).join(path)).filter(|file| planted::may_choose(file))
            }
            None if !self.names_a_file() => Some(CONFIG_DIR.into()),
            _ => None,
        };
        let chosen = installed.as_deref().filter(|path| path.exists()).or(named);
        default_file_among(planted::may_choose, |name| match chosen {
            Some(path) if name == "QUORATE_CONFIG" => Some(path.into()),
            _ => std::env::var_os(name),
        })
    }
    fn read(&self, file: &Path) -> ConfigBuilder {
        self.set.apply(ConfigBuilder::new().file(file).environment(std::env::vars_os()))
    }
}

/// The one error to report if `path` is a client file.
fn client_file_error(path: PathBuf) -> Option<ConfigErrors> {
    // A pipe cannot be read a second time.
    if !path.is_file() || ClientConfig::load(&path).is_err() {
        return None;
    }
    let message = "is a client file, not a node's configuration; `send`, `query`, `subscribe`, \
                   `tail` and `schema` take it with --client";
    let (origin, rule) = (Origin::File { path, line: 0 }, Rule::Syntax { message: message.into() });
    Some(ConfigErrors(vec![ConfigError { origin, key: String::new(), found: None, rule }]))
}

impl SetFlags {
    pub fn apply(&self, layers: ConfigBuilder) -> ConfigBuilder {
        self.set.iter().fold(layers, |layers, (key, text)| layers.flag("--set", key, text))
    }
    pub fn pairs(&self) -> &[(String, String)] {
        &self.set
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.trim().into(), value.trim().into())),
        _ => Err("expected KEY=VALUE, such as timing.heartbeat_ms=5".into()),
    }
}

/// Parses a directory to create. Expands a leading `~`, which a shell leaves alone in `--dir=~/x`.
pub fn directory() -> impl clap::builder::TypedValueParser<Value = PathBuf> {
    use clap::builder::{PathBufValueParser, TypedValueParser};
    PathBufValueParser::new().try_map(|path| {
        let Ok(rest) = path.strip_prefix("~") else { return Ok(path) };
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
        home.map(|home| PathBuf::from(home).join(rest)).ok_or("cannot expand ~: HOME is not set")
    })
}
