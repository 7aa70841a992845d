//! Client sessions, failovers and clocks, with real processes.

mod clocks;
mod deadlines;
mod diverged;
mod gateway;
mod names;
mod quotas;
mod repeats;
mod schema;
