//! The two ways in which an operator asks for a new cluster: the admin command `bootstrap`, and the permit
//! of `quorate init`.

use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::Nanos;
use quorate_control::controller::{Controller, Input};
use quorate_control::election::Founding;
use quorate_sdk::config::permit::Permit;

/// The admin command `bootstrap`. The status shows when the cluster has a leader.
pub(crate) fn request(now: Nanos, controller: &mut Controller) -> Answer {
    if controller.election().founding() == Founding::Forbidden {
        return Err(Refusal::Declined(
            "the cluster exists already; nothing was changed".to_owned(),
        ));
    }
    controller.handle(now, Input::Bootstrap);
    Ok(Response::Started)
}

/// Withdraws the permit once the cluster exists.
pub(crate) fn withdraw_used(
    permit: &mut Option<Permit>,
    controller: &Controller,
    events: &mut EventSink,
) {
    if let Some(permit) =
        permit.take_if(|_| controller.election().founding() == Founding::Forbidden)
        && let Err(error) = permit.withdraw()
    {
        events.host_refused(format!(
            "cannot empty .new-cluster beside the configuration file: {error}; delete it"
        ));
    }
}
