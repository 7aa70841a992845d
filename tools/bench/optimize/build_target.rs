//! Reads Cargo's setting `build.target`, which no stable Cargo command prints.

use std::path::{Path, PathBuf};
use std::{env, fs};

use quorate::cli::failure::Failure;
use toml::{Table, Value};

const VARIABLE: &str = "CARGO_BUILD_TARGET";

/// The configured target whose programs run on `host`. `None` if no target is configured.
pub(super) fn find(host: &str) -> Result<Option<String>, Failure> {
    let mut targets = configured()?;
    if targets.iter().any(|target| target == host || target == "host-tuple") {
        return Ok(Some(host.to_owned()));
    }
    let runs_here = |target: &String| {
        target.split('-').next() == host.split('-').next() && target.contains("-linux-")
    };
    match targets.iter().position(runs_here) {
        Some(place) => Ok(Some(targets.swap_remove(place))),
        None if targets.is_empty() => Ok(None),
        None => {
            let why = format!(
                "Cargo's build.target is {}, but the training runs on this host, which is {host}",
                targets.join(", ")
            );
            Err(Failure::usage(why)
                .hint(format!("Use a host of that kind, or set {VARIABLE}={host}.")))
        }
    }
}

/// The variable overrides the files, and the file that is nearest to the current directory overrides the others.
fn configured() -> Result<Vec<String>, Failure> {
    if let Ok(target) = env::var(VARIABLE) {
        return Ok(vec![target]);
    }
    let here = env::current_dir().map_err(Failure::host("finding the current directory"))?;
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(env::home_dir()?.join(".cargo")));
    for folder in here.ancestors().map(|folder| folder.join(".cargo")).chain(home) {
        let file = ["config", "config.toml"].map(|name| folder.join(name));
        if let Some(file) = file.iter().find(|file| file.is_file())
            && let Some(targets) = in_file(file)?
        {
            return Ok(targets);
        }
    }
    Ok(Vec::new())
}

fn in_file(path: &Path) -> Result<Option<Vec<String>>, Failure> {
    let text = fs::read_to_string(path).map_err(|error| Failure::file(path, error))?;
    let table: Table = text.parse().map_err(|error| Failure::usage(error).at(path))?;
    let Some(value) = table.get("build").and_then(|build| build.get("target")) else {
        return Ok(None);
    };
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    Ok(Some(values.iter().filter_map(Value::as_str).map(str::to_owned).collect()))
}
