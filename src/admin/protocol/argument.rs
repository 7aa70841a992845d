//! The codec's part for arguments: how each type appears in a request line.

use core::error::Error;
use core::fmt::{self, Display};
use core::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::request::{Addresses, Hex, MemberAction, MemberRequest, Owner, Setting};
use crate::members::ChangeRequest;
use crate::recovery::PlanRequest;
use crate::session_names::{PAGE, RowIds, SessionName};
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::fix_operation::Ticket;
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_base::frame::members::sites::SiteName;
use quorate_base::frame::names::ExpiredNames;
use quorate_base::frame::output::IdentityName;
use quorate_base::limits::{NODES_MAX, SOLO_WAIT_S_DEFAULT, SOLO_WAIT_S_MAX};
use quorate_base::text::escape;
use quorate_base::types::{Chain, NodeId, Position, Sequence};
use quorate_sdk::names::{BadEndpoint, Endpoint};

/// What is wrong with an argument of a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum ArgumentError {
    #[error("an argument is missing")]
    Missing,
    /// The parser of the argument's type has rejected it.
    #[error(transparent)]
    Malformed(Box<dyn Error>),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("invalid location id")]
    LocationId,
    #[error("{}", SiteName::RULE)]
    SiteName,
    #[error("a ticket is ID:REVISION:NEXT_INBOUND")]
    Ticket,
    #[error("a request has at most {PAGE} rows")]
    Rows,
    #[error("node must be a number below {NODES_MAX}")]
    Node,
    #[error("priority must be a number from 0 to 255")]
    Priority,
    #[error("after_s must be 1 to {SOLO_WAIT_S_MAX} whole seconds")]
    SoloWait,
    #[error(
        "unknown member change {}, which is not add, promote, demote, remove, priority, address, \
         site or solo",
        escape::quoted(.0)
    )]
    MemberAction(String),
    #[error("{key} {}: {error}", escape::quoted(.text))]
    Address { key: &'static str, text: String, error: BadEndpoint },
    #[error("{key} {}: other nodes cannot reach a wildcard address", escape::quoted(.text))]
    WildcardAddress { key: &'static str, text: String },
}

/// The part of a line that has not been read yet, without white space at its ends.
pub(super) struct Words<'a>(pub(super) &'a str);

impl<'a> Words<'a> {
    pub(super) fn word(&mut self) -> Result<&'a str, ArgumentError> {
        let (word, rest) = self.0.split_once(char::is_whitespace).unwrap_or((self.0, ""));
        self.0 = rest.trim_start();
        if word.is_empty() { Err(ArgumentError::Missing) } else { Ok(word) }
    }

    fn rest(&mut self) -> &'a str {
        core::mem::take(&mut self.0)
    }
}

pub(super) trait Argument: Sized {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError>;
    fn write(&self) -> String;
}

/// Arguments of one word, which `Display` writes.
macro_rules! words {
    ($($type:ty => $parse:expr;)*) => {$(
        impl Argument for $type {
            fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
                let parse: fn(&str) -> Result<Self, ArgumentError> = $parse;
                parse(words.word()?)
            }
            fn write(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

words! {
    u32 => parse;
    u64 => parse;
    String => parse;
    EntryId => parse;
    ExpiredNames => parse;
    IdentityName => parse;
    NodeId => |word| parse(word).map(NodeId);
    Position => |word| parse(word).map(Position);
    Sequence => |word| parse(word).map(Sequence);
    Chain => |word| parse(word).map(Chain);
    SiteName => site;
    RecordId => |word| RecordId::new(word).filter(is_id).ok_or(ArgumentError::LocationId);
    Hex => hex;
    Owner => |word| (word != ALL_STREAMS).then(|| parse(word)).transpose().map(Owner);
}

const ALL_STREAMS: &str = "*";

fn malformed(error: impl Into<Box<dyn Error>>) -> ArgumentError {
    ArgumentError::Malformed(error.into())
}

fn parse<T: FromStr<Err: Into<Box<dyn Error>>>>(word: &str) -> Result<T, ArgumentError> {
    word.parse::<T>().map_err(malformed)
}

fn site(word: &str) -> Result<SiteName, ArgumentError> {
    SiteName::new(word).ok_or(ArgumentError::SiteName)
}

fn hex(word: &str) -> Result<Hex, ArgumentError> {
    u64::from_str_radix(word, 16).map(Hex).map_err(malformed)
}

impl Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_ref().map_or(ALL_STREAMS, IdentityName::as_str))
    }
}

impl Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Serialize for Hex {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Hex {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        hex(&String::deserialize(input)?).map_err(serde::de::Error::custom)
    }
}

impl<T: Argument> Argument for Option<T> {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        (!words.0.is_empty()).then(|| T::read(words)).transpose()
    }
    fn write(&self) -> String {
        self.as_ref().map(T::write).unwrap_or_default()
    }
}

impl Argument for Setting {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        let control = GroupControl::of_name(words.word()?).map_err(malformed)?;
        Ok(Self { control, value: control.parse(words.rest()).map_err(malformed)? })
    }
    fn write(&self) -> String {
        format!("{} {}", self.control.name(), self.control.text(self.value))
    }
}

impl Argument for Ticket {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        let parts: Vec<_> = words.word()?.split(':').collect();
        let [id, revision, next_inbound] = parts[..] else {
            return Err(ArgumentError::Ticket);
        };
        Ok(Self { id: hex(id)?.0, revision: parse(revision)?, next_inbound: parse(next_inbound)? })
    }
    fn write(&self) -> String {
        format!("{}:{}:{}", Hex(self.id), self.revision, self.next_inbound)
    }
}

impl Argument for SessionName {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        let text = words.0;
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        let name = strings.next().ok_or(ArgumentError::Missing)??;
        words.0 = text[strings.byte_offset()..].trim_start();
        quorate_client::check_session_name(&name).map_err(malformed)?;
        Ok(Self(name))
    }
    fn write(&self) -> String {
        json!(self.0).to_string()
    }
}

impl Argument for RowIds {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        let ids = words.word()?.split(',').map(parse).collect::<Result<Vec<u64>, _>>()?;
        if ids.len() > PAGE { Err(ArgumentError::Rows) } else { Ok(Self(ids)) }
    }
    fn write(&self) -> String {
        self.0.iter().map(u64::to_string).collect::<Vec<_>>().join(",")
    }
}

impl Argument for Value {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        parse(words.rest())
    }
    fn write(&self) -> String {
        self.to_string()
    }
}

impl Argument for PlanRequest {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        let text = if words.0.is_empty() { "{}" } else { words.rest() };
        Ok(serde_json::from_str(text)?)
    }
    fn write(&self) -> String {
        json!(self).to_string()
    }
}

impl Argument for Box<MemberRequest> {
    fn read(words: &mut Words<'_>) -> Result<Self, ArgumentError> {
        let fields: ChangeRequest = serde_json::from_str(words.rest())?;
        let (action, wait_ms) = (read_action(&fields)?, fields.wait_ms.unwrap_or(0));
        Ok(Self::new(MemberRequest { action, wait_ms }))
    }
    fn write(&self) -> String {
        let fields = ChangeRequest { wait_ms: Some(self.wait_ms), ..write_action(&self.action) };
        json!(fields).to_string()
    }
}

fn read_action(fields: &ChangeRequest) -> Result<MemberAction, ArgumentError> {
    let node = || {
        let node = fields.node.filter(|node| *node < NODES_MAX as u64);
        node.map(|node| NodeId(node as u16)).ok_or(ArgumentError::Node)
    };
    let priority = |default| {
        let priority = fields.priority.or(default).and_then(|value| u8::try_from(value).ok());
        priority.ok_or(ArgumentError::Priority)
    };
    Ok(match fields.action.as_str() {
        "add" => MemberAction::Add {
            node: fields.node.map(|_| node()).transpose()?,
            name: fields.name.clone(),
            priority: fields.priority.map(|_| priority(None)).transpose()?,
            site: fields.site.as_deref().map(site).transpose()?,
            at: read_addresses(fields)?,
            again: fields.again == Some(true),
        },
        "address" => MemberAction::Move(node()?, read_addresses(fields)?),
        "promote" => MemberAction::Promote(node()?, priority(Some(1))?),
        "demote" => MemberAction::Demote(node()?),
        "remove" => MemberAction::Remove(node()?),
        "priority" => MemberAction::Priority(node()?, priority(None)?),
        "site" => MemberAction::Site(node()?, site(fields.site.as_deref().unwrap_or_default())?),
        "solo" => {
            let after_s = u16::try_from(fields.after_s.unwrap_or(SOLO_WAIT_S_DEFAULT.into())).ok();
            let after_s = after_s.filter(|seconds| (1..=SOLO_WAIT_S_MAX).contains(seconds));
            let after_s = after_s.ok_or(ArgumentError::SoloWait)?;
            MemberAction::Solo(node()?, (fields.may == Some(true)).then_some(after_s))
        }
        other => return Err(ArgumentError::MemberAction(other.to_owned())),
    })
}

fn read_addresses(fields: &ChangeRequest) -> Result<Addresses, ArgumentError> {
    let endpoint = |key: &'static str, text: Option<&str>| {
        let text = text.unwrap_or_default();
        let wrong = |error| ArgumentError::Address { key, text: text.to_owned(), error };
        let at: Endpoint = text.parse().map_err(wrong)?;
        if at.host().is_none() && at.address().ip().is_unspecified() {
            return Err(ArgumentError::WildcardAddress { key, text: text.to_owned() });
        }
        Ok(at)
    };
    Ok(Addresses {
        data: endpoint("data", fields.data.as_deref())?,
        control: endpoint("control", fields.control.as_deref())?,
        catch_up: endpoint("catch_up", fields.catch_up.as_deref())?,
    })
}

fn write_action(action: &MemberAction) -> ChangeRequest {
    let of = |action: &str, node: Option<NodeId>, priority: Option<u8>| ChangeRequest {
        action: action.to_owned(),
        node: node.map(|node| node.0.into()),
        priority: priority.map(u64::from),
        ..ChangeRequest::default()
    };
    let located = |at: &Addresses, fields| ChangeRequest {
        data: Some(at.data.to_string()),
        control: Some(at.control.to_string()),
        catch_up: Some(at.catch_up.to_string()),
        ..fields
    };
    match *action {
        MemberAction::Add { node, ref name, priority, site, ref at, again } => ChangeRequest {
            name: name.clone(),
            site: site.map(|site| site.to_string()),
            again: Some(again),
            ..located(at, of("add", node, priority))
        },
        MemberAction::Move(node, ref at) => located(at, of("address", Some(node), None)),
        MemberAction::Promote(node, priority) => of("promote", Some(node), Some(priority)),
        MemberAction::Demote(node) => of("demote", Some(node), None),
        MemberAction::Remove(node) => of("remove", Some(node), None),
        MemberAction::Priority(node, priority) => of("priority", Some(node), Some(priority)),
        MemberAction::Site(node, site) => {
            ChangeRequest { site: Some(site.to_string()), ..of("site", Some(node), None) }
        }
        MemberAction::Solo(node, after_s) => ChangeRequest {
            may: Some(after_s.is_some()),
            after_s: after_s.map(u64::from),
            ..of("solo", Some(node), None)
        },
    }
}
