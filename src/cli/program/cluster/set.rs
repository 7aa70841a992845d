//! `quorate set`: shows or changes the dynamic settings, which are replicated through the log.

use std::io::Write;
use std::time::Duration;

use quorate_admin::protocol::views::SettingsStatus;
use quorate_admin::protocol::{Request, Route, Setting};
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::names::ExpiredNames;
use quorate_base::frame::versions::SERVICE_VERSION_NAME;
use quorate_base::text::escape;
use quorate_data::node::admin::NodeFlags;
use quorate_sdk::config::units;
use serde_json::json;

use crate::currency::listing;
use crate::failure::{Failure, Outcome};
use crate::security::names::table::NameTable;

/// Show or change the cluster's dynamic settings
///
/// A change is replicated through the log. The command waits until the change takes effect, and
/// exits with 1 if it is refused or times out. The settings are:
///
///   durability LEADER/FOLLOWERS  Where entries are stored before they commit: memory or disk
///   takeover manual|automatic    Whether a caught-up node of higher priority becomes leader
///   start-wait DURATION          How long the first election after a start waits for all voters
///   `expired_names` keep|forget  Whether a session name keeps its last number after an expiry
///   service-version N            The version of the service's rules; it can only rise
///   LIMIT N                      A limit, such as `sessions_max` or `book.orders_max`; it can only rise
///
/// `quorate status` lists the limits. `quorate restart --cluster` raises them to the values in `[capacity]`.
#[derive(clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Setting to change [default: show all settings]
    #[arg(requires = "value", value_name = "SETTING")]
    control: Option<String>,
    /// New value
    value: Option<String>,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for the change to take effect
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let wanted = args.control.as_ref().zip(args.value.as_ref());
    if let Some((_, value)) = wanted.filter(|(name, _)| *name == SERVICE_VERSION_NAME) {
        return raise_version(args, value);
    }
    // With a number, it is a service's limit of the same name.
    if let Some((name, value)) = wanted
        && name == ExpiredNames::NAME
        && units::size(value).is_err()
    {
        return set_expired_names(args, value);
    }
    // A service chooses the names of its limits, so only the node knows them all.
    if let Some((name, value)) = wanted
        && GroupControl::of_name(name).is_err()
        && (units::size(value).is_ok() || looks_like_a_limit(name))
    {
        return raise_limit(args, name, value);
    }
    let wanted = wanted.map(|(name, value)| parse(name, value)).transpose()?;
    if args.value.as_deref() == Some("disk") {
        complain(
            &"warning: `disk` means disk/disk here, but disk/memory to `demo` and `quorate-bench`",
        );
    }
    let (target, _) = args.node.target_within(args.wait)?;
    let node = target.admin();
    match wanted {
        Some(setting) => Ok(print(args, &node.set(setting, Duration::from_secs(args.wait))?)),
        None => listing(node, || Ok(print(args, &node.ask(&Request::Status)?))),
    }
}

fn print(args: &Args, status: &SettingsStatus) -> u8 {
    with_stdout(|out| {
        if args.json {
            writeln!(out, "{}", json!(status.controls))?;
        } else {
            print_settings(out, status)?;
        }
        Ok(EXIT_DONE)
    })
}

fn set_expired_names(args: &Args, value: &str) -> Outcome {
    let rule = value.parse::<ExpiredNames>().map_err(|why| {
        Failure::usage(format!("{} {}: {why}", ExpiredNames::NAME, escape::excerpt(value)))
    })?;
    let (target, deadline) = args.node.target_within(args.wait)?;
    NameTable::new(&deadline, Route::Direct).set_expired(rule)?;
    Ok(print(args, &target.admin().ask(&Request::Status)?))
}

fn raise_version(args: &Args, value: &str) -> Outcome {
    let version: u32 = value.parse().map_err(|_| {
        let value = escape::excerpt(value);
        Failure::usage(format!("{SERVICE_VERSION_NAME} {value}: expected a version number"))
    })?;
    let (target, _) = args.node.target_within(args.wait)?;
    let status = target.admin().set_service_version(version, Duration::from_secs(args.wait))?;
    Ok(with_stdout(|out| {
        if args.json {
            writeln!(out, "{}", json!(status.service_version))?;
        } else {
            writeln!(out, "{SERVICE_VERSION_NAME} {version}")?;
        }
        Ok(EXIT_DONE)
    }))
}

/// For such a name, the node explains why it cannot be raised.
fn looks_like_a_limit(name: &str) -> bool {
    ["group.", "_max", "_bytes", "_interval"].iter().any(|part| name.contains(part))
}

fn raise_limit(args: &Args, name: &str, text: &str) -> Outcome {
    let value = units::size(text).map_err(|_| {
        let (name, value) = (escape::excerpt(name), escape::excerpt(text));
        Failure::usage(format!("{name} {value}: expected a whole number, or a size such as 64MiB"))
    })?;
    let (target, _) = args.node.target_within(args.wait)?;
    if !looks_like_a_limit(name) {
        let limits = target.admin().status().map(|status| status.capacities).unwrap_or_default();
        if !limits.iter().any(|limit| limit.name == name) {
            parse(name, text)?; // fails with the usage error for an unknown setting
        }
    }
    let raised = target.admin().raise_limit(name, value, Duration::from_secs(args.wait))?;
    Ok(with_stdout(|out| {
        if args.json {
            writeln!(out, "{}", escape::json(&json!(raised).to_string()))?;
        } else {
            writeln!(out, "{} {}", escape::text(&raised.name), raised.limit)?;
        }
        Ok(EXIT_DONE)
    }))
}

fn parse(name: &str, value: &str) -> Result<Setting, Failure> {
    let invalid = |error| {
        Failure::usage(format!("{} {}: {error}", escape::excerpt(name), escape::excerpt(value)))
    };
    let control = GroupControl::of_name(name).map_err(invalid)?;
    // The admin protocol knows only `s` and `ms`. A bare number has no unit here.
    let ms = units::duration(value).and_then(|_| units::milliseconds(value)).ok();
    let ms = ms.filter(|_| control == GroupControl::StartWait).map(|ms| format!("{ms}ms"));
    Ok(Setting { control, value: control.parse(ms.as_deref().unwrap_or(value)).map_err(invalid)? })
}

/// Prints one line per setting: name, value and origin.
pub(crate) fn print_settings(out: &mut dyn Write, status: &SettingsStatus) -> std::io::Result<()> {
    for (name, setting) in status.settings() {
        let assignment = format!("{name:<12} {}", escape::text(&setting.value));
        write!(out, "{assignment:<27} ")?;
        match &*escape::text(&setting.from) {
            "log" => {
                let by = escape::text(setting.by.as_deref().unwrap_or_default());
                let since = escape::text(setting.since.as_deref().unwrap_or_default());
                writeln!(out, "{by}, {since}, entry {}", json!(setting.entry))?;
            }
            from => writeln!(out, "{from}")?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_wait_takes_any_duration_with_a_unit() {
        let value = |text| parse("start-wait", text).ok().map(|setting| setting.value);
        assert_eq!([value("5s"), value("1.5s"), value("2m")], [5000, 1500, 120_000].map(Some));
        assert_eq!([value("5"), value("11m"), value("1us")], [None; 3]);
    }
}
