//! The test suites that need only a service.

pub mod service;
mod subject;
pub mod upgrade;
