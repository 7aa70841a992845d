//! Real nodes that start on lost, damaged or copied files.

mod faults;
mod matrix;
mod rollback;
mod startup_repair;
