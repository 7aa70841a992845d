//! The admin command `export`: files that subcommands derive from a node's own, for hosts that lack those.

use std::path::PathBuf;

use serde_json::{Value, json};

use crate::frame::locations::{RecordId, is_id};
use crate::frame::members::MemberList;
use crate::runtime::admin::commands::invalid;
use crate::runtime::config::Settings;
use crate::runtime::edge::guard::GuardKey;
use crate::runtime::security::certificates::Trust;
use crate::types::GroupId;

#[derive(Debug)]
pub(crate) struct Exports {
    group: GroupId,
    configuration: String,
    certificate: Option<PathBuf>,
    guard_key: Option<PathBuf>,
}

impl Exports {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            group: settings.group.id,
            configuration: settings.explicit_toml(),
            certificate: settings.keys.certificate.clone(),
            guard_key: settings.edge.guard_key.clone(),
        }
    }

    /// Answers with the `text` of the file, which is null for a guard key if the node has none.
    pub(super) fn answer(&self, argument: &str, members: &MemberList) -> Value {
        let text = match argument.split_once(' ').unwrap_or((argument, "")) {
            ("configuration", "") => Ok(Some(self.configuration.clone())),
            ("trust", "") => self.trust(members).map(Some),
            ("guard-key", location) => self.guard_key(location),
            _ => Err("expected `export configuration|trust|guard-key LOCATION`".to_owned()),
        };
        text.map_or_else(invalid, |text| json!({"text": text}))
    }

    fn trust(&self, members: &MemberList) -> Result<String, String> {
        let path = self.certificate.as_ref().ok_or("keys.certificate is not set on this node")?;
        let hosts: Vec<_> = members.hosts().map(|(node, host)| (node, host.to_owned())).collect();
        Trust::text_with_hosts(path, self.group, &hosts).map_err(|error| error.to_string())
    }

    fn guard_key(&self, location: &str) -> Result<Option<String>, String> {
        let id = RecordId::new(location).filter(is_id).ok_or("invalid location id")?;
        self.guard_key.as_ref().map(|path| Ok(GuardKey::read(path)?.of(id)?.text())).transpose()
    }
}
