//! The commands of the admin socket: their names, the role that each needs, and which are forwarded to the leader.

use core::fmt::{self, Display};

use serde::Serialize;
use serde_json::{Value, json};

use crate::limits::WHO_BYTES_MAX;
use crate::text::escape;

/// An access level. Each includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    /// Read-only commands.
    View,
    /// Reversible changes that cannot lose data.
    Operate,
    /// Changes that can lose acknowledged commands.
    Unsafe,
}

impl Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::View => "view",
            Self::Operate => "operate",
            Self::Unsafe => "unsafe",
        })
    }
}

impl core::str::FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut roles = [Self::View, Self::Operate, Self::Unsafe].into_iter();
        roles.find(|role| role.to_string().eq_ignore_ascii_case(text)).ok_or_else(|| {
            format!("unknown role {}; expected view, operate or unsafe", escape::quoted(text))
        })
    }
}

/// An admin command, named by the first word of a request line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    Status,
    Members,
    Group,
    Export,
    Locations,
    Tasks,
    Look,
    Member,
    Sites,
    Site,
    Location,
    Task,
    Part,
    Stop,
    Snapshot,
    Set,
    Skip,
    Recover,
    Resume,
    ReloadKeys,
    Transfer,
    StepDown,
    /// Fetches the answer to a command that was sent to another node.
    Relayed,
    Frame,
    Stages,
    Identities,
    Identity,
    /// Derives a new credential. The answer is secret.
    Credential,
    Upgrade,
    FinalizeUpgrade,
    ProbeDisk,
}

const COMMANDS: &[(&str, Command, Role)] = &[
    ("status", Command::Status, Role::View),
    ("members", Command::Members, Role::View),
    ("group", Command::Group, Role::View),
    ("export", Command::Export, Role::Operate),
    ("locations", Command::Locations, Role::View),
    ("tasks", Command::Tasks, Role::View),
    ("look", Command::Look, Role::View),
    ("member", Command::Member, Role::Operate),
    ("location", Command::Location, Role::Operate),
    ("task", Command::Task, Role::Operate),
    ("part", Command::Part, Role::Operate),
    ("stop", Command::Stop, Role::Operate),
    ("snapshot", Command::Snapshot, Role::Operate),
    ("set", Command::Set, Role::Operate),
    ("sites", Command::Sites, Role::View),
    ("site", Command::Site, Role::Operate),
    ("site-rejoin", Command::Site, Role::Unsafe),
    ("skip", Command::Skip, Role::Unsafe),
    ("recover", Command::Recover, Role::Unsafe),
    ("resume", Command::Resume, Role::Operate),
    ("reload-keys", Command::ReloadKeys, Role::Operate),
    ("transfer", Command::Transfer, Role::Operate),
    ("step-down", Command::StepDown, Role::Operate),
    ("relayed", Command::Relayed, Role::View),
    ("frame", Command::Frame, Role::View),
    ("stages", Command::Stages, Role::View),
    ("identities", Command::Identities, Role::View),
    ("identity", Command::Identity, Role::Operate),
    ("credential", Command::Credential, Role::Operate),
    ("upgrade", Command::Upgrade, Role::View),
    ("upgrade-finalize", Command::FinalizeUpgrade, Role::Operate),
    ("probe-disk", Command::ProbeDisk, Role::View),
];

/// The error of a command that only the leader runs. Released tools look for these words.
pub(crate) const NOT_LEADER: &str = "this node does not lead";

/// The path at which the HTTP server takes admin commands.
#[cfg(feature = "http")]
pub(crate) const HTTP_PATH: &str = "/admin";

/// An HTTPS client that offers this ALPN protocol always gets the node's certificate.
#[cfg(feature = "http")]
pub(crate) const NODE_PROTOCOL: &[u8] = b"quorate";

/// The owner in a grant of all private streams.
pub(crate) const ALL_STREAMS: &str = "*";

/// A parsed request line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) line: &'a str,
    pub(crate) name: &'static str,
    pub(crate) command: Command,
    /// The rest of the line.
    pub(crate) argument: &'a str,
    /// The least role that may send the command.
    pub(crate) role: Role,
}

impl<'a> Request<'a> {
    /// Fails with the answer to an unknown command.
    pub(crate) fn parse(line: &'a str) -> Result<Self, Value> {
        let (word, argument) = line.split_once(' ').unwrap_or((line, ""));
        let Some(&(name, command, role)) = COMMANDS.iter().find(|(name, ..)| *name == word) else {
            let names: Vec<_> = COMMANDS.iter().map(|(name, ..)| *name).collect();
            let (word, names) = (escape::quoted(word), names.join(", "));
            return Err(invalid(format!("unknown command {word}; the commands are {names}")));
        };
        Ok(Self { line, name, command, argument, role })
    }

    /// Whether the prefix `lead` forwards the request. All other requests concern the node that receives them.
    pub(crate) fn is_for_leader(&self) -> bool {
        use Command::{Credential, Frame, Identities, Relayed, ReloadKeys, Snapshot, Stages, Stop};
        match self.command {
            Stop => self.argument == "group",
            // `Credential` has a secret answer, and any viewer can fetch a forwarded one.
            Snapshot
            | ReloadKeys
            | Relayed
            | Frame
            | Stages
            | Identities
            | Credential
            | Command::Group
            | Command::Export
            | Command::ProbeDisk
            | Command::Recover => false,
            _ => true,
        }
    }

    /// Whether the request can change something, and so gets an audit event. `part` only uploads a piece of a later `task`.
    pub(crate) fn is_audited(&self) -> bool {
        if self.command == Command::Recover {
            return self.argument.starts_with("confirm");
        }
        self.role != Role::View && self.command != Command::Part
    }
}

/// Shortens `NAME@ADDRESS at node N` by whole parts until it fits a log record. A cut address would
/// look like another one.
pub(crate) fn short_name(mut who: &str) -> &str {
    for separator in [" at node ", "@"] {
        if who.len() > WHO_BYTES_MAX && who.contains('@') {
            who = who.rsplit_once(separator).map_or(who, |(before, _)| before);
        }
    }
    who
}

/// The answer to a malformed or failed command.
pub(crate) fn invalid(why: impl Display) -> Value {
    json!({"error": why.to_string()})
}

/// The answer to a valid command that the node declines.
pub(crate) fn refused(why: impl Display) -> Value {
    json!({"error": why.to_string(), "refused": true})
}

/// A typed answer as JSON.
pub(crate) fn answer(answer: &impl Serialize) -> Value {
    serde_json::to_value(answer).unwrap_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_name_never_has_a_cut_address() {
        for (who, short) in [
            ("ann@10.0.0.9 at node 1", "ann@10.0.0.9 at node 1"),
            ("ann.smith@192.168.100.123 at node 12", "ann.smith@192.168.100.123"),
            ("firstname.lastname@192.168.100.123", "firstname.lastname"),
        ] {
            assert_eq!(short_name(who), short);
        }
    }
}
