//! `quorate config client`: prints a client file with the cluster's current members, or writes all of a client's files.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

use quorate_admin::peers;
use quorate_admin::protocol::Request;
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::flags::{ConfigFlags, directory};
use quorate_data::node::admin::Admin;
use quorate_data::program::Program;
use quorate_machine::service::IdentityName;
use quorate_runtime::node::recovery::stored_members::stored_members;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::Settings;
use quorate_sdk::config::inherit::data_addresses;
use quorate_sdk::security::credential::Credential;
use quorate_sdk::security::key_file::{read_keys, write_public, write_secret};
use quorate_transport::auth::keys::{KeyKind, Keyring};
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome, print_line};
use crate::security::identity;

const CLIENT_FILE: &str = "client.toml";
const KEY_FILE: &str = "client.key";
const TRUST_FILE: &str = "trust.pem";
const OLD_BYTES_MAX: usize = 64 * 1024;
/// The keys of a client file that describe the cluster. The others are the client's own.
const CLUSTER_KEYS: [&str; 5] = ["group", "members", "outputs", "key_file", "trust_file"];

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Write the files to this directory, or update them there and keep the keys that you have added
    #[arg(long, value_name = "DIR", value_parser = directory())]
    dir: Option<PathBuf>,
    /// Also issue a credential for this identity, unless the directory has one from a current key; the node must run
    #[arg(long, value_name = "NAME", requires = "dir")]
    identity: Option<IdentityName>,
    /// Also write the shared client key, with which the client can act without its identity; programs of 0.1.8 need it
    #[arg(long, requires = "dir")]
    anonymous: bool,
}

pub(super) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let settings = program.name_service(args.config.settings()?);
    let members = data_addresses(&newest_list(&settings));
    let client = if members.is_empty() {
        ClientConfig::of(&settings)
    } else {
        ClientConfig::with_members(&settings, members)
    };
    match &args.dir {
        Some(dir) => write_all(&settings, dir, &client, args),
        None => {
            Ok(print_line(client.to_toml(settings.keys.file.as_ref().map(|_| KEY_FILE)).trim_end()))
        }
    }
}

/// Writes the client file last, so that it never names a file that is missing.
fn write_all(settings: &Settings, dir: &Path, client: &ClientConfig, args: &Args) -> Outcome {
    let name = args.identity;
    let keys = settings.keys.file.as_ref().map(|path| read_keys(path, &[KeyKind::Client]));
    let keys = keys.transpose().map_err(Failure::refused)?;
    let key = keys.as_ref().map(Keyring::client_text);
    let certificate = settings.keys.certificate.as_ref().filter(|_| settings.subscription().tls);
    let trust = certificate.map(|own| peers::trust_text(own, settings));
    let trust = trust.transpose().map_err(Failure::refused)?;
    let credential = name.map(|name| format!("{name}.credential"));
    let client_file = dir.join(CLIENT_FILE);
    let own = own_keys(&client_file, credential.as_deref())?;
    let credential_file = match &credential {
        Some(file) => Some(dir.join(file)),
        None => ClientConfig::load(&client_file).ok().and_then(|old| old.credential_file),
    };

    let dir = &std::path::absolute(dir).map_err(|error| Failure::file(dir, error))?;
    let caller = sudo_caller(dir);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|error| Failure::file(dir, error))?;
    let mut written = Vec::new();
    if let Some((name, file)) = name.zip(credential) {
        let path = dir.join(file);
        let old = path.exists().then(|| Credential::load(&path)).transpose();
        let old = old.map_err(Failure::usage)?;
        let is_current = old.as_ref().zip(keys).map(|(old, keys)| old.comes_from(keys.identity()));
        if let Some(old) = old.filter(|_| is_current == Some(true)) {
            // A new credential would undo a revocation, or end the sessions of the replacement.
            identity::check_valid(Admin(&settings.node.admin_socket), &old, &path)?;
        } else {
            identity::issue_one(settings, name, is_current.is_some(), &path)?;
            written.push(path);
        }
    }
    // Another program may use a shared key that is already there.
    let is_wanted = args.anonymous || dir.join(KEY_FILE).exists();
    let has_own_key = credential_file
        .is_some_and(|path| Credential::load(path).is_ok_and(|it| it.keyring().is_some()));
    let key = key.filter(|_| is_wanted || !has_own_key);
    let text = merged(&client.to_toml(key.as_ref().map(|_| KEY_FILE)), &own);
    for (file, text) in [(KEY_FILE, key), (TRUST_FILE, trust), (CLIENT_FILE, Some(text))] {
        let (Some(text), path) = (text, dir.join(file)) else { continue };
        let write = if file == KEY_FILE { write_secret } else { write_public };
        write(&path, &text).map_err(Failure::failed)?;
        written.push(path);
    }
    if let Some((user, group)) = caller {
        for path in written.iter().chain([dir]) {
            lchown(path, Some(user), Some(group)).map_err(|error| Failure::file(path, error))?;
        }
    }
    let paths: Vec<_> = written.iter().map(|path| escape::path(path).to_string()).collect();
    Ok(print_line(paths.join("\n")))
}

/// The user and group that ran `sudo`, if that user owns `dir` or its nearest existing ancestor.
fn sudo_caller(dir: &Path) -> Option<(u32, u32)> {
    let user: u32 = std::env::var("SUDO_UID").ok()?.parse().ok()?;
    let nearest = dir.ancestors().find_map(|path| path.metadata().ok())?;
    (nearest.uid() == user).then(|| (user, nearest.gid()))
}

/// The credential, and the client's own keys from the file that is to be replaced.
fn own_keys(old: &Path, credential: Option<&str>) -> Result<toml::Table, Failure> {
    let mut own: toml::Table = match fs::symlink_metadata(old) {
        Err(error) if error.kind() == ErrorKind::NotFound => toml::Table::new(),
        _ => {
            ClientConfig::load(old).map_err(Failure::usage)?;
            let read = fs::File::open(old)
                .and_then(|file| quorate_base::text::read_to_string(file, OLD_BYTES_MAX));
            let read = read.map_err(|error| Failure::file(old, error))?;
            read.parse().map_err(|error| Failure::usage(error).at(old))?
        }
    };
    own.retain(|key, _| !CLUSTER_KEYS.contains(&key));
    own.extend(credential.map(|file| ("credential_file".to_owned(), file.into())));
    Ok(own)
}

fn merged(text: &str, own: &toml::Table) -> String {
    let is_overridden =
        |line: &&str| line.split(' ').next().is_some_and(|key| own.contains_key(key));
    let lines: Vec<_> = text.lines().filter(|line| !is_overridden(line)).collect();
    format!("{}\n{own}", lines.join("\n"))
}

/// The member list of the leader, the running node or its stored log. Warns if it may be old.
fn newest_list(settings: &Settings) -> Value {
    let node = Admin(&settings.node.admin_socket);
    let (list, source, why) = match node.ask(&Request::Members) {
        Ok(own) => {
            if let Ok(list) = node.ask_leader(&Request::Members) {
                return list;
            }
            if node.status().is_ok_and(|status| status.health.is_some_and(|health| health.ready)) {
                return own;
            }
            (own, "this node", "it is not ready".to_owned())
        }
        Err(error) => match stored_members(settings) {
            Ok(members) if !members.is_empty() => {
                (json!({"members": members}), "the stored log", error.to_string())
            }
            _ => (Value::Null, "the configuration", error.to_string()),
        },
    };
    complain(&format_args!(
        "warning: the members come from {source} and may be out of date: {why}"
    ));
    list
}
