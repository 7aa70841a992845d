//! `quorate config client`: prints a client file with the cluster's current members.

use quorate_host::config::Settings;
use quorate_host::config::inherit::data_addresses;
use quorate_runtime::ClientConfig;
use quorate_runtime::admin::protocol::Request;
use quorate_runtime::node::recovery::stored_members::stored_members;
use quorate_runtime::terminal::complain;
use serde_json::{Value, json};

use crate::admin::Admin;
use crate::failure::print_line;

pub(super) fn print(settings: &Settings) -> u8 {
    let members = data_addresses(&newest_list(settings));
    let client = if members.is_empty() {
        ClientConfig::of(settings)
    } else {
        ClientConfig::with_members(settings, members)
    };
    let key_file = settings.keys.file.as_ref().map(|_| "client.key");
    print_line(client.to_toml(key_file).trim_end())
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
