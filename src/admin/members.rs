//! The argument of the admin command `member` and the answer to `members`.

use core::net::SocketAddr;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use quorate_base::frame::members::{ListedMember, MemberList, MemberRole, Solo};
use quorate_sdk::config::priority;
use quorate_sdk::names::Endpoint;

/// The answer to `members`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Members {
    /// Includes removed members.
    pub members: Vec<LocatedMember>,
    /// `log` or `configuration`.
    pub from: String,
    /// The last change requested on this node.
    pub change: ChangeStatus,
    /// The always-slave voters that would keep their votes if they were lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fixed_slave_voters: Vec<u16>,
}

impl Members {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(
        members: Vec<LocatedMember>,
        from: String,
        change: ChangeStatus,
        fixed_slave_voters: Vec<u16>,
    ) -> Self {
        Self { members, from, change, fixed_slave_voters }
    }
}

/// A member with the data address that the node uses for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LocatedMember {
    #[serde(flatten)]
    pub member: Member,
    /// `None` while the member's DNS name is unresolved.
    pub address: Option<SocketAddr>,
    /// Whether the node has heard the member within the last 3 s. `None` from an older release.
    pub reachable: Option<bool>,
}

impl LocatedMember {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(member: Member, address: Option<SocketAddr>, reachable: Option<bool>) -> Self {
        Self { member, address, reachable }
    }
}

/// One entry of a member list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    pub node: u16,
    pub name: String,
    pub role: Option<String>,
    pub priority: u8,
    /// Whether it is the designated primary of two voters.
    pub solo: bool,
    pub data: String,
    pub control: String,
    pub catch_up: String,
    /// How long the designated primary waits before it continues alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub solo_wait_s: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
}

impl Member {
    /// `host` is the member's DNS name, if it has one.
    #[doc(hidden)]
    pub fn new(member: &ListedMember, host: Option<&str>) -> Self {
        let [data, control, catch_up] = [member.data, member.control, member.catch_up]
            .map(|address| Endpoint::new(host, address.into()).to_string());
        let solo = member.solo() == Solo::May;
        Self {
            node: member.node().0,
            name: member.name().to_string(),
            role: member.role().map(|role| role.name().to_owned()),
            priority: member.priority,
            solo,
            data,
            control,
            catch_up,
            solo_wait_s: solo.then(|| member.solo_wait_s()),
            site: None,
        }
    }

    /// Every entry of `list`, including removed members.
    #[doc(hidden)]
    pub fn all(list: &MemberList) -> impl Iterator<Item = Self> + '_ {
        list.all().map(|member| {
            let site = list.sites().and_then(|sites| sites.of(member.node()));
            Self {
                site: site.map(|site| site.to_string()),
                ..Self::new(member, list.host(member.node()))
            }
        })
    }

    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.role.as_deref() == Some(MemberRole::Removed.name())
    }
}

/// The progress of a membership change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeStatus {
    pub number: u64,
    pub state: ChangeState,
    /// Why the change was refused, or what it waits for.
    pub why: Option<String>,
}

impl ChangeStatus {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(number: u64, state: ChangeState, why: Option<String>) -> Self {
        Self { number, state, why }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ChangeState {
    Open,
    Done,
    Refused,
}

/// The argument of `member`. Each action reads only some of the fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ChangeRequest {
    /// `add`, `promote`, `demote`, `remove`, `priority`, `address`, `site` or `solo`.
    #[serde(rename = "do")]
    pub action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub again: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "number_or_name")]
    pub priority: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub may: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
}

fn number_or_name<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    use serde::de::Error;
    match Value::deserialize(input)? {
        Value::String(name) => Ok(Some(priority::parse(&name).map_err(Error::custom)?.into())),
        other => serde_json::from_value(other).map_err(Error::custom),
    }
}

/// The answer to an accepted `member` command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeAccepted {
    /// Identifies the change in [`ChangeStatus`].
    pub number: u64,
    pub node: u16,
}

impl ChangeAccepted {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(number: u64, node: u16) -> Self {
        Self { number, node }
    }
}
