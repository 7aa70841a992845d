//! The shared client and a typed service, against an embedded node.

use std::time::Duration;

use quorate::client::{ClientConfig, ClientError};
use quorate::typed::{MACHINE_ERROR, Message};
use quorate::{Client, Engine, ExecuteError, Rejection};

#[path = "../../../tools/examples/ledger/service.rs"]
pub(crate) mod first;
#[path = "../../../tools/examples/ledger_v2/service.rs"]
mod second;

use first::{Command, Ledger, Reject};

fn open(directory: &tempfile::TempDir) -> Engine {
    let builder = Engine::builder(directory.path()).set("group.durability.leader", "memory");
    builder.open(Ledger::default()).unwrap()
}

fn connect<M: 'static>(engine: &Engine) -> Client<M> {
    Client::connect_with(ClientConfig::of(engine.settings())).wait().unwrap()
}

fn encoded(message: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes).unwrap();
    bytes
}

fn transfer(amount: u64) -> Command {
    Command::Transfer { from: 1, to: 2, amount }
}

fn open_accounts(client: &Client<Ledger>) {
    for (account, balance) in [(1, 10_000), (2, 0)] {
        assert_eq!(client.execute(&Command::Open { account, balance }).wait().unwrap(), balance);
    }
}

#[test]
fn pipelined_commands_are_applied_once_and_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory);
    let client = connect(&engine);
    open_accounts(&client);
    // More than a session may have in flight.
    let pending: Vec<_> = (0..1_000).map(|_| client.execute(&transfer(1))).collect();
    let balances: Vec<_> = pending.into_iter().map(|reply| reply.wait().unwrap()).collect();
    assert_eq!(balances, (9_000..10_000).rev().collect::<Vec<_>>());
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| client.execute(&transfer(5)).wait().unwrap());
        }
    });
    assert_eq!(client.query(&2).wait().unwrap(), Some(1_020));
    assert_eq!(engine.status().sessions, 1);
}

#[test]
fn errors_arrive_with_their_payload_and_roll_back() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory);
    let client = connect(&engine);
    open_accounts(&client);
    let error = client.execute(&Command::Transfer { from: 1, to: 9, amount: 7 }).wait();
    assert!(matches!(error, Err(ClientError::Service(Reject::NoAccount(9)))), "{error:?}");

    let mut polled = engine.client().unwrap();
    polled.client.send_batch(&[&encoded(&transfer(1)), &encoded(&transfer(10_000))]).unwrap();
    let mut payload = None;
    while payload.is_none() {
        polled.turn(|answer| payload = Some(Reject::decode(answer.reply)));
    }
    assert_eq!(payload, Some(Some(Reject::Insufficient { available: 9_999 })));

    let raw = engine.execute(&encoded(&transfer(10_001)), Duration::from_secs(10));
    assert!(matches!(raw, Err(ExecuteError::Rejected { code, .. }) if code == MACHINE_ERROR.0));
    let untyped: Client = connect(&engine);
    let garbage = untyped.execute(&[0xFF; 3]).wait();
    assert!(matches!(garbage, Err(ClientError::Rejected(Rejection(2), _))), "{garbage:?}");
    let huge = untyped.execute(&vec![0; 2 << 20]).wait();
    assert!(matches!(huge, Err(ClientError::NotSent(_))), "{huge:?}");
    assert_eq!(client.query(&1).wait().unwrap(), Some(10_000));
}

#[test]
fn requests_time_out_without_a_node_and_continue_when_it_returns() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory);
    let client = connect(&engine);
    open_accounts(&client);
    let mut config = ClientConfig::of(engine.settings());
    engine.stop();
    let hasty = client.with_timeout(Duration::from_millis(50)).query(&1).wait();
    assert!(matches!(hasty, Err(ClientError::Unknown | ClientError::NotSent(_))), "{hasty:?}");
    config.timeout = Duration::from_millis(50);
    let error = Client::<Ledger>::connect_with(config).wait().unwrap_err();
    assert!(error.to_string().contains("timed out"), "{error}");

    let pending = client.with_timeout(Duration::from_secs(60)).execute(&transfer(3));
    let _engine = open(&directory);
    assert_eq!(pending.wait().unwrap(), 9_997);
}

#[test]
fn idle_session_stays_open_until_the_last_handle_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Engine::builder(directory.path()).set("timing.session_timeout_max_ms", "3000");
    let engine = builder.open(Ledger::default()).unwrap();
    let client: Client<Ledger> = connect(&engine);
    // The status can lag behind the reply that opened the session, but not behind a later one.
    client.query(&1).wait().unwrap();
    let applied = engine.status().applied_sequence;
    std::thread::sleep(Duration::from_millis(4_500));
    assert_eq!((engine.status().sessions, engine.status().applied_sequence), (1, applied));
    drop(client);
    let closed = (0..2_000).any(|_| {
        std::thread::sleep(Duration::from_millis(5));
        engine.status().sessions == 0
    });
    assert!(closed);
}

#[test]
fn missing_client_file_is_named() {
    let error = Client::<Ledger>::connect("/nonexistent/client.toml").wait().unwrap_err();
    assert!(error.to_string().starts_with("/nonexistent/client.toml: "), "{error}");
}

#[test]
fn second_ledger_build_passes_the_upgrade_check() {
    use second::Command::{Freeze, Hold, Open, Transfer};
    let commands = [
        Open { account: 0, balance: 9 },
        Open { account: 1, balance: 50 },
        Hold { account: 1, amount: 5, millis: 1_000 },
        Freeze { account: 1 },
        Transfer { from: 1, to: 0, amount: 7 },
    ];
    let commands: Vec<_> = commands.iter().map(encoded).collect();
    let passed =
        quorate::conformance::upgrade::check(Ledger::default, second::Ledger::default, &commands);
    assert_eq!(passed.map(|passed| (passed.applied, passed.rejected)), Ok((2, 3)));
}
