//! Finds what `init`, `drive` or the FIX gateway would refuse, before there is a program to run them.
//! Each check calls the code of that subcommand.

use std::net::Ipv4Addr;
use std::path::Path;

use quorate::cli::failure::Failure;
use quorate::service::ServiceKind;
use quorate::types::GroupId;
use quorate_inspect::bench::drive::commands::{Syntax, check_input};
use quorate_inspect::bench::drive::replayed_identities;
use quorate_inspect::codec::Codec;
use quorate_sdk::config::{Bootstrap, BootstrapMember, Settings, TransportKind, service};

use super::comparison::WHOLE_LOG;
use super::load::{Kind, Load};
use super::training::SHORT_LOG;
use super::{OptimizeArgs, cluster};
use crate::group::GroupSettings;
use crate::scratch::Scratch;

pub(super) fn check(args: &OptimizeArgs, loads: &[Load]) -> Result<(), Failure> {
    let no_program = Path::new("");
    let training = cluster::settings(args, no_program, &SHORT_LOG)?;
    let scratch = Scratch::new(&training.dir).map_err(|failure| failure.at(&training.dir))?;
    let node = first_node(&training, scratch.path())?;
    if !args.train_only {
        first_node(&cluster::settings(args, no_program, &WHOLE_LOG)?, scratch.path())?;
    }
    // Without `--service`, only the program knows the commands of its service.
    let is_book = args.service.is_some() && node.group.service == ServiceKind::Book;
    for Load { kind, path, .. } in loads {
        match kind {
            Kind::Input if args.hex => check_input(path, Some(Syntax::Hex))?,
            Kind::Input => {
                let book = Syntax::Service(Codec::BuiltIn(ServiceKind::Book));
                check_input(path, is_book.then_some(book))?;
            }
            Kind::Replay => drop(replayed_identities(path, args.sequence.as_deref())?),
            Kind::Fix => check_input(path, Some(Syntax::Fix))?,
            Kind::Ouch => check_input(path, Some(Syntax::Ouch))?,
        }
    }
    #[cfg(feature = "fix")]
    check_dictionaries(args, &node)?;
    Ok(())
}

/// The settings that `init` would give node 0. Nothing is written, and no address is used.
fn first_node(cluster: &GroupSettings, dir: &Path) -> Result<Settings, Failure> {
    let at = |port| (Ipv4Addr::LOCALHOST, port).into();
    let member = |node| BootstrapMember { data: at(2 * node + 2), control: at(2 * node + 3) };
    // Some settings are valid only with these.
    let keys = [("keys.file", "group.key"), ("keys.certificate", "node-0.pem")];
    let pairs = keys.map(|(key, file)| (key, file.to_owned())).into_iter().chain(cluster.pairs());
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value));
    let service = cluster.service.as_deref().and_then(service::setting);
    let bootstrap = Bootstrap {
        group: GroupId(1),
        transport: TransportKind::from_name(&cluster.transport).expect("validated by clap"),
        multicast_port: 1,
        members: (0..cluster.nodes as u16).map(member).collect(),
        settings: service.into_iter().chain(pairs).collect(),
    };
    Ok(bootstrap.settings(dir, 0)?)
}

#[cfg(feature = "fix")]
fn check_dictionaries(args: &OptimizeArgs, node: &Settings) -> Result<(), Failure> {
    use quorate::client::ClientConfig;
    use quorate::fix::{Counterparty, Dictionary, GatewayConfig, Version};

    let Some(path) = &args.dictionary else { return Ok(()) };
    let load = |path| Dictionary::load(path).map_err(Failure::usage);
    let mut gateway = GatewayConfig::new(ClientConfig::of(node), "VENUE", load(path)?);
    gateway.transport_dictionary = args.transport_dictionary.as_ref().map(load).transpose()?;
    gateway.counterparties.push(Counterparty::new("ALICE", ""));
    // Only a Logon of FIXT.1.1 is compared with this.
    let application_id = Version::Fix50Sp2.application_id();
    quorate_fix_gateway::check_dictionaries(&gateway, &args.begin_string, application_id).map_err(
        |why| {
            Failure::usage(why)
                .hint("Check --dictionary, --transport-dictionary and --begin-string.")
        },
    )
}
