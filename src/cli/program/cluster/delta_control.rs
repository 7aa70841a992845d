//! The configuration of KX Delta Control: its two modes, from the environment or from
//! `$DELTA_CONFIG/delta.profile`, and its member list `$DELTA_CONFIG/failover.csv`.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::text::{escape, read_to_string_lossy};
use quorate_runtime::node::recovery::stored_members::stored_members;
use quorate_sdk::config::Settings;

use super::delta_profile::{self, Profile};
use super::member_file::{self, MemberFileError};

/// Two spellings of "this node never becomes leader".
const ALWAYS: [&str; 2] = ["DELTACONTROL_ALWAYS_SLAVE", "DELTACONTROL_ALWAYS_FOLLOWER"];
/// Two spellings of "this node's log replaces the other logs".
const OVERWRITE: [&str; 2] =
    ["DELTACONTROL_SLAVE_STARTUPOVERWRITE", "DELTACONTROL_FOLLOWER_STARTUPOVERWRITE"];
const PROFILE_NAME: &str = "delta.profile";
const LIST_NAME: &str = "failover.csv";
const PROFILE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Modes {
    pub(crate) always_follower: bool,
    pub(crate) overwrite: bool,
}

/// Why a node's modes cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ModeError {
    #[error("{}: {error}", escape::path(.path))]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}:{line}: {reason}", escape::path(.path))]
    Syntax { path: PathBuf, line: usize, reason: String },
    #[error("{}:{line}: {error}", escape::path(.path))]
    Profile { path: PathBuf, line: usize, error: InvalidSwitch },
    #[error(transparent)]
    Environment(#[from] InvalidSwitch),
}

/// A variable whose value is neither YES nor NO.
#[derive(Debug, thiserror::Error)]
#[error("{name} must be YES or NO, not {}", escape::quoted(.value))]
pub(crate) struct InvalidSwitch {
    name: String,
    value: String,
}

/// The directory that `DELTA_CONFIG` names.
pub(crate) fn directory() -> Option<PathBuf> {
    std::env::var_os("DELTA_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The path of the member list, whether or not the file exists.
pub(crate) fn member_list() -> Option<PathBuf> {
    Some(directory()?.join(LIST_NAME))
}

/// Whether this process's environment says anything about the mode that never leads.
pub(crate) fn states_always_follower() -> bool {
    directory().is_some_and(|it| it.join(PROFILE_NAME).exists())
        || ALWAYS.iter().any(|name| std::env::var_os(name).is_some_and(|it| !it.is_empty()))
}

/// Reads a node's modes, and prints a warning for whatever will have no effect.
pub(crate) fn load(settings: &Settings) -> Result<Modes, ModeError> {
    let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into());
    let Some(directory) = directory() else {
        return modes(variable, &Profile::default(), Path::new(PROFILE_NAME));
    };
    let (path, list) = (directory.join(PROFILE_NAME), directory.join(LIST_NAME));
    if !path.exists() && !list.exists() {
        let directory = escape::path(&directory);
        complain(&format!(
            "warning: DELTA_CONFIG is {directory}, which has no {PROFILE_NAME} and no {LIST_NAME}"
        ));
    }
    if let Some(problem) = compare_members(&list, settings) {
        complain(&format!("warning: {problem}"));
    }
    modes(variable, &read_profile(&path)?, &path)
}

fn read_profile(path: &Path) -> Result<Profile, ModeError> {
    let place = escape::path(path);
    let text = match File::open(path).and_then(|file| read_to_string_lossy(file, PROFILE_BYTES_MAX))
    {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Profile::default()),
        Err(error) => return Err(ModeError::Unreadable { path: path.to_owned(), error }),
    };
    let profile = delta_profile::parse(&text, &[ALWAYS, OVERWRITE].concat());
    let profile = profile.map_err(|(line, reason)| ModeError::Syntax {
        path: path.to_owned(),
        line,
        reason,
    })?;
    if !profile.ignored.is_empty() {
        let names = profile.ignored.join(", ");
        complain(&format!("warning: {place}: these variables have no effect: {names}"));
    }
    Ok(profile)
}

/// The environment overrides the profile. Within either, one YES among the spellings is enough.
fn modes(
    variable: impl Fn(&str) -> Option<String>,
    profile: &Profile,
    path: &Path,
) -> Result<Modes, ModeError> {
    let mode = |names: [&str; 2]| -> Result<bool, ModeError> {
        let (mut environment, mut file) = (None, None);
        for name in names {
            environment = environment.max(switch(name, &variable(name).unwrap_or_default())?);
            let assigned = profile.assignments.iter().rfind(|(_, assigned, _)| assigned == name);
            if let Some((line, _, value)) = assigned {
                let at_line =
                    |error| ModeError::Profile { path: path.to_owned(), line: *line, error };
                file = file.max(switch(name, value).map_err(at_line)?);
            }
        }
        Ok(environment.or(file) == Some(true))
    };
    Ok(Modes { always_follower: mode(ALWAYS)?, overwrite: mode(OVERWRITE)? })
}

fn switch(name: &str, value: &str) -> Result<Option<bool>, InvalidSwitch> {
    match value.trim().to_ascii_uppercase().as_str() {
        "" => Ok(None),
        "YES" => Ok(Some(true)),
        "NO" => Ok(Some(false)),
        _ => Err(InvalidSwitch { name: name.to_owned(), value: value.to_owned() }),
    }
}

/// Describes how the list at `path` is invalid, or differs from the cluster's members.
fn compare_members(path: &Path, settings: &Settings) -> Option<String> {
    let place = escape::path(path);
    let listed = match member_file::read(path) {
        Ok(listed) => listed,
        Err(MemberFileError::Unreadable(error)) if error.kind() == ErrorKind::NotFound => {
            return None;
        }
        Err(MemberFileError::Unreadable(error)) => return Some(format!("{place}: {error}")),
        Err(MemberFileError::Invalid(errors)) => return Some(errors.to_string()),
    };
    let describe = |data: String, observer| if observer { data + " (observer)" } else { data };
    let listed = listed.iter().map(|node| describe(node.data.to_string(), node.observer));
    let configured = settings.members.iter().map(|member| {
        let [data, ..] = settings.endpoints(member);
        describe(data.to_string(), member.observer)
    });
    let listed = listed.collect::<Vec<_>>().join(", ");
    let logged = stored_members(settings).unwrap_or_default();
    let members: Vec<_> = if logged.is_empty() {
        configured.collect()
    } else {
        logged
            .into_iter()
            .map(|it| describe(it.data, it.role.as_deref() != Some("voter")))
            .collect()
    };
    let members = members.join(", ");
    (!listed.eq_ignore_ascii_case(&members)).then(|| {
        format!(
            "{place} lists {listed}, but the cluster has {members}. Editing that file \
             does not change an existing cluster; run `quorate member` or `quorate readdress`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(environment: &[(&str, &str)], profile: &str) -> Result<(bool, bool), ModeError> {
        let profile = delta_profile::parse(profile, &[ALWAYS, OVERWRITE].concat()).unwrap();
        let variable = |name: &str| {
            environment.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned())
        };
        let modes = modes(variable, &profile, Path::new("p"))?;
        Ok((modes.always_follower, modes.overwrite))
    }

    #[test]
    fn the_environment_overrides_the_profile_in_either_spelling() {
        assert_eq!(read(&[], "").unwrap(), (false, false));
        for name in OVERWRITE {
            assert_eq!(read(&[(name, "YES")], "").unwrap(), (false, true));
        }
        for name in ALWAYS {
            let profile = format!("{name}=yes");
            assert_eq!(read(&[(ALWAYS[0], "")], &profile).unwrap(), (true, false));
            assert_eq!(read(&[(ALWAYS[0], "NO")], &profile).unwrap(), (false, false));
        }
    }

    #[test]
    fn an_invalid_value_is_refused_with_its_place() {
        let name = ALWAYS[0];
        assert!(
            read(&[(name, "1")], "")
                .unwrap_err()
                .to_string()
                .starts_with(&format!("{name} must be YES"))
        );
        assert!(read(&[], &format!("\n{name}=$DR")).unwrap_err().to_string().starts_with("p:2: "));
    }
}
