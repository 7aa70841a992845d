//! Validates the argument of the admin command `member`.

use std::net::SocketAddr;

use crate::control::changes::Wish;
use crate::frame::members::{ListedMember, MemberList, MemberRole};
use crate::limits::{NODES_MAX, SOLO_WAIT_S_DEFAULT, SOLO_WAIT_S_MAX};
use crate::runtime::admin::members::ChangeRequest;
use crate::runtime::names::{BadEndpoint, Endpoint};
use crate::text::escape;
use crate::types::NodeId;

/// Why a request is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(
        "unknown member change {}; expected add, promote, demote, remove, priority, address, site or solo",
        escape::quoted(.0)
    )]
    Action(String),
    #[error("node must be a number below {NODES_MAX}")]
    Node,
    #[error("every node id has been used; choose the id of a removed node and pass --again")]
    NoFreeId,
    #[error("priority must be a number from 0 to 255")]
    Priority,
    #[error("after_s must be 1 to {SOLO_WAIT_S_MAX} whole seconds")]
    SoloWait,
    #[error("{key} {}: {source}", escape::quoted(.text))]
    Address { key: &'static str, text: String, source: BadEndpoint },
    #[error("{key} {}: other nodes cannot reach a wildcard address", escape::quoted(.text))]
    Wildcard { key: &'static str, text: String },
    #[error("a member has one DNS name: use it, or an IP address, in each address")]
    SeveralNames,
}

/// The requested change, and the DNS name of the node that it adds or moves.
pub(super) fn validate(
    list: &MemberList,
    request: &ChangeRequest,
) -> Result<(Wish, Option<String>), RequestError> {
    let node = || {
        let node = request.node.filter(|node| *node < NODES_MAX as u64);
        node.map(|node| NodeId(node as u16)).ok_or(RequestError::Node)
    };
    let priority = |default| {
        let priority = request.priority.or(default).and_then(|value| u8::try_from(value).ok());
        priority.ok_or(RequestError::Priority)
    };
    let wish = match request.action.as_str() {
        "add" => {
            let node = if request.node.is_none() { unused_id(list)? } else { node()? };
            let name = request.name.clone().unwrap_or_else(|| format!("node-{node}"));
            let member = ListedMember::new(node, MemberRole::Observer, priority(Some(1))?, &name);
            let ([data, control, catch_up], host) = addresses(request)?;
            let (member, again) = (member.at(data, control, catch_up), request.again == Some(true));
            return Ok((Wish::Add { member, again }, host));
        }
        "address" => {
            let (to, host) = addresses(request)?;
            return Ok((Wish::Move { node: node()?, to }, host));
        }
        "promote" => Wish::Promote { node: node()?, priority: priority(Some(1))? },
        "site" => Wish::Sites(node()?),
        "demote" => Wish::Demote(node()?),
        "remove" => Wish::Remove(node()?),
        "priority" => Wish::Rank { priority: priority(None)?, node: node()? },
        "solo" => {
            let after_s = u16::try_from(request.after_s.unwrap_or(SOLO_WAIT_S_DEFAULT.into())).ok();
            let after_s = after_s.filter(|seconds| (1..=SOLO_WAIT_S_MAX).contains(seconds));
            let after_s = after_s.ok_or(RequestError::SoloWait)?;
            Wish::Solo { node: node()?, after_s: (request.may == Some(true)).then_some(after_s) }
        }
        other => return Err(RequestError::Action(other.to_owned())),
    };
    Ok((wish, None))
}

/// The data, control and catch-up address, and the DNS name among them.
fn addresses(request: &ChangeRequest) -> Result<([SocketAddr; 3], Option<String>), RequestError> {
    let endpoint = |key, text: &Option<String>| {
        let text = text.clone().unwrap_or_default();
        match text.parse::<Endpoint>() {
            Err(source) => Err(RequestError::Address { key, text, source }),
            Ok(at) if at.host().is_none() && at.address().ip().is_unspecified() => {
                Err(RequestError::Wildcard { key, text })
            }
            Ok(at) => Ok(at),
        }
    };
    let all = [
        endpoint("data", &request.data)?,
        endpoint("control", &request.control)?,
        endpoint("catch_up", &request.catch_up)?,
    ];
    let mut hosts = all.iter().filter_map(Endpoint::host);
    let host = hosts.next();
    if hosts.any(|other| Some(other) != host) {
        return Err(RequestError::SeveralNames);
    }
    Ok((all.each_ref().map(Endpoint::address), host.map(str::to_owned)))
}

/// The lowest id that no node has had.
fn unused_id(list: &MemberList) -> Result<NodeId, RequestError> {
    let mut ids = (0..NODES_MAX as u16).map(NodeId);
    ids.find(|node| list.find(*node).is_none()).ok_or(RequestError::NoFreeId)
}
