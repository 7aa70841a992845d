//! Real nodes on awkward hosts: blocked outputs, foreign files, other users, and small or full file systems.

mod disk_health;
mod file_systems;
mod foreign_files;
mod full_disk;
mod loss;
mod memory;
mod outputs;
mod owners;
mod power_loss;
mod support;
mod volatile_disk;
