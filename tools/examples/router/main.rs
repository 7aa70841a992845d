//! An order router with position limits, which trades at a venue over FIX. The manual's page
//! `docs/how-to/connect-to-a-venue.md` runs it against the exchange example.

mod logon;
mod service;

use self::service::Router;

fn main() -> std::process::ExitCode {
    quorate::fix::gateway_main::<Router>().unwrap_or_else(|| quorate::main(Router::default))
}
