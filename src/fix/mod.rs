//! FIX acceptor sessions that are part of a service's replicated state.
//!
//! A typed service stores [`Sessions`], implements [`Application`], and calls [`apply`] and
//! [`session_closed`]. Counterparties connect to any [`Gateway`]. The manual's page
//! `docs/how-to/accept-fix.md` has a complete program.
//!
//! The gateway validates each message, and sends it with the verdict as an [`Input`]. Nodes
//! therefore need no dictionary or time zone. The session layer answers on the counterparty's
//! private stream, which holds FIX messages and instructions for the gateway.

mod buffer;
pub(crate) mod deadlines;
pub(crate) mod dialect;
pub(crate) mod dictionary;
pub(crate) mod input;
pub(crate) mod liveness;
pub(crate) mod message;
pub(crate) mod outgoing;
pub(crate) mod record;
pub(crate) mod resend;
pub(crate) mod schedule;
mod secret;
pub(crate) mod session;
pub mod tag;
pub(crate) mod terms;
pub(crate) mod throttle;
mod validate;
pub(crate) mod value;
mod version;
pub(crate) mod window;
pub(crate) mod wire;

pub use dictionary::{Dictionary, DictionaryError};
pub use input::Input;
pub use message::{Field, Message};
pub use outgoing::Outgoing;
pub use record::message_text;
#[doc(hidden)]
pub use session::PlantedBug;
pub use session::{Application, BusinessReject, Sessions, apply, session_closed};
pub use value::{Decimal, FieldValue};
pub use version::Version;
pub use wire::{BODY_BYTES_MAX, Frame};

#[cfg(feature = "main")]
pub use crate::runtime::fix::program::{GatewayArgs, gateway_main};
pub use crate::runtime::fix::{Counterparty, Gateway, GatewayConfig, GatewayError, GatewayHandle};
