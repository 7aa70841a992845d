//! Configuration errors: the place, the key, the value and the rule that it breaks.

use core::fmt;
use core::net::SocketAddr;
use std::path::PathBuf;

use super::keys::ValueKind;
use super::members::MemberLineError;
use crate::names::BadEndpoint;
use quorate_base::text::escape;

/// The source of a value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// The key's default.
    Default,
    /// A configuration file.
    File {
        /// The path as it was given.
        path: PathBuf,
        /// The line number, from 1; 0 for the file as a whole.
        line: usize,
    },
    /// An environment variable of this name.
    Variable(String),
    /// The command-line flag of this name.
    Flag(String),
    /// The program that embeds the library.
    Program,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => write!(f, "default"),
            Self::File { path, line: 0 } => write!(f, "{}", path.display()),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => write!(f, "${name}"),
            Self::Flag(flag) => write!(f, "{flag}"),
            Self::Program => write!(f, "set by the program"),
        }
    }
}

/// One error in a configuration. It displays as `file:line: key = value: rule`, with long text cut.
#[derive(Clone, PartialEq, Debug)]
pub struct ConfigError {
    /// Where the value was set, or should have been.
    pub origin: Origin,
    /// The key; empty for an error about the whole file.
    pub key: String,
    /// The offending value; `None` if it is missing.
    pub found: Option<String>,
    /// The rule that is broken.
    pub rule: Rule,
}

/// A rule that a configuration must satisfy.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub enum Rule {
    /// Each line of a member list must be valid.
    MemberLine(MemberLineError),
    /// There must be a file to read.
    NoFile {
        /// Why none was found.
        why: NoFile,
    },
    /// The file must be readable, and within the size limit.
    Readable {
        /// The I/O error.
        host: String,
    },
    /// The text must be TOML.
    Syntax {
        /// The parser's message.
        message: String,
    },
    /// The key must be one of [`KEYS`](super::KEYS).
    Known {
        /// A known key with a similar name.
        nearest: Option<String>,
    },
    /// A section holds keys.
    Section,
    /// Members are tables.
    MemberTables,
    /// Text must be UTF-8.
    Utf8,
    /// The key must be set.
    Required {
        /// Its valid values.
        takes: ValueKind,
    },
    /// The value must have the key's type and be in its range.
    Takes {
        /// The valid values.
        takes: ValueKind,
    },
    /// A group has 1 to this many members.
    MemberCount {
        /// The maximum number of members.
        max: usize,
    },
    /// Members must be listed in ascending order of id.
    MemberNumber {
        /// The index of an earlier member whose id is not lower.
        other: usize,
    },
    /// At least one voter must have a priority above 0.
    NobodyLeads,
    /// At least one member must be a voter.
    NobodyVotes,
    /// The members' sites must be valid.
    Site {
        /// The rule that is broken.
        why: &'static str,
    },
    /// Member names are unique.
    MemberName {
        /// The index of the member with the same name.
        other: usize,
    },
    /// Addresses of members are unique.
    MemberAddress {
        /// The key with the same address.
        other: String,
    },
    /// All addresses must be IPv4, or all IPv6.
    Family {
        /// The key it must agree with.
        other: String,
        /// The value of that key.
        address: SocketAddr,
    },
    /// All addresses of a member that use a DNS name use the same one.
    OneHost {
        /// The name in the member's first address.
        host: String,
    },
    /// The key takes one specific IP address: neither a DNS name nor a wildcard.
    SpecificIp,
    /// `node.id` must be the id of a member.
    Member {
        /// The number of members.
        members: usize,
    },
    /// The replication window must hold two frames of the maximum size.
    Window {
        /// The minimum window size.
        bytes: u64,
        /// The value of `group.command_bytes_max`.
        command_bytes_max: u64,
    },
    /// A segment must hold two replication windows.
    Segment {
        /// The minimum segment size.
        bytes: u64,
        /// The value of `group.window_bytes`.
        window_bytes: u64,
    },
    /// The admin socket's path must fit in a Unix socket address.
    SocketPath {
        /// The maximum length.
        bytes_max: usize,
    },
    /// Multicast requires `transport.group`.
    MulticastGroup,
    /// A host must be an unambiguous IP address, or a DNS name.
    Address(BadEndpoint),
    /// A variable in a path must be set and not empty.
    UnsetVariable {
        /// The name of the variable.
        name: String,
    },
    /// A path may use only `~/`, `$NAME`, `${NAME}` and `$$`.
    PathSyntax,
    /// Reading stops after a limited number of errors.
    ErrorLimit,
    /// `edge.listen` requires `keys.certificate`.
    EdgeCertificate,
    /// Another key sets a lower bound on this one.
    AtLeast {
        /// The lower bound, in this key's unit.
        min: u64,
        /// The other key.
        because: &'static str,
    },
    /// The value must be a list of CPU numbers and ranges.
    CpuList,
    /// The background CPUs must not include the core thread's CPU.
    CoreCpu {
        /// The value of `threads.core.cpu`.
        cpu: usize,
    },
}

/// Why there is no configuration file to read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoFile {
    /// Neither `--config` nor `QUORATE_CONFIG` is set.
    NotNamed,
    /// The directory in `QUORATE_CONFIG` has no node configuration.
    Empty,
    /// The directory has several, and `QUORATE_NODE_ID` selects none of them.
    Several {
        /// The file names.
        names: Vec<String>,
    },
}

impl fmt::Display for NoFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotNamed => write!(
                f,
                "no configuration: pass --config FILE, or set QUORATE_CONFIG to a file or directory"
            ),
            Self::Empty => {
                write!(
                    f,
                    "contains no node.toml or node-<id>.toml; create them with `quorate init`"
                )
            }
            Self::Several { names } => write!(
                f,
                "contains {}; choose one with --config FILE or QUORATE_NODE_ID",
                names.join(", ")
            ),
        }
    }
}

impl Rule {
    pub(super) const fn takes(takes: ValueKind) -> Self {
        Self::Takes { takes }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MemberLine(error) => write!(f, "{error}"),
            Self::NoFile { why } => write!(f, "{why}"),
            Self::Readable { host } => write!(f, "cannot be read: {host}"),
            Self::Syntax { message } => write!(f, "{message}"),
            Self::Known { nearest: Some(nearest) } => {
                write!(f, "no such key; did you mean {nearest}?")
            }
            Self::Known { nearest: None } => {
                write!(f, "no such key; `quorate config reference` lists them")
            }
            Self::Section => write!(f, "is a section; expected keys, not a value"),
            Self::MemberTables => write!(f, "expected a [[members]] table for each member"),
            Self::Utf8 => write!(f, "is not valid UTF-8"),
            Self::Required { takes } => write!(f, "must be set: {takes}"),
            Self::Takes { takes } => write!(f, "expected {takes}"),
            Self::MemberCount { max } => write!(f, "a cluster has 1 to {max} members"),
            Self::MemberNumber { other } => {
                write!(f, "must be greater than members.{other}.id; list members by ascending id")
            }
            Self::NobodyLeads => {
                write!(f, "no member can become leader; give a voter a priority above 0")
            }
            Self::NobodyVotes => write!(f, "all members are observers; at least one must vote"),
            Self::Site { why } => f.write_str(why),
            Self::MemberName { other } => write!(f, "members.{other} has the same name"),
            Self::MemberAddress { other } => write!(f, "{other} has the same address"),
            Self::Family { other, address } => {
                write!(f, "must have the same IP version as {other} ({address})")
            }
            Self::OneHost { host } => {
                write!(f, "a member has one DNS name: use {host} or an IP address")
            }
            Self::SpecificIp => write!(f, "must be a specific IP address of this host"),
            Self::Member { members } => write!(f, "none of the {members} members has this id"),
            Self::Window { bytes, command_bytes_max } => write!(
                f,
                "must be at least {bytes}, to hold two commands of group.command_bytes_max = {command_bytes_max}"
            ),
            Self::Segment { bytes, window_bytes } => {
                write!(f, "must be at least {bytes}, twice group.window_bytes = {window_bytes}")
            }
            Self::SocketPath { bytes_max } => {
                write!(f, "a Unix socket's path has at most {bytes_max} bytes; set a shorter one")
            }
            Self::MulticastGroup => {
                write!(f, "must be set to a multicast \"ip:port\" if transport.kind is multicast")
            }
            Self::Address(error) => write!(f, "{error}"),
            Self::UnsetVariable { name } => write!(
                f,
                "environment variable {name} is unset or empty; set it, or write $$ for a literal $"
            ),
            Self::PathSyntax => write!(
                f,
                "only ~/, $NAME and ${{NAME}} are expanded; write ./~ or $$ for a literal ~ or $"
            ),
            Self::ErrorLimit => write!(f, "too many errors; the rest of the file was not checked"),
            Self::EdgeCertificate => write!(f, "must be set if edge.listen is: edges require TLS"),
            Self::CpuList => write!(f, "expected CPUs from 0 to 1023, as a list such as \"0-3,8\""),
            Self::CoreCpu { cpu } => write!(f, "must not include threads.core.cpu = {cpu}"),
            Self::AtLeast { min, because } => {
                write!(f, "must be at least {min}, because of {because}")
            }
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.origin != Origin::Default {
            write!(f, "{}: ", self.origin)?;
        }
        match (&*escape::excerpt(&self.key), self.found.as_ref().map(escape::excerpt)) {
            ("", None) => {}
            ("", Some(found)) => write!(f, "`{found}`: ")?,
            (key, None) => write!(f, "{key}: ")?,
            (key, Some(found)) => write!(f, "{key} = {found}: ")?,
        }
        write!(f, "{}", self.rule)
    }
}

impl core::error::Error for ConfigError {}

/// All errors in a configuration; never empty. It displays one error per line.
#[derive(Clone, PartialEq, Debug)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            let between = if index == 0 { "" } else { "\n" };
            write!(f, "{between}{error}")?;
        }
        Ok(())
    }
}

impl core::error::Error for ConfigErrors {}
