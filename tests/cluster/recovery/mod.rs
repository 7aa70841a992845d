//! Real nodes that start on lost, damaged or copied files.

mod faults;
mod matrix;
mod rollback;
mod sole_voter;
mod startup_repair;
mod volumes;
