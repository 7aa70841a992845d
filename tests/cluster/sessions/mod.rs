//! Client sessions, failovers and clocks, with real processes.

mod clocks;
mod diverged;
mod gateway;
mod names;
mod repeats;
mod schema;
