//! The member list as a command-line tool sees it: from the running node, or from the settings.

use core::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use super::client::AdminClient;
use super::members::{Member, Members};
use super::protocol::Request;
use quorate_base::types::NodeId;
use quorate_sdk::config::{MemberSettings, Settings};
use quorate_sdk::names::{Endpoint, Names};
use quorate_sdk::security::certificates::{CertificateFileError, Trust};

/// How long [`resolve`] starts new waits for slow DNS lookups.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A member and its addresses. An address given by DNS name has an unspecified IP until resolved.
#[derive(Clone, Debug)]
pub struct Peer {
    pub node: NodeId,
    pub host: Option<String>,
    pub site: Option<String>,
    pub data: SocketAddr,
    pub control: SocketAddr,
    pub catch_up: SocketAddr,
}

impl Peer {
    pub fn of(member: &MemberSettings) -> Self {
        let MemberSettings { id: node, data, control, catch_up, .. } = *member;
        Self { node, host: member.host.clone(), site: member.site.clone(), data, control, catch_up }
    }

    /// One entry of the answer to the admin request `members`.
    pub fn parse(member: &Member) -> Option<Self> {
        let endpoint = |text: &str| text.parse::<Endpoint>().ok();
        let all =
            [endpoint(&member.data)?, endpoint(&member.control)?, endpoint(&member.catch_up)?];
        let host = all.iter().find_map(Endpoint::host).map(str::to_owned);
        let [data, control, catch_up] = all.each_ref().map(Endpoint::address);
        Some(Self {
            node: NodeId(member.node),
            host,
            site: member.site.clone(),
            data,
            control,
            catch_up,
        })
    }

    /// The DNS name of each member that has one.
    pub fn hosts(members: &[Self]) -> Vec<(NodeId, String)> {
        members.iter().filter_map(|member| Some((member.node, member.host.clone()?))).collect()
    }
}

/// The members in the settings.
pub fn configured(settings: &Settings) -> Vec<Peer> {
    settings.members.iter().map(Peer::of).collect()
}

/// The current members, if the configured node runs and lets this user ask.
pub fn of_running_node(settings: &Settings) -> Option<Vec<Peer>> {
    let answer: Members = AdminClient(&settings.node.admin_socket).ask(&Request::Members).ok()?;
    let members = answer.members.iter().map(|located| &located.member);
    members.filter(|member| !member.is_removed()).map(Peer::parse).collect()
}

/// The trust file for the certificate at `path`, with the DNS names of the running node's members, or
/// else of the configured ones.
pub fn trust_text(path: &Path, settings: &Settings) -> Result<String, CertificateFileError> {
    let members = of_running_node(settings).unwrap_or_else(|| configured(settings));
    Trust::text_with_hosts(path, settings.group.id, &Peer::hosts(&members))
}

/// Looks up the members' DNS names in parallel. A name that fails leaves its addresses unspecified.
pub fn resolve(settings: &Settings, members: &mut [Peer]) {
    let mut names = Names::new(settings.family(), None);
    let hosts = Peer::hosts(members);
    names.set_hosts(hosts.iter().map(|(node, host)| (*node, host.as_str())));
    for member in &*members {
        names.add_peer(member.data.ip());
    }
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let unresolved = SocketAddr::from(([0; 4], 0));
    // One wait ends soon after the first answer, but a slow name is not a missing one.
    loop {
        names.wait();
        let open = hosts.iter().filter(|(node, _)| names.locate(*node, unresolved) == unresolved);
        if open.count() <= names.failures().count() || Instant::now() >= deadline {
            break;
        }
    }
    for Peer { node, data, control, catch_up, .. } in members {
        for address in [data, control, catch_up] {
            *address = names.locate(*node, *address);
        }
    }
}
