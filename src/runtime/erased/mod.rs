//! Trait objects for a program's environment and service.
//!
//! Generic code is compiled again in every program that uses it. Start-up, recovery and all threads
//! but the core therefore use these types, and are compiled once, in the library. The core gets the
//! program's own types back, so that its calls stay static (`node/start/application.rs`).

// A wrapper that lacks a method would silently use the trait's default.
#![deny(clippy::missing_trait_methods)]

/// Implements the listed methods by calling those of `self.0`.
macro_rules! forward {
    (&self: $(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&self, $($argument: $type),*) $(-> $result)? {
            self.0.$name($($argument),*)
        })*
    };
    (&mut self: $(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&mut self, $($argument: $type),*) $(-> $result)? {
            self.0.$name($($argument),*)
        })*
    };
}

mod environment;
mod service;
mod storage;

use core::any::Any;

use quorate_sdk::environment::Host;

pub(crate) use self::environment::{AnyControl, AnyEnvironment, AnyNetwork};
pub use self::service::AnyService;
pub(crate) use self::storage::{AnyDisk, AnyFile, AnyHotTier, AnyMemory, AnyView};

/// The host's environment. The crate that erases a type compiles its methods, and the command line is not optimised.
#[inline(never)]
#[must_use]
pub fn host() -> &'static dyn AnyEnvironment {
    &Host
}

/// Recovers a value whose type was erased.
pub(crate) fn downcast<T: Any>(erased: Box<dyn Any>) -> T {
    *erased.downcast().expect("a node starts with the types that its application was made for")
}
