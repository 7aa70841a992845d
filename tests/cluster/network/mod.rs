//! Groups of real processes on networks with faults, each in network namespaces of its own.

mod addresses;
mod dead_hosts;
mod diagnostics;
mod lab;
mod multicast;
mod names;
mod path_mtu;
