//! Write a service with Rust types instead of bytes.
//!
//! Declare the state with [`state!`](crate::state), using collections that roll back, hash and
//! snapshot themselves. Then implement [`Machine`]. Every `Machine` is a
//! [`Service`](crate::service::Service).
//!
//! ```
//! use quorate::typed::prelude::*;
//!
//! state! {
//!     struct Counter {
//!         total: Cell<u64>,
//!     }
//! }
//!
//! impl Machine for Counter {
//!     const NAME: &'static str = "counter";
//!     type Command = u64;
//!     type Reply = u64;
//!     type Error = String;
//!     type Query = ();
//!     type Answer = u64;
//!     type Event = ();
//!
//!     fn apply(&mut self, _: &mut Cx<'_, Self>, amount: u64) -> Result<u64, String> {
//!         let total = self.total.get().checked_add(amount).ok_or("overflow")?;
//!         self.total.set(total);
//!         Ok(total)
//!     }
//!
//!     fn query(&self, (): ()) -> u64 {
//!         *self.total.get()
//!     }
//! }
//! ```
//!
//! Messages and stored values are encoded with `serde` and
//! [postcard](https://docs.rs/postcard), which identifies fields and variants by position. To stay
//! compatible with existing logs, add variants only at the end of an enum, and fields only as
//! [`Added`]. To replace the type of a message, use [`Changed`]. The [`Schema`] in the log refuses
//! other changes.
//! Values must serialize deterministically, so they may not contain a `HashMap` or `HashSet`.
//! Wrap a fixed-layout message in [`Raw`] to use `zerocopy` instead.
//!
#![doc = include_str!("schema.md")]
//!
#![doc = include_str!("large-state.md")]

mod added;
mod cell;
mod changed;
mod chunks;
mod cleared;
mod decoding;
mod encoded;
mod engine_types;
mod hasher;
mod key_hasher;
mod kind;
mod limit;
mod machine;
mod map;
mod message;
mod nesting;
#[doc(hidden)]
pub mod planted;
mod queue;
mod repeats;
mod review;
pub mod schema;
mod since;
#[doc(hidden)]
pub mod state;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod text;

pub use added::Added;
pub use cell::Cell;
pub use changed::Changed;
pub use limit::Limit;
pub use machine::{Cx, MACHINE_ERROR, Machine, UNKNOWN_MESSAGE};
pub use map::{Map, OrderedMap};
pub use message::{Message, Raw};
pub use queue::Queue;
#[doc(no_inline)]
pub use schema::{Schema, SchemaChange, Types, schema};
pub use since::Since;
pub use state::{Replicated, Value};
pub use stream::TypedStream;

#[doc(inline)]
pub use crate::service::QueryContext as QueryCx;

/// Everything that a typed service needs, for one glob import.
pub mod prelude {
    #[doc(no_inline)]
    pub use core::{ops::RangeInclusive, time::Duration};

    #[doc(no_inline)]
    pub use serde::{Deserialize, Serialize};

    #[doc(no_inline)]
    pub use super::{
        Added, Cell, Changed, Cx, Machine, Map, OrderedMap, QueryCx, Queue, Raw, Since,
        TypedStream, Types,
    };
    #[doc(no_inline)]
    pub use crate::service::CloseReason;
    #[doc(no_inline)]
    pub use crate::service::StreamName;
    #[doc(no_inline)]
    pub use crate::state;
    #[doc(no_inline)]
    pub use quorate_base::types::{SessionId, Timestamp};
}
