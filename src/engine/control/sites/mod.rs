//! Standby sites: only the members of the active site vote, and the votes can move to another.
//!
//! `edit` changes the site record of a member list. `switch` then brings the roles into line with
//! that record, with what `progress` knows about each member.

pub mod edit;
pub(crate) mod progress;
pub(crate) mod switch;

#[cfg(test)]
mod tests;
