//! The trust file of a cluster whose members have DNS names.

use std::path::Path;

use quorate_base::types::NodeId;

use super::{CertificateFileError, Trust};
use crate::config::Settings;

/// The DNS name of each member that has one.
type Hosts = Vec<(NodeId, String)>;

/// Asks the configured node for its members. The admin protocol is in `quorate-admin`, a higher layer,
/// which registers this function.
pub struct RunningMembers(pub fn(&Settings) -> Option<Hosts>);

inventory::collect!(RunningMembers);

impl Trust {
    /// As [`Trust::text`], with the members' DNS names: those of the running node's member list,
    /// or else those in `settings`.
    ///
    /// # Errors
    /// [`CertificateFileError`].
    pub fn text_with_members(
        path: &Path,
        settings: &Settings,
    ) -> Result<String, CertificateFileError> {
        let running = inventory::iter::<RunningMembers>().find_map(|ask| ask.0(settings));
        let hosts = running.unwrap_or_else(|| {
            let members = settings.members.iter();
            members.filter_map(|member| Some((member.id, member.host.clone()?))).collect()
        });
        Self::text_with_hosts(path, settings.group.id, &hosts)
    }
}
