//! How the kill switch has read a venue's answers at feature levels 7 to 9. Stored logs replay by these
//! rules, so they never change. Today's rule is in `register`.

mod answers;
mod cancels;
mod chains;
mod handover;
mod order_news;

pub(super) use self::answers::answers_replace;
pub(super) use self::cancels::OpenCancel;
pub(super) use self::chains::Chains;
pub use self::order_news::OrderNews;
