//! Clients of a release before 0.1.3. Today's library stands in for theirs, and its hellos lose the
//! client's id, so that a leader has only the epochs to tell two clients of a session apart.

use crate::features::Feature;
use crate::world::plan::Plan;

/// The id of every old client in the checkers. A holder record has this plus the port of the hello,
/// which is not the client's own if a follower has forwarded it.
pub(crate) const OLD_CLIENT: u64 = 1 << 16;

impl Plan {
    pub(crate) fn is_old_client(&self, client: usize) -> bool {
        self.uses(Feature::OldClients) && client.is_multiple_of(2) && !self.has_gateway(client)
    }
}
