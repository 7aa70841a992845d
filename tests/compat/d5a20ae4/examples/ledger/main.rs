//! The ledger as a complete node program. `ledger --help` lists its subcommands.

mod service;

fn main() -> std::process::ExitCode {
    quorate::main(service::Ledger::default)
}
