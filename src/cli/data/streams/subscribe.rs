//! `quorate subscribe`: prints the messages of an output stream.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use std::{mem, thread};

use serde_json::json;

use quorate_admin::terminal::complain;
use quorate_base::frame::output::{NameError, StreamName};
use quorate_io::clock::SystemClock;
use quorate_machine::service::describe::Description;
use quorate_machine::typed::Schema;
use quorate_sdk::client::background::nanoseconds;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::schema;
use quorate_sdk::subscription::subscriber::Message;
use quorate_subscription::history::Start;

use super::remote::{Extent, RemoteFlags};
use super::tail;
use crate::codec::{Codec, with_value};
use crate::failure::{Failure, Outcome};
use crate::flags::ConfigFlags;
use crate::program::Program;

/// The pause between attempts to get the schema.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// Print an output stream and follow it as it grows
///
/// Connects to the node's output.listen, and continues at another node if that one fails. Exits
/// with 1 if access is denied, the message is no longer kept, or the stream was cut before it.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag
pub struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Stream to read: a public name, @IDENTITY for a private stream, or `log`
    #[arg(long, value_name = "NAME", value_parser = stream, required_unless_present = "all")]
    stream: Option<StreamName>,
    /// Read every stream that the credential permits, in the order of the log
    #[arg(long, conflicts_with = "stream")]
    all: bool,
    /// Start at this message number, at the `oldest` one kept, or with `new` messages
    #[arg(long, value_name = "N", default_value = "1", value_parser = start)]
    from: Start,
    #[command(flatten)]
    remote: RemoteFlags,
    /// Exit after this many messages
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    /// Exit after the messages that the node has now
    #[arg(long)]
    no_follow: bool,
    /// Print one JSON object per message, with its position, log entry and bytes in hexadecimal
    #[arg(long)]
    json: bool,
    /// Ignore the schema
    #[arg(long)]
    raw: bool,
}

fn stream(text: &str) -> Result<StreamName, NameError> {
    StreamName::parse_subscribed(text.as_bytes())
}

fn start(text: &str) -> Result<Start, &'static str> {
    match (text, text.parse::<u64>()) {
        ("oldest", _) => Ok(Start::Oldest),
        ("new", _) => Ok(Start::New),
        (_, Ok(number @ 1..)) => Ok(Start::At(number)),
        _ => Err("expected a message number from 1, `oldest` or `new`"),
    }
}

pub fn run(args: &Args, program: &dyn Program) -> Outcome {
    let (client, codec) = args.remote.client(&args.config, program)?;
    let extent = Extent { start: args.from, count: args.count, no_follow: args.no_follow };
    let stream = args.stream.unwrap_or(StreamName::ALL);
    if stream == StreamName::LOG {
        return tail::remote(&args.remote, &client, extent, codec, args.json, true);
    }
    let asks_cluster = codec.is_assumed() && !args.raw;
    let attempts = asks_cluster.then(|| ask_in_background(&client)).transpose()?;
    let (mut typed, mut is_first) = (codec.schema().filter(|_| !args.raw).map(Codec::json), true);
    args.remote.follow(&client, stream, extent, |out, message| {
        if let Some(attempts) = &attempts {
            match if mem::take(&mut is_first) {
                attempts.recv().ok()
            } else {
                attempts.try_recv().ok()
            } {
                Some(Ok(schema)) => typed = schema.map(Codec::json),
                Some(Err(why)) => complain(&format_args!(
                    "warning: printing bytes until the schema is known: {why}"
                )),
                None => {}
            }
        }
        let describe = |codec: Codec| codec.describe_message(message.stream, message.bytes);
        let json = typed.and_then(describe);
        let own = describe(codec).filter(|_| json.is_none() || !codec.is_assumed());
        let text = own.or_else(|| json.clone());
        let text = text.unwrap_or_else(|| Description::of_bytes(message.bytes).text);
        print(out, args, message, &text, json.as_deref()).map(|()| true)
    })
}

/// The cluster's schema if it has one, or why that is unknown.
type Attempt = Result<Option<Schema>, String>;

/// Asks for the schema until a node answers. The receiver gets the first attempt, and the last.
fn ask_in_background(client: &ClientConfig) -> Result<Receiver<Attempt>, Failure> {
    let (client, (sender, attempts)) = (client.clone(), sync_channel(2));
    // Not joined: it may still be asking when the subscription ends.
    let thread = thread::Builder::new().name("quorate-schema".into()).spawn(move || {
        let mut attempt = ask(&client);
        if attempt.is_err() {
            sender.send(attempt.clone()).ok()?;
        }
        while attempt.is_err() {
            thread::sleep(ASK_AGAIN);
            attempt = ask(&client);
        }
        sender.send(attempt).ok()
    });
    thread
        .map(|_| attempts)
        .map_err(|e| Failure::failed(format_args!("cannot start a thread: {e}")))
}

fn ask(client: &ClientConfig) -> Attempt {
    let answer = schema::ask_once(client, SystemClock.now().plus(nanoseconds(client.timeout)));
    Schema::from_answer(&answer.map_err(|error| error.to_string())?)
        .map_err(|error| error.to_string())
}

fn print(
    out: &mut dyn Write,
    args: &Args,
    message: Message<'_>,
    text: &str,
    value: Option<&str>,
) -> io::Result<()> {
    let reads_all = message.position.stream() == StreamName::ALL;
    if !args.json {
        if reads_all {
            write!(out, "{} {} ", message.sequence.map_or(0, |entry| entry.0), message.stream)?;
        }
        return writeln!(out, "{} {text}", message.number);
    }
    let mut object = json!({
        "stream": message.stream.as_str(), "number": message.number,
        "generation": message.generation.to_string(), "bytes": message.bytes.len(),
        "after": message.position.to_string(), "sequence": message.sequence.map(|entry| entry.0),
        "timestamp": message.time.map(|time| time.0),
        "text": text, "hex": hex::encode(message.bytes),
    });
    if reads_all {
        object["overall_number"] = message.position.number().into();
        object["ends_entry"] = message.ends_entry.into();
    }
    writeln!(out, "{}", with_value(&object, value))
}
