//! FIX sessions that are part of a service's replicated state.
//!
//! A typed service stores [`Sessions`], implements [`Application`], and calls [`apply`] and
//! [`session_closed`]. Counterparties connect to any [`Gateway`]. The manual's page
//! `docs/how-to/accept-fix.md` has a complete program. A gateway can also dial a counterparty, as
//! `docs/how-to/connect-to-a-venue.md` shows.
//!
//! The gateway validates each message, and sends it with the verdict as an [`Input`]. Nodes
//! therefore need no dictionary or time zone. The session layer answers on the counterparty's
//! private stream, which holds FIX messages and instructions for the gateway.

#[cfg(all(feature = "fix", feature = "main"))]
pub use quorate_fix_gateway::program::{GatewayArgs, gateway_main};
#[cfg(feature = "fix")]
pub use quorate_fix_gateway::{Counterparty, Gateway, GatewayConfig, GatewayError, GatewayHandle};
pub use quorate_machine::fix::*;
