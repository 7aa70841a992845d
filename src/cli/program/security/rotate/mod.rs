//! `quorate rotate`: replaces the keys and certificates of all members, from one host.
//!
//! The nodes rotate their keys by themselves, so this only begins and ends that. Certificates need the
//! authority's key, so this takes each of their steps. It keeps no state, and can be repeated after a crash.

mod status;
mod survey;

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_admin::operator_file::OperatorFile;
use quorate_admin::protocol::response::Exported;
use quorate_admin::protocol::{Hex, Request};
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_data::flags::directory;
use quorate_data::node::admin::NodeFlags;
use quorate_sdk::config::units;
use quorate_sdk::security::certificates::Authority;
use quorate_sdk::security::certificates::rollout::{self, Member, Step};
use quorate_sdk::security::key_file::{write_public, write_secret};
use quorate_transport::auth::rotation::Phase;
use serde_json::Value;

use self::survey::{Driver, Pending, Survey, refused};
use super::cert::DAYS;
use crate::destination::check_writable;
use crate::failure::{Failure, Outcome, print_line};

const NO_ROTATION: &str = "no key rotation is in progress";
const ABORTING: &str = "the rotation is being aborted; run `quorate rotate abort` to end it, or \
                        `quorate rotate start --again`";

/// Replace the keys and certificates of all nodes, while the cluster serves
///
/// Run `start`, give the clients the files that it writes, and run `finish`. If a command is
/// interrupted, run it again.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for the members and the clients
    #[arg(long, value_name = "TIME", default_value_t = 60, value_parser = units::seconds,
          global = true)]
    wait: u64,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Replace the group key, add a new client key, and write the files for clients
    ///
    /// If a rotation is in progress, the command continues it and reports that. If a removed member
    /// may hold the keys, it draws new ones. The identity key is replaced only with --identity.
    Start(Start),
    /// Show each member's keys, and the clients that still use an old key
    Status {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Retire the old client and identity keys, and optionally renew all certificates
    ///
    /// Exits with 1 if a client still uses an old key when the wait ends, or if a removed member may
    /// hold the new keys.
    Finish(Finish),
    /// End a rotation, and keep the client and identity keys from before it
    Abort {
        /// Lock out the clients that already use a new key
        #[arg(long)]
        force: bool,
    },
    /// Give every node a new private key and certificate, and leave the other keys alone
    Certificates {
        /// Certificate authority that signs; the nodes then trust no other
        #[arg(long, value_name = "FILE")]
        authority: PathBuf,
        #[command(flatten)]
        validity: Validity,
        /// Lock out the edges that do not trust this authority
        #[arg(long)]
        force: bool,
    },
}

#[derive(clap::Args)]
struct Start {
    /// Write client.key and trust.pem to this directory
    #[arg(long, value_name = "DIR", value_parser = directory())]
    to: PathBuf,
    /// Also make the nodes trust this authority, from `quorate cert authority`
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// Also replace the identity key; every credential must then be issued again
    #[arg(long)]
    identity: bool,
    /// Draw new keys, even if a rotation is in progress
    #[arg(long)]
    again: bool,
}

#[derive(clap::Args)]
struct Finish {
    /// Also give every node a certificate from this authority; the nodes then trust no other
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    #[command(flatten)]
    validity: Validity,
    /// Write client.key and trust.pem, without the old key and authority, to this directory
    #[arg(long, value_name = "DIR", value_parser = directory())]
    to: Option<PathBuf>,
    /// Lock out the clients that still use an old key, and the edges that lack the new authority
    #[arg(long)]
    force: bool,
}

#[derive(clap::Args)]
struct Validity {
    /// Validity of the certificates, in days
    #[arg(long, value_name = "N", default_value_t = DAYS,
          value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let driver = Driver::new(&args.node, args.wait)?;
    match &args.action {
        Action::Start(args) => start(&driver, args)?,
        Action::Status { json } => return driver.repeat(|survey| Ok(status::print(survey, *json))),
        Action::Finish(args) => finish(&driver, args)?,
        Action::Abort { force } => abort(&driver, *force)?,
        Action::Certificates { authority, validity, force } => {
            let authority = read_authority(&driver, authority)?;
            driver.repeat(|survey| require_edges(survey, *force))?;
            renew(&driver, &authority, validity.days)?;
        }
    }
    Ok(EXIT_DONE)
}

fn read_authority(driver: &Driver<'_>, path: &Path) -> Result<Authority, Failure> {
    Authority::read(path, driver.flags.target()?.group()?).map_err(Failure::refused)
}

fn start(driver: &Driver<'_>, args: &Start) -> Result<(), Failure> {
    let authority = args.authority.as_ref().map(|path| read_authority(driver, path)).transpose()?;
    create_directory(&args.to)?;
    let (mut has_drawn, mut has_new_identity, mut identity_exposure) = (false, false, None);
    let group_key = driver.repeat(|survey| {
        survey.refuse_if(|keys| keys.key_file_problem.as_ref())?;
        if survey.is_aborting() && !args.again {
            return Err(refused(ABORTING));
        }
        if let Some(authority) = &authority {
            spread_trust(survey, authority)?;
        }
        let exposure = survey.exposure();
        identity_exposure = survey.identity_exposure();
        has_new_identity = survey.answers().any(|(_, keys)| keys.new_identity_key.is_some());
        let with_identity = args.identity || has_new_identity;
        let request = if survey.is_rotating() {
            survey
                .require("retire the old group key", |keys| keys.phase == Some(Phase::Waiting))?;
            let is_unfit = exposure.is_some() || (args.identity && !has_new_identity);
            if !is_unfit && (has_drawn || !args.again) {
                return Ok(survey.group_key());
            }
            let key = survey.group_key().into();
            if with_identity {
                Request::RestartRotationWithIdentity(key)
            } else {
                Request::RestartRotation(key)
            }
        } else if let Some(mismatch) = survey.key_mismatch() {
            return Err(Pending::Waits(mismatch));
        } else if with_identity {
            Request::StartRotationWithIdentity
        } else {
            Request::StartRotation
        };
        survey.require_same_removals()?;
        survey.ask::<Value>(None, &request)?;
        has_drawn = true;
        let kinds = if with_identity { "group, client and identity" } else { "group and client" };
        let cause = exposure.map(|it| format!(", because {it}")).unwrap_or_default();
        print_line(format_args!("drew new {kinds} keys{cause}"));
        Err(Pending::Stepped)
    })?;
    if !has_drawn {
        print_line(
            "drew no new keys: this continues an earlier rotation, which --again would replace",
        );
    }
    print_line(format_args!(
        "all members use group key {group_key}, and accept the new client key"
    ));
    if authority.is_some() {
        update_operator_file(driver)?;
    }
    write_client_files(driver, &args.to)?;
    if has_new_identity {
        print_line(
            "the identity key is new: give each client a new credential, from `quorate identity \
             issue --replace NAME`",
        );
    }
    warn(identity_exposure);
    let flag = if authority.is_some() { " --authority FILE" } else { "" };
    print_line(format_args!(
        "give each client the new version of those files that it has, and then run `quorate rotate finish{flag}`"
    ));
    Ok(())
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        complain(&format_args!("warning: {warning}"));
    }
}

/// Makes one more member trust the authority, unless all that answer do.
fn spread_trust(survey: &Survey, authority: &Authority) -> Result<(), Pending> {
    survey.refuse_if(|keys| keys.certificate_file_problem.as_ref())?;
    let wanted = authority.fingerprint();
    for (node, keys) in survey.answers() {
        if !keys.certificates.as_ref().is_some_and(|own| own.authorities.contains(&wanted)) {
            survey.ask::<Value>(Some(node), &Request::TrustAuthority(node, authority.word()))?;
            return Err(Pending::Stepped);
        }
    }
    Ok(())
}

fn finish(driver: &Driver<'_>, args: &Finish) -> Result<(), Failure> {
    let authority = args.authority.as_ref().map(|path| read_authority(driver, path)).transpose()?;
    args.to.as_deref().map(create_directory).transpose()?;
    let (mut was_rotating, mut reminder, mut is_untracked) = (false, None, false);
    let (mut exposure, mut identity_exposure) = (None, None);
    driver.repeat(|survey| {
        (exposure, identity_exposure) = (survey.exposure(), survey.identity_exposure());
        was_rotating |= survey.is_rotating();
        (reminder, is_untracked) = (survey.authority_reminder(), survey.has_untracked_removal());
        if survey.is_aborting() {
            return Err(refused(ABORTING));
        }
        if let Some(exposure) = exposure.as_ref().filter(|_| was_rotating) {
            return Err(refused(&format!(
                "{exposure} that would stay in use; run `quorate rotate start`, which draws new ones"
            )));
        }
        // The old keys stay if the certificates cannot follow.
        if let Some(authority) = &authority {
            plan(survey, authority, &BTreeMap::new())?;
            require_edges(survey, args.force)?;
        }
        retire(survey, args.force)
    })?;
    print_line(if was_rotating { "all members have retired the old keys" } else { NO_ROTATION });
    warn(exposure.map(|it| format!("{it}; run `quorate rotate start`")));
    warn(identity_exposure);
    if was_rotating && is_untracked {
        complain(
            &"warning: a member that was removed after `rotate start` holds the new keys; in that \
              case, rotate again with --identity",
        );
    }
    if let Some(authority) = &authority {
        renew(driver, authority, args.validity.days)?;
    } else if let Some(reminder) = reminder {
        print_line(reminder);
    }
    args.to.as_deref().map_or(Ok(()), |to| write_client_files(driver, to))
}

fn abort(driver: &Driver<'_>, force: bool) -> Result<(), Failure> {
    let (mut was_rotating, mut exposure, mut reminder) = (false, None, None);
    let mut identity_exposure = None;
    driver.repeat(|survey| {
        identity_exposure = survey.identity_exposure();
        (exposure, reminder) = (survey.exposure(), survey.authority_reminder());
        was_rotating |= survey.is_rotating();
        if !survey.is_rotating() || survey.is_aborting() {
            return retire(survey, force);
        }
        if survey.is_in(Phase::Finishing) {
            return Err(refused(
                "the rotation is retiring the old keys; run `quorate rotate finish`",
            ));
        }
        survey.refuse_if(|keys| keys.key_file_problem.as_ref())?;
        survey.require("retire the old group key", |keys| keys.phase == Some(Phase::Waiting))?;
        survey.ask::<Value>(None, &Request::AbortRotation(survey.group_key().into()))?;
        Err(Pending::Stepped)
    })?;
    print_line(if was_rotating {
        "aborted the rotation: all members use the client and identity keys from before it"
    } else {
        NO_ROTATION
    });
    if let Some(reminder) = reminder {
        print_line(reminder);
    }
    warn(exposure.map(|it| format!("{it}; run `quorate rotate start`")));
    warn(identity_exposure);
    Ok(())
}

/// Waits for the edges that a certificate from the newest authority may lock out.
fn require_edges(survey: &Survey, force: bool) -> Result<(), Pending> {
    let edges = survey.edges_without_authority();
    if force || edges.is_empty() {
        return Ok(());
    }
    Err(Pending::Waits(format!(
        "the new authority is not known to be trusted ({}); give these edges the new trust.pem, or \
         go on with --force",
        edges.join("; ")
    )))
}

/// Brings the rotation to its end. It tells one member to switch the client key once nobody needs the
/// keys that then go, and the others follow it.
fn retire(survey: &Survey, force: bool) -> Result<(), Pending> {
    if !survey.is_rotating() {
        return survey.require_all();
    }
    survey.refuse_if(|keys| keys.key_file_problem.as_ref())?;
    if survey.is_in(Phase::Finishing) {
        return survey.require("retire the old client key", |keys| keys.phase.is_none());
    }
    // A member that joined late may still wait when the others have finished.
    let goal = "retire the old group key";
    survey.require(goal, |keys| keys.phase.is_none_or(|phase| phase == Phase::Waiting))?;
    match survey.old_key_users() {
        _ if force => {}
        None => {
            let why =
                "no leader has said which sessions use the old client key; --force skips that";
            return Err(Pending::Waits(why.to_owned()));
        }
        Some(users) if users.is_empty() => {}
        Some(users) => {
            let (keys, files) = if survey.is_aborting() { ("new", "old") } else { ("old", "new") };
            return Err(Pending::Waits(format!(
                "{keys} keys are still in use ({}); give these clients the {files} files, or lock them \
                 out with --force",
                users.join("; ")
            )));
        }
    }
    if let Some((node, key)) = survey.answers().find_map(|it| Some((it.0, it.1.new_client_key?))) {
        survey.ask::<Value>(Some(node), &Request::FinishRotation(node, key.into()))?;
    }
    Err(Pending::Stepped)
}

/// The next step of a renewal. `first` has the certificate that each member had when it first answered.
fn plan(
    survey: &Survey,
    authority: &Authority,
    first: &BTreeMap<NodeId, u64>,
) -> Result<Step, Pending> {
    survey.refuse_if(|keys| keys.certificate_file_problem.as_ref())?;
    let members = survey.members.iter().map(|(node, answer)| {
        let holdings = answer.as_ref().ok().and_then(|keys| keys.certificates.as_ref());
        let is_renewed = first.get(node).copied() != holdings.map(|own| own.certificate);
        Member { node: *node, holdings, is_renewed }
    });
    match rollout::next_step(authority.fingerprint(), &members.collect::<Vec<_>>()) {
        Step::Refuse(node) => Err(refused(&format!(
            "node {node} does not trust this authority, or has been given a newer one; pass the \
             newest authority, or introduce a new one with `quorate rotate start --authority`"
        ))),
        step => Ok(step),
    }
}

fn renew(driver: &Driver<'_>, authority: &Authority, days: u32) -> Result<(), Failure> {
    update_operator_file(driver)?;
    let mut first = BTreeMap::new();
    driver.repeat(|survey| {
        for (node, keys) in survey.answers() {
            first.entry(node).or_insert(keys.certificates.as_ref().map_or(0, |it| it.certificate));
        }
        let (node, request) = match plan(survey, authority, &first)? {
            Step::Issue(node) => {
                let key: Exported = survey.ask(Some(node), &Request::CertificateKey(node))?;
                let signed = authority.sign(node, &key.text.unwrap_or_default(), days);
                (node, Request::InstallCertificate(node, signed.map_err(Failure::failed)?))
            }
            Step::Prune(node) => {
                (node, Request::PruneAuthorities(node, Hex(authority.fingerprint())))
            }
            Step::WaitFor(_) | Step::Refuse(_) | Step::Done => return survey.require_all(),
        };
        survey.ask::<Value>(Some(node), &request)?;
        Err(Pending::Stepped)
    })?;
    print_line(format_args!(
        "all members have a new certificate for {days} days, and trust only its authority"
    ));
    update_operator_file(driver)
}

fn export(driver: &Driver<'_>, request: &Request) -> Result<String, Failure> {
    driver.repeat(|survey| Ok(survey.ask::<Exported>(None, request)?.text.unwrap_or_default()))
}

/// Makes the file of a remote operator trust the same authorities as the nodes, so that it keeps working.
fn update_operator_file(driver: &Driver<'_>) -> Result<(), Failure> {
    let is_remote = driver.flags.target()?.settings().is_none();
    let Some(path) = driver.flags.operator_file().filter(|_| is_remote) else { return Ok(()) };
    let trust = export(driver, &Request::ExportTrust)?;
    if OperatorFile::set_trust(&path, &trust).map_err(Failure::refused)? {
        print_line(format_args!("updated the authorities in {}", escape::path(&path)));
    }
    Ok(())
}

fn create_directory(path: &Path) -> Result<(), Failure> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    // The files are written only after the members have changed their keys.
    made.and_then(|()| check_writable(path)).map_err(|error| Failure::file(path, error))
}

fn write_client_files(driver: &Driver<'_>, to: &Path) -> Result<(), Failure> {
    let [key, trust] = ["client.key", "trust.pem"].map(|name| to.join(name));
    write_secret(&key, &export(driver, &Request::ExportClientKey)?).map_err(Failure::failed)?;
    print_line(format_args!("wrote {}", escape::path(&key)));
    write_public(&trust, &export(driver, &Request::ExportTrust)?).map_err(Failure::failed)?;
    print_line(format_args!("wrote {}", escape::path(&trust)));
    Ok(())
}
