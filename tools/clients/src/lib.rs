//! The C interface to Quorate's clients.
//!
//! cbindgen turns the public items and their doc comments into `include/quorate.h`. The rules that
//! callers must follow, on which every `unsafe` block relies, are in `cbindgen.toml`.

#[cfg(not(panic = "unwind"))]
compile_error!("the C library needs panic = \"unwind\", or a panic would end the host process");

mod boundary;
mod config;
mod events;
mod gateway;
mod log;
mod message_batch;
mod notifier;
mod pending;
mod polled;
mod process;
mod queue;
mod request;
mod schema;
mod shared;
mod status;
mod subscriber;
mod takeover;
