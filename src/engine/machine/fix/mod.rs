//! FIX sessions as part of a service's replicated state. `quorate-fix-gateway` has their gateway.

#[doc(hidden)]
pub mod additions;
mod buffer;
#[doc(hidden)]
pub mod deadlines;
#[doc(hidden)]
pub mod dialect;
pub(crate) mod dictionary;
#[doc(hidden)]
pub mod file;
#[doc(hidden)]
pub mod input;
#[doc(hidden)]
pub mod liveness;
mod logon;
pub(crate) mod message;
mod order_state;
pub(crate) mod outgoing;
#[doc(hidden)]
pub mod outlet;
#[doc(hidden)]
pub mod record;
mod recycled;
#[doc(hidden)]
pub mod resend;
#[doc(hidden)]
pub mod schedule;
mod secret;
pub(crate) mod session;
pub mod tag;
#[doc(hidden)]
pub mod terms;
#[doc(hidden)]
pub mod throttle;
mod validate;
pub(crate) mod value;
mod version;
#[doc(hidden)]
pub mod window;
#[doc(hidden)]
pub mod wire;

pub use dictionary::{Dictionary, DictionaryError};
pub use input::Input;
pub use logon::{Logon, LogonError};
pub use message::{Field, Message};
pub use order_state::OrderState;
pub use outgoing::Outgoing;
pub use record::message_text;
#[doc(hidden)]
pub use session::PlantedBug;
pub use session::{
    Application, BusinessReject, Notice, OrderNews, Sessions, apply, session_closed,
};
pub use value::{Decimal, FieldValue};
pub use version::Version;
pub use wire::{BODY_BYTES_MAX, Frame};
