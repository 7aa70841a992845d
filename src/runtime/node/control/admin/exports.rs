//! The admin command `export`: files that subcommands derive from a node's own, for hosts that lack those.
//!
//! It answers from memory, so that the control thread does not wait for the disk.

use crate::node::control::security::certificates::CertificateHandler;
use quorate_admin::protocol::response::Exported;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_base::frame::locations::RecordId;
use quorate_edge::guard::GuardKey;
use quorate_sdk::config::Settings;
use quorate_transport::auth::keys::Keyring;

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

    pub(crate) fn configuration(&self) -> Response {
        Response::Exported(Exported { text: Some(self.configuration.clone()) })
    }

    pub(crate) fn guard_key(&self, location: RecordId) -> Answer {
        let key = self.guard_key.clone().map(|all| all?.of(location));
        let text = key.transpose().map_err(Refusal::Invalid)?.map(|key| key.text());
        Ok(Response::Exported(Exported { text }))
    }
}

pub(crate) fn client_key(keys: Option<&Keyring>) -> Response {
    Response::Exported(Exported { text: keys.map(Keyring::client_text) })
}

pub(crate) fn trust(certificates: &CertificateHandler) -> Answer {
    match certificates.trust_text() {
        None => Err(Refusal::invalid("keys.certificate is not set on this node")),
        text => Ok(Response::Exported(Exported { text })),
    }
}
