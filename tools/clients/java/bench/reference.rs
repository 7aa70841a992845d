//! The Rust side of `compare.py`. For each line `polled|shared WINDOW COMMANDS BYTES NANOSECONDS`, it
//! applies that many commands again and again for that long, and prints the median time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_base::types::Nanos;
use quorate_client::Outcome;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::session::UdpClient;
use quorate_sdk::client::shared::Client;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const TIMEOUT_NS: u64 = 10 * Nanos::SECOND;

fn median(duration: Duration, mut load: impl FnMut() -> Result) -> Result<Duration> {
    let (mut times, begin) = (Vec::new(), Instant::now());
    while times.is_empty() || begin.elapsed() < duration {
        let start = Instant::now();
        load()?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

fn polled(host: &mut UdpClient, command: &[u8], commands: usize) -> Result {
    let (mut sent, mut applied, deadline) = (0, 0, host.now().plus(TIMEOUT_NS));
    while applied < commands {
        while sent < commands && host.client.send(command).is_ok() {
            sent += 1;
        }
        host.turn(|answer| applied += usize::from(answer.outcome == Outcome::Applied));
        if host.now() > deadline {
            return Err("a command was not applied".into());
        }
    }
    Ok(())
}

fn shared(client: &Client, window: usize, command: &[u8], commands: usize) -> Result {
    let mut requests = (0..commands).map(|_| client.execute(command));
    let mut pending: VecDeque<_> = requests.by_ref().take(window).collect();
    while let Some(oldest) = pending.pop_front() {
        oldest.wait()?;
        pending.extend(requests.next());
    }
    Ok(())
}

fn main() -> Result {
    let mut config = ClientConfig::load(std::env::args().nth(1).ok_or("no client file")?)?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let [kind, window, commands, bytes, nanos] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("unknown instruction {line}").into());
        };
        let (commands, duration) = (commands.parse()?, Duration::from_nanos(nanos.parse()?));
        let command = vec![0; bytes.parse()?];
        config.in_flight_max = window.parse()?;
        let time;
        if kind == "polled" {
            let mut host = config.polled_client()?;
            host.connect(TIMEOUT_NS)?;
            time = median(duration, || polled(&mut host, &command, commands))?;
            host.close(Nanos::SECOND);
        } else {
            let client: Client = Client::connect_with(config.clone()).wait()?;
            time = median(duration, || shared(&client, config.in_flight_max, &command, commands))?;
            client.close().wait()?;
        }
        println!("{}", time.as_nanos());
    }
    Ok(())
}
