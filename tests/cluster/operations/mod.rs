//! Operators get true answers, even from a cluster that has changed, split or hangs.

mod advice;
mod histories;
mod logged;
mod verbs;
