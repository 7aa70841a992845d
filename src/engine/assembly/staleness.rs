//! What the controller knows about whether a node is current.

use quorate_control::controller::Controller;
use quorate_subscription::currency::Stale;

/// Why a node is not current whatever its lag is, if there is such a cause.
#[must_use]
pub fn staleness(controller: &Controller) -> Option<Stale> {
    let histories = controller.histories();
    if histories.has_diverged() {
        return Some(Stale::Diverged);
    }
    if let Some(why) = controller.history().superseded() {
        return Some(Stale::Superseded(why));
    }
    match histories.rival() {
        _ if controller.is_removed() => Some(Stale::Removed),
        Some(rival) => Some(Stale::SplitBrain(rival.node)),
        None if !controller.view().quorum() => Some(Stale::NoQuorum),
        None => controller.catch_up().is_behind().then_some(Stale::Behind),
    }
}
