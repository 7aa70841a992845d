//! Checks of the host's kernel settings, limits and load. `quorate-bench doctor` shares them.

mod checks;
mod cpus;
mod facts;

pub use checks::{HostCheck, check_host};
pub use cpus::{CpuWatch, Disturbance, cpu_model, is_virtual};
pub use facts::HostInfo;
