//! Finds the schema of a type that is not known to be a [`Machine`].
//!
//! `Client::<M>::connect` accepts any `M`, so it cannot name the schema. Instead, `state!` registers
//! each struct that it declares. The engine finds the FIX sessions of a machine in the same way.

use core::any::{Any, TypeId};
use core::marker::PhantomData;

pub use inventory::submit;

use super::{Schema, schema};
use crate::service::fix_acceptor::FixAcceptor;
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

pub struct AcceptorEntry {
    pub id: fn() -> TypeId,
    pub cast: fn(&mut dyn Any) -> Option<&mut dyn FixAcceptor>,
}

inventory::collect!(AcceptorEntry);

/// As with [`MachineSchema`], method lookup tries this trait first, and then [`NoAcceptor`].
pub trait Acceptor {
    fn cast_acceptor<'a>(&self, state: &'a mut dyn Any) -> Option<&'a mut dyn FixAcceptor>;
}

impl<A: FixAcceptor + 'static> Acceptor for PhantomData<A> {
    fn cast_acceptor<'a>(&self, state: &'a mut dyn Any) -> Option<&'a mut dyn FixAcceptor> {
        Some(state.downcast_mut::<A>()?)
    }
}

pub trait NoAcceptor {
    fn cast_acceptor<'a>(&self, _state: &'a mut dyn Any) -> Option<&'a mut dyn FixAcceptor> {
        None
    }
}

impl<T> NoAcceptor for &PhantomData<T> {}

pub(crate) fn as_acceptor(state: &mut dyn Any) -> Option<&mut dyn FixAcceptor> {
    let id = <dyn Any>::type_id(state);
    (inventory::iter::<AcceptorEntry>().find(|entry| (entry.id)() == id)?.cast)(state)
}
