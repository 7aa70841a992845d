//! The control thread's channels to the core thread.

use std::sync::Arc;
use std::time::Duration;

use crate::node::threads::refresh::Refresh;
use quorate_base::link::{ControlLink, ControlToCore, Wake};
use quorate_control::controller::Controller;
use quorate_edge::leader::CorePort;

/// The core empties its mailbox every duty cycle, so one that stays full this long means that the core has ended.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The channels, and the waker to call after a send.
pub(crate) struct CoreLink {
    pub(crate) channels: ControlLink,
    pub(crate) waker: Arc<dyn Wake>,
    pub(crate) refresh: Arc<Refresh>,
}

impl CoreLink {
    /// What the location handler needs to append records.
    pub(super) fn port(&self, controller: &Controller) -> CorePort<'_> {
        let leads = controller.election().leads();
        CorePort { link: &self.channels, waker: &*self.waker, leads }
    }

    /// Sends a message and wakes the core.
    pub(super) fn send(&self, message: ControlToCore) {
        self.try_send(message);
    }

    /// Like [`CoreLink::send`], and returns whether the core will get the message.
    pub(super) fn try_send(&self, message: ControlToCore) -> bool {
        let sent = self.channels.to_core.send_timeout(message, SEND_TIMEOUT).is_ok();
        if sent {
            self.waker.wake();
        }
        sent
    }
}
