//! The smallest FIX acceptor: one node and a gateway in one process, with temporary data.
//!
//! `ISLD` accepts the counterparty `TW` without a password, and starts both sequences at 1 for each
//! connection. It echoes NewOrderSingle and SecurityDefinition. `TW` may use the version of any of
//! the given dictionaries.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;

use clap::Parser;
use quorate::Engine;
use quorate::client::ClientConfig;
use quorate::fix::{self, BusinessReject, Counterparty, Dictionary, Gateway, GatewayConfig, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;
use signal_hook::consts::{SIGINT, SIGTERM};

type Failure = Box<dyn std::error::Error>;

state! {
    struct Echo {
        sessions: fix::Sessions,
        /// The `ClOrdID` of each order since the Logon.
        seen: OrderedMap<Vec<u8>, ()>,
    }
}

impl Machine for Echo {
    const NAME: &'static str = "fix_echo";
    type Command = fix::Input;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, input: fix::Input) -> Result<(), ()> {
        fix::apply(self, cx, &input);
        Ok(())
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        fix::session_closed(self, cx);
    }

    fn query(&self, (): ()) {}
}

impl fix::Application for Echo {
    fn command(input: fix::Input) -> fix::Input {
        input
    }

    fn sessions(&mut self) -> &mut fix::Sessions {
        &mut self.sessions
    }

    fn logged_on(&mut self, _: &mut Cx<'_, Self>, _: IdentityName) {
        self.seen.clear();
    }

    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        from: IdentityName,
        message: fix::Message<'_>,
    ) -> Result<(), BusinessReject> {
        let id = message.get(tag::CL_ORD_ID).unwrap_or_default();
        match message.kind() {
            "D" if message.flag(tag::POSS_RESEND) && self.seen.contains_key(id) => return Ok(()),
            "D" => self.seen.insert(id.to_vec(), ()),
            "d" => {}
            _ => return Err(BusinessReject::UNSUPPORTED),
        }
        // Like QuickFIX, this sorts the fields and leaves out empty groups. Data stays after its length.
        let mut fields: Vec<_> = message.fields().filter(|field| field.is_in_body()).collect();
        fields.retain(|field| !field.is_group() || field.entries().next().is_some());
        let mut units: Vec<_> = fields.chunk_by(|_, next| next.is_data()).collect();
        units.sort_by_key(|unit| unit[0].tag);
        let mut echo = fix::Outgoing::new(message.kind());
        echo.field(tag::POSS_RESEND, message.get(tag::POSS_RESEND));
        for &field in units.into_iter().flatten() {
            echo.copy(field);
        }
        // An echo is of no use on a later connection.
        self.sessions.send_transient(cx, from, &echo);
        Ok(())
    }
}

/// Echo the FIX orders that TW sends to ISLD, and print the listening address
#[derive(Parser)]
struct Args {
    /// IP address and TCP port for the counterparty
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Dictionary in the QuickFIX XML format; repeat it for each FIX version, and for FIXT 1.1
    #[arg(long, value_name = "FILE", required = true)]
    dictionary: Vec<PathBuf>,
}

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|first| first == "init" || first == "identity") {
        return quorate::main(Echo::default);
    }
    if let Err(error) = run(&Args::parse()) {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(args: &Args) -> Result<(), Failure> {
    let (dictionary, stop) = (first_application_dictionary(&args.dictionary)?, Arc::default());
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let directory = tempfile::tempdir()?;
    // A counterparty is an identity, and identities need a key file.
    operate(directory.path(), "init --nodes 1 --dir keys")?;
    // Another program can take the chosen port before the node does.
    let engine = start_node(directory.path()).or_else(|_| start_node(directory.path()))?;
    operate(
        directory.path(),
        "identity issue tw --config engine.toml --set keys.file=keys/group.key",
    )?;
    let mut counterparty = Counterparty::new("TW", directory.path().join("tw.credential"));
    (counterparty.no_password, counterparty.reset_on_logon) = (true, true);
    counterparty.dictionary.clone_from(&args.dictionary);
    let mut config = GatewayConfig::new(ClientConfig::of(engine.settings()), "ISLD", dictionary);
    config.counterparties.push(counterparty);
    let gateway = Gateway::bind::<Echo>(args.listen, config)?;
    println!("{}", gateway.address());
    Ok(gateway.run(&stop)?)
}

/// A gateway needs a default dictionary, although `TW` has its own.
fn first_application_dictionary(files: &[PathBuf]) -> Result<Dictionary, Failure> {
    for file in files {
        let dictionary = Dictionary::load(file)?;
        if dictionary.version().is_some() {
            return Ok(dictionary);
        }
    }
    Err("FIXT 1.1 also needs a --dictionary for FIX 5.0".into())
}

fn start_node(directory: &Path) -> Result<Engine, Failure> {
    let output = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let keys = directory.join("keys/group.key");
    let builder = Engine::builder(directory).set("keys.file", &keys.to_string_lossy());
    Ok(builder.set("output.listen", &output).open(Echo::default())?)
}

/// Runs an operator's command, which `main` provides.
fn operate(directory: &Path, arguments: &str) -> Result<(), Failure> {
    let mut command = Command::new(std::env::current_exe()?);
    let output = command.args(arguments.split(' ')).current_dir(directory).env_clear().output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().into());
    }
    Ok(())
}
