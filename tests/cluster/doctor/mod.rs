//! `quorate doctor` and company certificates, with real processes in network namespaces.

mod company;
mod faults;
mod lab;
