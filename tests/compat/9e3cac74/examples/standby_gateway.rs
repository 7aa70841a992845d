//! A gateway that a standby can replace: `standby_gateway primary|standby CLIENT_FILE TICKET_FILE`.
//!
//! Both read the same orders on standard input. The order on line N is the session's command N.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use quorate::Client;
use quorate::client::{ClientConfig, ClientError, Outcome, Pending};
use quorate::types::ClientSequence;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Opens a session, and saves its ticket before any order is sent.
pub(crate) fn start_primary(mut config: ClientConfig, ticket_file: &Path) -> Result<Client> {
    config.strict_order = true;
    config.stop_on_expiry = true;
    // The standby must take over within this time.
    config.session_timeout = Duration::from_secs(30);
    let client = Client::connect_with(config).wait()?;
    let ticket = client.ticket().wait()?;
    let draft = ticket_file.with_extension(format!("{}.new", ticket.session().0));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
    writeln!(file, "{ticket}")?;
    file.sync_all()?;
    // The link makes the whole ticket appear at once, and lets only one of two primaries start.
    let linked = fs::hard_link(&draft, ticket_file);
    fs::remove_file(&draft)?;
    linked.map_err(|error| format!("{}: {error}", ticket_file.display()))?;
    File::open(ticket_file.with_file_name("."))?.sync_all()?;
    Ok(client)
}

/// Takes the session over. Returns the client, and how many orders the cluster has processed.
pub(crate) fn start_standby(
    config: ClientConfig,
    ticket_file: &Path,
    report: &mut impl Write,
) -> Result<(Client, usize)> {
    let ticket = fs::read_to_string(ticket_file)?.trim().parse()?;
    let (client, takeover) = Client::take_over(config, ticket).wait()?;
    for stored in &takeover.replies {
        let result = match stored.outcome {
            Outcome::Applied => String::from_utf8_lossy(&stored.reply).into_owned(),
            rejected => rejected.to_string(),
        };
        writeln!(report, "{} {result} (stored)", stored.number.0)?;
    }
    Ok((client, takeover.last_applied.0.try_into()?))
}

/// Sends the orders after the first `done`, and reports their results in order.
pub(crate) fn forward(
    client: &Client,
    orders: impl Iterator<Item = io::Result<String>>,
    done: usize,
    report: &mut (impl Write + Send),
) -> Result<()> {
    let (in_flight, results) = sync_channel::<(u64, Pending<Vec<u8>>)>(1024);
    thread::scope(|scope| {
        let reporter = scope.spawn(move || -> Result<()> {
            for (number, pending) in results {
                let result = match pending.wait() {
                    Ok(reply) => String::from_utf8_lossy(&reply).into_owned(),
                    Err(rejected @ ClientError::Rejected(..)) => rejected.to_string(),
                    // Only a takeover can tell what became of this order and the later ones.
                    Err(error) => return Err(format!("order {number}: {error}").into()),
                };
                writeln!(report, "{number} {result}")?;
            }
            Ok(())
        });
        for (number, order) in (1..).zip(orders).skip(done) {
            let pending = client.numbered(ClientSequence(number)).send(order?.as_bytes());
            if in_flight.send((number, pending)).is_err() {
                break;
            }
        }
        drop(in_flight);
        reporter.join().expect("the reporter does not panic")
    })
}

fn run() -> Result<()> {
    let usage = "usage: standby_gateway primary|standby CLIENT_FILE TICKET_FILE";
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, client_file, ticket_file] = &arguments[..] else { return Err(usage.into()) };
    let (config, ticket_file) = (ClientConfig::load(client_file)?, Path::new(ticket_file));
    let (client, done) = match role.as_str() {
        "primary" => (start_primary(config, ticket_file)?, 0),
        "standby" => start_standby(config, ticket_file, &mut io::stdout())?,
        _ => return Err(usage.into()),
    };
    let events = client.events();
    thread::spawn(move || {
        while let Some(event) = events.wait_for(Duration::MAX) {
            eprintln!("{event}");
        }
    });
    // The session stays open afterwards, so that another gateway can continue.
    forward(&client, io::stdin().lines(), done, &mut io::stdout())
}

fn main() {
    if let Err(error) = run() {
        eprintln!("error: {error}");
        std::process::exit(1);
    }
}
