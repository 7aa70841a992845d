//! What differs among the programs that carry the tools. It is global because clap builds the help
//! and parses values without arguments.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::codec::Codec;
use crate::failure::Failure;
use crate::log::decoder::SchemaFile;

/// The name of a node program. `quorate-log` and `quorate-bench` do not set it.
pub static NAME: OnceLock<&str> = OnceLock::new();
/// The text form of a node program's own service.
pub static OWN_CODEC: OnceLock<Codec> = OnceLock::new();
/// Only `quorate-log` sets it.
pub static PARSERS: OnceLock<Parsers> = OnceLock::new();

/// Whether bytes match a regular expression.
pub type Pattern = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;
type Parsed<T> = Result<T, Failure>;

/// The parsers whose libraries would lengthen every user's build.
pub struct Parsers {
    pub pattern: fn(&str) -> Parsed<Pattern>,
    pub sbe: fn(&Path) -> Parsed<Box<dyn SchemaFile>>,
}

pub(crate) fn parsers() -> Result<&'static Parsers, Failure> {
    PARSERS.get().ok_or_else(|| Failure::usage("only `quorate-log` has this option"))
}

/// Spells the commands of `quorate-log` and `quorate-bench` in `text` as this program takes them.
pub(crate) fn spelled(text: &str) -> String {
    let Some(name) = NAME.get() else { return text.to_owned() };
    text.replace("quorate-log trace", &format!("{name} trace"))
        .replace("quorate-log slow", &format!("{name} slow"))
        .replace("quorate-log", &format!("{name} log"))
        .replace("quorate-bench", name)
}
