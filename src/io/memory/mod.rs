//! Mapped memory: the hot tier of the log, and the page of counters that tools read.

pub mod available;
pub mod bus_error;
pub mod heap;
pub mod hot_tier;
mod huge_pages;
pub mod mapping;
pub mod reserve;
pub mod shared_page;
mod spares;
pub mod tier_copy;
mod tier_place;
