//! Finds the schema of a type that is not known to be a [`Machine`].
//!
//! `Client::<M>::connect` accepts any `M`, so it cannot name the schema. Instead, `state!` registers
//! each struct that it declares.

use core::any::TypeId;
use core::marker::PhantomData;

pub use inventory::submit;

use super::{Schema, schema};
use crate::typed::Machine;

pub struct Entry {
    pub id: fn() -> TypeId,
    pub schema: fn() -> Option<&'static Schema>,
}

inventory::collect!(Entry);

/// For `(&PhantomData::<T>).schema()`, method lookup tries this trait first, and then [`NoSchema`].
pub trait MachineSchema {
    fn schema(&self) -> Option<&'static Schema>;
}

impl<M: Machine> MachineSchema for PhantomData<M> {
    fn schema(&self) -> Option<&'static Schema> {
        Some(schema::<M>())
    }
}

pub trait NoSchema {
    fn schema(&self) -> Option<&'static Schema> {
        None
    }
}

impl<T> NoSchema for &PhantomData<T> {}

#[must_use]
pub fn find<T: 'static>() -> Option<&'static Schema> {
    let entry = inventory::iter::<Entry>().find(|entry| (entry.id)() == TypeId::of::<T>())?;
    (entry.schema)()
}
