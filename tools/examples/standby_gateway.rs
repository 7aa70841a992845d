//! A gateway that a standby can replace. Line N of standard input is the session's command N.
//! `MARK_FILE` belongs to that journal, and exists once one of its commands was acknowledged.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::{path, sync::mpsc, thread, time::Duration};

use quorate::Client;
use quorate::client::{ClientConfig, ClientError, Outcome};
use quorate::service::Rejection;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
const USAGE: &str = "usage: standby_gateway primary|standby CLIENT_FILE SESSION [MARK_FILE]";

/// Creates the file so that it survives a power failure.
fn create_mark(file: &str) -> io::Result<()> {
    File::create(file)?.sync_all()?;
    File::open(path::absolute(file)?.with_file_name("."))?.sync_all()
}

/// Sends the orders that the session has not applied yet, and reports their results in order.
pub(crate) fn forward(
    arguments: &[String],
    orders: impl Read + Send + 'static,
    mut report: impl Write,
) -> Result<()> {
    let ([role, client_file, name] | [role, client_file, name, _]) = arguments else {
        return Err(USAGE.into());
    };
    let ("primary" | "standby") = role.as_str() else { return Err(USAGE.into()) };
    let mut config = ClientConfig::load(client_file)?;
    config.session_timeout = Duration::from_secs(30);
    let (client, takeover): (Client, _) = Client::open_session(config, name).wait()?;
    let done = usize::try_from(takeover.last_applied.0)?;
    let mut mark = arguments.get(3);
    if done == 0 && mark.map_or(Ok(false), fs::exists)? {
        return Err("the name is at 0, so orders would be repeated; see `quorate names`".into());
    }
    let mut note_acknowledged = || match mark.take() {
        Some(file) => create_mark(file).map_err(|error| format!("{file}: {error}")),
        None => Ok(()),
    };
    if done > 0 {
        note_acknowledged()?;
    }
    for stored in takeover.replies {
        let result = match stored.outcome {
            Outcome::Applied => String::from_utf8_lossy(&stored.reply).into_owned(),
            // Any other rejection by the engine has halted the session.
            Outcome::Rejected { code }
                if code < Rejection::ENGINE || code == Rejection::EXPIRED.0 =>
            {
                stored.outcome.to_string()
            }
            halt => return Err(format!("order {}: {halt}", stored.number.0).into()),
        };
        writeln!(report, "{} {result} (stored)", stored.number.0)?;
    }
    let (sender, (in_flight, results)) = (client.clone(), mpsc::sync_channel(1024));
    let reader = thread::spawn(move || -> io::Result<()> {
        for order in BufReader::new(orders).lines().skip(done) {
            let Ok(()) = in_flight.send(sender.send(order?.as_bytes())) else { break };
        }
        Ok(())
    });
    for (number, pending) in (done + 1..).zip(results) {
        let result = match pending.wait() {
            Ok(reply) => String::from_utf8_lossy(&reply).into_owned(),
            Err(rejected @ ClientError::Rejected(..)) => rejected.to_string(),
            Err(error) => return Err(format!("order {number}: {error}").into()),
        };
        note_acknowledged()?;
        writeln!(report, "{number} {result}")?;
    }
    Ok(reader.join().expect("the reader does not panic")?)
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Err(error) = forward(&arguments, io::stdin(), io::stdout()) {
        eprintln!("error: {error}");
        std::process::exit(1);
    }
}
