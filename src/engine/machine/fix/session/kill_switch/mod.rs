//! An operator's `fix cancel` and `fix kill` in a dialled session.
//!
//! `verdict` decides whether the command has succeeded, from the service's count of open orders or else from the
//! `register`, which needs the venue's proof for each order. `kill` asks the service for its cancels, and passes on
//! the venue's answers.

pub(super) mod kill;
pub(super) mod register;
pub(super) mod sweep;
pub(super) mod verdict;
