//! A stream's name together with the type of its messages.

use core::fmt;
use core::marker::PhantomData;

use super::{Cx, Machine, Message, Types};
use crate::service::{IdentityName, StreamName};

/// An output stream that carries messages of the type `T`.
///
/// ```
/// # use quorate::typed::prelude::*;
/// #[derive(Serialize, Deserialize)]
/// struct Trade { quantity: u64 }
///
/// const TRADES: TypedStream<Trade> = TypedStream::public("trades");
///
/// fn declare(types: &mut Types) {
///     TRADES.declare(types);
/// }
/// fn report(cx: &mut Cx<'_, impl Machine>) {
///     TRADES.publish(cx, &Trade { quantity: 77 });
/// }
/// ```
///
/// A message of another type does not compile:
///
/// ```compile_fail,E0308
/// # use quorate::typed::prelude::*;
/// const PRICES: TypedStream<u64> = TypedStream::public("prices");
///
/// fn report(cx: &mut Cx<'_, impl Machine>) {
///     PRICES.publish(cx, &true);
/// }
/// ```
pub struct TypedStream<T>(StreamName, PhantomData<fn(T) -> T>);

impl<T: Message> TypedStream<T> {
    /// Returns the public stream `name`.
    ///
    /// # Panics
    /// As [`StreamName::public`].
    #[must_use]
    pub const fn public(name: &str) -> Self {
        Self(StreamName::public(name), PhantomData)
    }

    /// Returns the private stream of `owner`. Declare all private streams at once, with
    /// `types.stream::<T>("@*")`.
    #[must_use]
    pub const fn private(owner: IdentityName) -> Self {
        Self(StreamName::private(owner), PhantomData)
    }

    /// Returns the stream's name.
    #[must_use]
    pub const fn name(self) -> StreamName {
        self.0
    }

    /// Adds the stream to the schema. Call it from [`Machine::declare`].
    pub fn declare(self, types: &mut Types) {
        types.stream::<T>(self.0.as_str());
    }

    /// Publishes a message. See [`Cx::publish`].
    pub fn publish<M: Machine>(self, cx: &mut Cx<'_, M>, message: &T) {
        cx.publish(self.0, message);
    }

    /// Publishes a message only if the command is rejected. See [`Cx::publish_rejection`].
    pub fn publish_rejection<M: Machine>(self, cx: &mut Cx<'_, M>, message: &T) {
        cx.publish_rejection(self.0, message);
    }
}

impl<T> Clone for TypedStream<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for TypedStream<T> {}

impl<T> fmt::Debug for TypedStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
