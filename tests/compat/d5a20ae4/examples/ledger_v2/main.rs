//! The upgraded ledger. Restart each node with this build, then run `set service-version 2`.

mod service;

fn main() -> std::process::ExitCode {
    quorate::main(service::Ledger::default)
}
