//! The members and sites of a drill, taken from the copied log or from the source's configuration.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use quorate_admin::terminal::complain;
use quorate_base::frame::members::{ListedMember, MemberList, Solo};
use quorate_base::types::NodeId;
use quorate_data::recovery::stopped_node::logged_members;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::Disk;
use quorate_journal::backup::Manifest;
use quorate_journal::recovery::RecoverySettings;
use quorate_sdk::config::{MemberSettings, Settings};

use crate::failure::Failure;

/// The number of voters for a backup that records no members.
const VOTERS_ASSUMED: u16 = 3;

pub(super) struct Layout {
    /// In ascending order of id.
    pub(super) members: Vec<Member>,
    /// The active site, unless it is the first member's. A new cluster starts there, and must switch.
    pub(super) switch_to: Option<String>,
    /// The designated primary, and its wait in seconds.
    pub(super) primary: Option<(NodeId, u16)>,
    /// The real cluster's ports. A node of it may be stopped on this host, and need its ports again.
    pub(super) real_ports: BTreeSet<u16>,
}

pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) priority: u8,
    /// Whether it has no vote even while its site is active.
    pub(super) observer: bool,
    pub(super) site: Option<String>,
}

impl Layout {
    /// `source` is the configuration of the node that was copied. `voters` replaces the real layout.
    pub(super) fn read(
        backup: &BesideDisk,
        manifest: &Manifest,
        source: Option<&Settings>,
        voters: Option<u16>,
    ) -> Result<Self, Failure> {
        let mut settings =
            RecoverySettings::new(manifest.group, manifest.node, manifest.segment_bytes);
        settings.known_names = backup.list().map_err(Failure::host("listing the backup"))?;
        let list = logged_members(backup, &settings)
            .map_err(|error| Failure::during("reading the backup's members", error))?;
        let (mut switch_to, mut primary) = (None, None);
        let mut members: Vec<_> = match (voters, source) {
            (Some(count), _) => (0..count).map(Member::voter).collect(),
            _ if !list.is_empty() => {
                switch_to = list.sites().map(|sites| sites.active().to_string());
                let designated = list.members().find(|member| member.solo() == Solo::May);
                primary = designated.map(|member| (member.node(), member.solo_wait_s()));
                list.members().map(|member| Member::logged(member, &list)).collect()
            }
            (None, Some(source)) => source.members.iter().map(Member::configured).collect(),
            (None, None) => {
                complain(&format_args!(
                    "the backup records no members, so the drill has {VOTERS_ASSUMED} voters; \
                     --nodes changes that"
                ));
                (0..VOTERS_ASSUMED).map(Member::voter).collect()
            }
        };
        members.sort_by_key(|member| member.id);
        let first_site = members.first().and_then(|first| first.site.clone());
        let may_lead = |it: &Member| it.site == first_site && !it.observer && it.priority > 0;
        if !members.iter().any(may_lead)
            && let Some(first) = members.first_mut()
        {
            (first.observer, first.priority) = (false, first.priority.max(1));
            complain(&format_args!(
                "warning: node {} may vote and lead in the drill, which has to start at its site",
                first.id
            ));
        }
        let switch_to = switch_to.filter(|site| Some(site) != first_site.as_ref());
        Ok(Self { members, switch_to, primary, real_ports: real_ports(&list, source) })
    }
}

impl Member {
    fn voter(id: u16) -> Self {
        Self {
            id: NodeId(id),
            name: format!("node-{id}"),
            priority: 1,
            observer: false,
            site: None,
        }
    }

    fn logged(member: &ListedMember, list: &MemberList) -> Self {
        let (id, sites) = (member.node(), list.sites());
        Self {
            id,
            name: member.name().to_owned(),
            priority: member.priority,
            observer: !sites.map_or_else(|| member.is_voter(), |sites| sites.is_eligible(id)),
            site: sites.and_then(|sites| sites.of(id)).map(|site| site.to_string()),
        }
    }

    fn configured(member: &MemberSettings) -> Self {
        let MemberSettings { id, name, priority, observer, site, .. } = member.clone();
        Self { id, name, priority, observer, site }
    }
}

fn real_ports(list: &MemberList, source: Option<&Settings>) -> BTreeSet<u16> {
    let logged = list.members().flat_map(|member| [member.data, member.control, member.catch_up]);
    let mut addresses: Vec<SocketAddr> = logged.map(Into::into).collect();
    if let Some(source) = source {
        addresses.extend(source.members.iter().flat_map(|it| [it.data, it.control, it.catch_up]));
        let listeners = [source.http().listen, source.subscription().listen, source.edge.listen];
        addresses.extend(listeners.into_iter().chain([source.transport.group]).flatten());
    }
    addresses.iter().map(SocketAddr::port).collect()
}
