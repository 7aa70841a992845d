//! The rules of earlier feature levels. Stored logs replay by them, so they never change.
//!
//! `delivery` estimates which messages have arrived, below level 5. Today's rule is in `outbound`. The other
//! files read a venue's answers for the kill switch at levels 7 to 9. Today's rule is in `kill_switch::register`.

pub(super) mod delivery;

mod answers;
mod cancels;
mod chains;
mod handover;
mod order_news;

pub(super) use self::answers::answers_replace;
pub(super) use self::cancels::OpenCancel;
pub(super) use self::chains::Chains;
pub use self::order_news::OrderNews;
