//! The admin command `export`: files that subcommands derive from a node's own, for hosts that lack those.
//!
//! It answers from memory, so that the control thread does not wait for the disk.

use serde_json::{Value, json};

use crate::frame::locations::{RecordId, is_id};
use crate::runtime::admin::commands::invalid;
use crate::runtime::config::Settings;
use crate::runtime::edge::guard::GuardKey;
use crate::runtime::node::control::security::certificates::CertificateHandler;

#[derive(Debug)]
pub(crate) struct Exports {
    configuration: String,
    /// The content of `edge.guard_key` when the node started.
    guard_key: Option<Result<GuardKey, String>>,
}

impl Exports {
    pub(crate) fn new(settings: &Settings) -> Self {
        let guard_key = settings.edge.guard_key.as_deref().map(GuardKey::read);
        Self { configuration: settings.explicit_toml(), guard_key }
    }

    /// Answers with the `text` of the file, which is null for a guard key if the node has none.
    pub(crate) fn answer(&self, argument: &str, certificates: &CertificateHandler) -> Value {
        let text = match argument.split_once(' ').unwrap_or((argument, "")) {
            ("configuration", "") => Ok(Some(self.configuration.clone())),
            ("trust", "") => {
                let text = certificates.trust_text().map(Some);
                text.ok_or_else(|| "keys.certificate is not set on this node".to_owned())
            }
            ("guard-key", location) => self.guard_key(location),
            _ => Err("expected `export configuration|trust|guard-key LOCATION`".to_owned()),
        };
        text.map_or_else(invalid, |text| json!({"text": text}))
    }

    fn guard_key(&self, location: &str) -> Result<Option<String>, String> {
        let id = RecordId::new(location).filter(is_id).ok_or("invalid location id")?;
        let Some(key) = self.guard_key.clone() else { return Ok(None) };
        Ok(Some(key?.of(id)?.text()))
    }
}
