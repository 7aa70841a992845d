//! Loads the commands of a run, and then connects. Loading may take longer than a session may be silent.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use clap::{Args, FromArgMatches};

use quorate_base::limits::PIPELINE_MAX;
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_machine::service::ServiceKind;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::session::UdpClient;
use quorate_sdk::config::ConfigBuilder;
use quorate_sdk::security::credential::Credential;

use super::commands::{Counter, Syntax};
use super::fix_session::FixSession;
use super::gateway::Gateway;
use super::generator::Generator;
use super::ouch_session::OuchSession;
use super::protocol::Protocol;
use super::recording::Recording;
use super::tally::{Pace, Tally};
use super::{DriveArgs, SESSIONS_MAX, link};
use crate::bench::limits::{seconds, within};
use crate::bench::output::since_epoch;
use crate::codec::Codec;
use crate::failure::Failure;
use crate::leader_schema::{check_leader, of_leader, service_of_leader};
use crate::log::coverage::LateStart;
use crate::log::printer::Printer;
use crate::program::OWN_CODEC;

/// The default counter starts at the time in microseconds, modulo this. It then fits an OUCH token.
const FIRST_ID_MODULUS: u128 = 1_000_000_000_000;

pub(super) struct Cluster {
    pub(super) config: ClientConfig,
    /// Where the data of its nodes may be.
    pub(super) directory: PathBuf,
}

impl Cluster {
    /// `None` if the target is a gateway.
    pub(super) fn of(args: &DriveArgs) -> Result<Option<Self>, Failure> {
        let (mut config, directory) = match (&args.client, &args.config) {
            (Some(file), _) => {
                (ClientConfig::load(file).map_err(Failure::usage)?, file.with_file_name("."))
            }
            (_, Some(file)) => {
                let settings = ConfigBuilder::new().file(file).check()?;
                (ClientConfig::of(&settings), settings.node.data_dir.clone())
            }
            (None, None) => return Ok(None),
        };
        "quorate-bench".clone_into(&mut config.name);
        config.timeout = Duration::from_secs(args.timeout);
        config.max_age = args.max_age.map(Duration::from_millis);
        config.shared_memory = args.shared_memory;
        config.in_flight_max = args.in_flight.unwrap_or(config.in_flight_max);
        config.credential_file = args.credential.clone().or(config.credential_file);
        if args.no_gather {
            config.set_gather(false);
        }
        Ok(Some(Self { config, directory }))
    }
}

/// Returns the generator, the schedule of each measurement, and the start of a replayed log if that is after `--since`.
pub(super) fn connect(
    args: &DriveArgs,
    cluster: Option<&Cluster>,
    stop: &AtomicBool,
) -> Result<(Generator, Vec<Tally>, Option<LateStart>), Failure> {
    let warm_up_ns = args.warm_up_ms() * Nanos::MILLISECOND;
    if let Some((path, cluster)) = args.replay.as_ref().zip(cluster) {
        return replay(args, path, cluster, warm_up_ns, stop);
    }
    let measure_ns = seconds(args.seconds.unwrap_or(10.0))?.as_nanos() as u64;
    let paces = args.rates.iter().map(|&rate| Pace { rate, warm_up_ns, measure_ns });
    let by_clock = (since_epoch(SystemTime::now()).as_micros() % FIRST_ID_MODULUS) as u64;
    let commands = paces.clone().map(|pace| pace.due_before(u64::MAX)).sum();
    let counter = &mut Counter {
        next: args.first_id.unwrap_or(by_clock),
        is_asked_for: args.first_id.is_some(),
        commands,
        commands_max: commands,
        sessions: args.sessions,
        stop,
    };
    let tallies = paces.map(|pace| Tally::new(pace, args.sessions)).collect();
    let Some(Cluster { config, .. }) = cluster else {
        return Ok((gateway(args, counter, stop)?, tallies, None));
    };

    let mut known = None;
    let mut codec =
        || known.map_or_else(|| ask_codec(config, stop), Ok).inspect(|it| known = Some(*it));
    let commands = args.commands.load(&mut || codec().map(Syntax::Service), counter)?;
    let mut generator = Generator::new(commands, config.timeout);
    (0..args.sessions).try_for_each(|_| generator.open(config, codec()?, stop))?;
    Ok((generator, tallies, None))
}

/// The text form of the cluster's service, as `send` finds it.
fn ask_codec(config: &ClientConfig, stop: &AtomicBool) -> Result<Codec, Failure> {
    let timeout_ns = config.timeout.as_nanos() as u64;
    let ask = |client: &mut UdpClient| {
        if let Some(&own) = OWN_CODEC.get() {
            return check_leader(client, own, timeout_ns).map(|_| own);
        }
        Ok(match of_leader(client, timeout_ns)?.0 {
            Some(schema) => Codec::json(schema),
            None => Codec::BuiltIn(
                service_of_leader(client, timeout_ns)?.0.unwrap_or(ServiceKind::Echo),
            ),
        })
    };
    let mut client = link::connect(config, stop, || {})?;
    let codec = ask(&mut client);
    client.close(Nanos::SECOND);
    codec
}

fn gateway(
    args: &DriveArgs,
    counter: &mut Counter<'_>,
    stop: &AtomicBool,
) -> Result<Generator, Failure> {
    let credential =
        args.credential.as_ref().map(Credential::load).transpose().map_err(Failure::usage)?;
    let identity = credential.as_ref().map(|it| it.name().as_str().to_owned());
    let (syntax, protocol): (_, Box<dyn Protocol>) = match credential {
        Some(credential) if args.ouch.is_some() => {
            (Syntax::Ouch, Box::new(OuchSession(credential)))
        }
        credential => {
            let given = std::env::var("FIX_PASSWORD").ok();
            let session = FixSession {
                begin_string: args.begin_string.clone(),
                sender: args.sender_comp_id.clone().unwrap_or_default(),
                target: args.target_comp_id.clone().unwrap_or_default(),
                password: given.or(credential.map(|it| it.soup_password().to_owned())),
                number: 0,
            };
            (Syntax::Fix, Box::new(session))
        }
    };
    let timeout = Duration::from_secs(args.timeout);
    let mut generator = Generator::new(args.commands.load(&mut || Ok(syntax), counter)?, timeout);
    let address = args.fix.as_deref().or(args.ouch.as_deref()).unwrap_or_default();
    let in_flight_max = args.in_flight.unwrap_or(PIPELINE_MAX);
    let mut gateway = Gateway::connect(address, protocol, in_flight_max, timeout, stop)?;
    gateway.identity = identity;
    generator.links.push(Box::new(gateway));
    Ok(generator)
}

/// The identities that `drive --replay LOG --sequence RANGE` needs credentials for, in a new cluster.
pub fn replayed_identities(log: &Path, range: Option<&str>) -> Result<Vec<String>, Failure> {
    let words = ["drive".as_ref(), "--replay".as_ref(), log.as_os_str()].map(OsString::from);
    let words = words.into_iter().chain(range.map(|range| format!("--sequence={range}").into()));
    // The recorded pace would limit the log to a day.
    let words = words.chain(["--speed=1000000x".into()]);
    let command = DriveArgs::augment_args(clap::Command::new("drive"));
    let matches = command.mut_group("target", |it| it.required(false)).try_get_matches_from(words);
    let args = matches.and_then(|matches| DriveArgs::from_arg_matches(&matches));
    let args = args.map_err(Failure::usage)?;
    Ok(read_recording(&args, log, None, None)?.identities.into_iter().flatten().collect())
}

fn read_recording(
    args: &DriveArgs,
    path: &Path,
    length: Option<Duration>,
    cluster: Option<&Cluster>,
) -> Result<Recording, Failure> {
    // A thread that reads a running node's log lowers its priority for good, which the generator must not.
    let read = || Recording::read(path, args, length, cluster);
    let read = std::thread::scope(|scope| scope.spawn(read).join());
    let recording = read.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    within("the number of identities", recording.identities.len() as u64, 1, SESSIONS_MAX)?;
    Ok(recording)
}

fn replay(
    args: &DriveArgs,
    path: &Path,
    cluster: &Cluster,
    warm_up_ns: u64,
    stop: &AtomicBool,
) -> Result<(Generator, Vec<Tally>, Option<LateStart>), Failure> {
    let config = &cluster.config;
    let length =
        args.seconds.map(seconds).transpose()?.map(|it| it + Duration::from_nanos(warm_up_ns));
    let Recording { commands, batches, timetable, identities, late_start } =
        read_recording(args, path, length, Some(cluster))?;
    let names: Vec<_> = identities.iter().flatten().map(String::as_str).collect();
    if !names.is_empty() && args.credentials.is_none() && args.credential.is_none() {
        return Err(Failure::usage(format!(
            "the commands have identities; on the target cluster, run `identity issue --replace --dir DIR {}`, and pass --credentials DIR",
            names.join(" ")
        )));
    }
    let codec = ask_codec(config, stop)?;
    if let Some(recorded) =
        Printer::of(path).service.filter(|name| !codec.is_assumed() && name != codec.name())
    {
        let from = escape::quoted(&recorded);
        let to = escape::quoted(codec.name());
        return Err(Failure::usage(format!(
            "the log is of the service {from}, but the cluster runs {to}"
        )));
    }
    let mut generator = Generator::new(commands, config.timeout);
    generator.batches = batches;
    for identity in identities {
        let mut config = config.clone();
        if let Some((name, directory)) = identity.zip(args.credentials.as_ref()) {
            config.credential_file = Some(directory.join(format!("{name}.credential")));
        }
        generator.open(&config, codec, stop)?;
    }
    Ok((generator, vec![Tally::of_replay(timetable, warm_up_ns)], late_start))
}
