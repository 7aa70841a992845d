//! `quorate key`: rotates the keys of datagrams, and turns their encryption on or off.

use std::path::Path;

use quorate_admin::client::decode;
use quorate_admin::protocol::response::KeysInUse;
use quorate_admin::protocol::{Request, Route};

use quorate_data::flags::ConfigFlags;
use quorate_data::node::admin::{NodeFlags, Target};
use quorate_data::node::unanswered::Unanswered;
use quorate_sdk::config::Settings;
use quorate_sdk::security::key_file::{draw_key, draw_secret, read_keys, write_keys};
use quorate_transport::auth::keys::{KeyKind, Keyring};
use serde_json::json;

use crate::failure::{Failure, Outcome, print_line};

/// Edit and reload a node's key file, or turn encryption on or off
///
/// `quorate rotate` replaces the keys of all nodes. To do that by hand, `add` a key, `use` it, and
/// `remove` the old one. After each step, copy the key file to every node and run `reload` on each.
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Add a new key to the key file; it is accepted, but does not sign yet
    Add(KindArgs),
    /// Sign with this key after the next reload
    Use(KeyArgs),
    /// Remove a key that no longer signs from the key file
    Remove(KeyArgs),
    /// Make the running node reload its key file and certificate, as SIGHUP does
    Reload(NodeFlags),
    /// Print a key file for clients; it signs with the newest client key
    Clients(ConfigFlags),
    /// Turn the encryption of datagrams on or off in the key file
    ///
    /// Copy the key file to every node and run `reload` on each; the cluster keeps running.
    Encryption(EncryptionArgs),
}

#[derive(clap::Args)]
pub(crate) struct EncryptionArgs {
    /// New mode
    #[arg(value_parser = ["on", "off"])]
    mode: String,
    #[command(flatten)]
    config: ConfigFlags,
}

#[derive(clap::Args)]
pub(crate) struct KindArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Change the keys shared with clients, instead of those used between nodes
    #[arg(long = "client-key")]
    client: bool,
    /// Change the keys from which client credentials are derived; removing one invalidates its credentials
    #[arg(long, conflicts_with = "client")]
    identity: bool,
}

#[derive(clap::Args)]
pub(crate) struct KeyArgs {
    /// Id of the key, as listed in the key file
    id: u8,
    #[command(flatten)]
    of: KindArgs,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let missing =
        |kind: KeyKind, id| Failure::refused(format!("there is no {} key {id}", kind.name()));
    let no_identity_key = |id| Failure::refused(format!("there is no identity key {id}"));
    match args {
        Args::Add(args) if args.identity => change(args, |keys, _| {
            let id = (1..=u8::MAX).find(|&id| !keys.identity().contains(id)).unwrap_or(1);
            let secret = draw_secret().map_err(Failure::refused)?;
            keys.identity_mut().add(id, secret).map_err(Failure::refused)?;
            Ok(format!("added identity key {id}"))
        }),
        Args::Use(KeyArgs { id, of }) if of.identity => change(of, |keys, _| {
            let done = format!("new credentials now come from identity key {id}");
            keys.identity_mut().put_first(*id).then_some(done).ok_or_else(|| no_identity_key(id))
        }),
        Args::Remove(KeyArgs { id, of }) if of.identity => change(of, |keys, _| {
            if keys.identity().iter().next().is_some_and(|(first, _)| first == *id) {
                return Err(Failure::refused(format!(
                    "identity key {id} is in use; select another with `quorate key use` first"
                )));
            }
            let done = format!("removed identity key {id}");
            keys.identity_mut().remove(*id).then_some(done).ok_or_else(|| no_identity_key(id))
        }),
        Args::Add(args) => change(args, |keys, kind| {
            let id = (1..=u8::MAX).find(|&id| keys.find(kind, id).is_none()).unwrap_or(1);
            keys.add(draw_key(kind, id).map_err(Failure::refused)?).map_err(Failure::refused)?;
            if kind == KeyKind::Client {
                keys.set_next_client_key(id);
            }
            Ok(format!("added {} key {id}", kind.name()))
        }),
        Args::Use(KeyArgs { id, of }) => change(of, |keys, kind| {
            if !keys.put_first(kind, *id) {
                return Err(missing(kind, id));
            }
            Ok(format!("{} key {id} is now the signing key", kind.name()))
        }),
        Args::Remove(KeyArgs { id, of }) => change(of, |keys, kind| {
            if keys.signer(kind).is_some_and(|key| key.id == *id) {
                return Err(Failure::refused(format!(
                    "{} key {id} is the signing key; select another with `quorate key use` first",
                    kind.name()
                )));
            }
            if !keys.remove(kind, *id) {
                return Err(missing(kind, id));
            }
            Ok(format!("removed {} key {id}", kind.name()))
        }),
        Args::Encryption(args) => set_encryption(args),
        Args::Reload(node) => reload(&node.target()?),
        Args::Clients(config) => {
            let keys = read_keys(key_file(&config.settings()?)?, &[KeyKind::Client]);
            Ok(print_line(keys.map_err(Failure::refused)?.client_text().trim_end()))
        }
    }
}

fn set_encryption(args: &EncryptionArgs) -> Outcome {
    rewrite(&args.config, |keys| {
        keys.choose_encryption(args.mode == "on");
        Ok(format!("encryption is {} in the key file", args.mode))
    })
}

/// Like [`rewrite`], for the keys of the chosen kind.
fn change(
    args: &KindArgs,
    edit: impl FnOnce(&mut Keyring, KeyKind) -> Result<String, Failure>,
) -> Outcome {
    let kind = if args.client { KeyKind::Client } else { KeyKind::Group };
    rewrite(&args.config, |keys| {
        if keys.rotation().is_some() {
            let why = "a rotation is in progress; end it with `quorate rotate finish` first";
            return Err(Failure::refused(why));
        }
        edit(keys, kind)
    })
}

/// Rewrites the key file. `edit` returns a description of its change.
fn rewrite(
    config: &ConfigFlags,
    edit: impl FnOnce(&mut Keyring) -> Result<String, Failure>,
) -> Outcome {
    let settings = config.settings()?;
    let path = key_file(&settings)?;
    let mut keys = read_keys(path, &[]).map_err(Failure::refused)?;
    let done = edit(&mut keys)?;
    write_keys(path, &keys).map_err(Failure::refused)?;
    Ok(print_line(format_args!(
        "{done}; copy {} to every node, then run `quorate key reload` on each",
        path.display()
    )))
}

fn key_file(settings: &Settings) -> Result<&Path, Failure> {
    let unset =
        || Failure::usage("keys.file is not set: this cluster does not authenticate datagrams");
    settings.keys.file.as_deref().ok_or_else(unset)
}

fn reload(target: &Target) -> Outcome {
    target.settings().map(key_file).transpose()?;
    let node = target.admin();
    let unanswered =
        |error: std::io::Error| Failure::refused(Unanswered::from(error).text(target.address()));
    let keys: KeysInUse = decode(
        &node.accept(node.0.ask(&Request::ReloadKeys, Route::Direct).map_err(unanswered)?)?,
    )?;
    let encryption = if keys.encryption.as_deref() == Some("on") {
        "; encryption on in the key file (`quorate status --cluster` lists nodes that still lag)"
    } else {
        ""
    };
    Ok(print_line(format_args!(
        "keys in use: group {}, client {}; certificate until {}{encryption}",
        json!(keys.group),
        json!(keys.client),
        json!(keys.certificate_until)
    )))
}
