//! Holds a part of the world, such as an operator, whose methods take the whole world as an argument.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

/// The place of such a part in the world. It is empty during the part's [`Turn`].
pub(crate) struct Actor<T>(Rc<Cell<Option<Box<T>>>>);

/// The use of an actor, which does not borrow the world. The actor returns to its place at the drop.
pub(crate) struct Turn<T> {
    place: Actor<T>,
    actor: Option<Box<T>>,
}

impl<T> Actor<T> {
    pub(crate) fn new(actor: T) -> Self {
        Self(Rc::new(Cell::new(Some(Box::new(actor)))))
    }

    /// Panics if the actor has its turn already: it must not call back into itself through the world.
    #[track_caller]
    pub(crate) fn lend(&self) -> Turn<T> {
        let actor = self.0.take();
        assert!(actor.is_some(), "{} has its turn already", std::any::type_name::<T>());
        Turn { place: Self(Rc::clone(&self.0)), actor }
    }
}

impl<T: Default> Default for Actor<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Deref for Turn<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.actor.as_ref().expect("only the drop takes it")
    }
}

impl<T> DerefMut for Turn<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.actor.as_mut().expect("only the drop takes it")
    }
}

impl<T> Drop for Turn<T> {
    fn drop(&mut self) {
        self.place.0.set(self.actor.take());
    }
}
