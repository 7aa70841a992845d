//! `quorate subscribe`: prints the messages of an output stream.

use std::io::{self, Write};

use serde_json::json;

use quorate::subscribe::{Message, Start, StreamName};
use quorate::text::escape;

use super::codec::Codec;
use super::remote::{Extent, RemoteFlags};
use super::tail;
use crate::cli::failure::Outcome;
use crate::cli::flags::ConfigFlags;
use crate::cli::program::Program;

/// Print an output stream and follow it as it grows
///
/// Connects to the node's output.listen, and continues at another node if that one fails. Exits
/// with 1 if access is denied, the message is no longer kept, or `recover` cut the stream before it.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Stream to read: a public name, @IDENTITY for a private stream, or `log`
    #[arg(long, value_name = "NAME")]
    stream: StreamName,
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
    /// Print one JSON object per message, with its generation and its bytes in hexadecimal
    #[arg(long)]
    json: bool,
}

fn start(text: &str) -> Result<Start, &'static str> {
    match (text, text.parse::<u64>()) {
        ("oldest", _) => Ok(Start::Oldest),
        ("new", _) => Ok(Start::New),
        (_, Ok(number @ 1..)) => Ok(Start::At(number)),
        _ => Err("expected a message number from 1, `oldest` or `new`"),
    }
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let (client, codec) = args.remote.client(&args.config, program)?;
    let extent = Extent { start: args.from, count: args.count, no_follow: args.no_follow };
    if args.stream == StreamName::LOG {
        return tail::remote(&args.remote, &client, extent, codec, args.json);
    }
    args.remote.follow(&client, args.stream, extent, |out, message| {
        print(out, args, codec, message).map(|()| true)
    })
}

fn print(out: &mut dyn Write, args: &Args, codec: Codec, message: Message<'_>) -> io::Result<()> {
    let text = codec.describe_message(args.stream, message.bytes);
    if !args.json {
        return writeln!(out, "{} {text}", message.number);
    }
    let object = json!({
        "stream": args.stream.as_str(), "number": message.number,
        "generation": message.generation.to_string(), "bytes": message.bytes.len(),
        "text": text, "hex": hex::encode(message.bytes),
    });
    writeln!(out, "{}", escape::json(&object.to_string()))
}
