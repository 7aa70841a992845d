//! The Rust side of `closed_loop.py`: `closed_loop CLIENT_FILE COMMANDS`. It does the same as
//! `closed_loop.c`, with `UdpClient`.

use std::error::Error;
use std::time::Instant;

use quorate_base::types::Nanos;
use quorate_client::Outcome;
use quorate_client::Refusal;
use quorate_sdk::client::file::ClientConfig;

const TIMEOUT_NS: u64 = 10 * Nanos::SECOND;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, file, commands] = &arguments[..] else {
        return Err("usage: closed_loop CLIENT_FILE COMMANDS".into());
    };
    let mut host = ClientConfig::load(file)?.polled_client()?;
    host.connect(TIMEOUT_NS)?;
    let mut latencies = vec![0; commands.parse()?];
    for latency in &mut latencies {
        let start = Instant::now();
        while let Err(refusal) = host.client.send(&[0; 32]) {
            if refusal == Refusal::Closed || start.elapsed().as_nanos() > TIMEOUT_NS.into() {
                return Err(refusal.into());
            }
            host.turn(|_| {});
        }
        let mut outcome = None;
        while outcome.is_none() && start.elapsed().as_nanos() <= TIMEOUT_NS.into() {
            host.turn(|answer| outcome = Some(answer.outcome));
        }
        if outcome != Some(Outcome::Applied) {
            return Err(format!("a command ended with {outcome:?}").into());
        }
        *latency = start.elapsed().as_nanos();
    }
    host.close(Nanos::SECOND);
    for latency in latencies {
        println!("{latency}");
    }
    Ok(())
}
