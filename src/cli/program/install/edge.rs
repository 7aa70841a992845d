//! `install --edge` and `uninstall --edge`. An edge has a user and a copy of the program of its own,
//! so it is independent of any node on the same host.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, FromArgMatches};
use quorate_base::text::escape;
use quorate_data::host::layout::{EDGE_USER as USER, UNIT_DIR};
use quorate_edge::guard::GuardKey;
use quorate_edge::net::secret::check_location_secret;
use quorate_sdk::security::certificates::{Trust, WebCertificate};

use super::host::{Access, Host};
use super::units::{self, AFTER_NETWORK, quoted};
use super::{directories, modules, node, replaced};
use crate::builds::OWN_PROGRAM;
use crate::edge::agent::{self, parse_id};
use crate::failure::{Failure, Outcome, print_line};

const CONFIG_DIR: &str = "/etc/quorate-edge";
const PROGRAM_DIR: &str = "/usr/local/lib/quorate-edge";
/// An edge that cannot read its files or bind its ports exits within this time.
const START_TIME: Duration = Duration::from_secs(1);

/// Where the parts of a location's edge are installed.
struct Layout {
    unit: String,
    config: PathBuf,
    programs: PathBuf,
}

impl Layout {
    fn of(location: &str) -> Result<Self, Failure> {
        parse_id("location ID", location)?;
        if location.starts_with(['.', '-']) {
            return Err(Failure::usage(
                "the ID of an installed edge must not start with `.` or `-`",
            ));
        }
        Ok(Self {
            unit: format!("quorate-edge@{location}.service"),
            config: Path::new(CONFIG_DIR).join(location),
            programs: Path::new(PROGRAM_DIR).join(location),
        })
    }

    fn program(&self) -> PathBuf {
        self.programs.join("quorate")
    }

    fn unit_file(&self) -> PathBuf {
        Path::new(UNIT_DIR).join(&self.unit)
    }

    /// The copy of the file that a flag names.
    fn file(&self, flag: &str) -> PathBuf {
        self.config.join(flag.trim_start_matches('-'))
    }
}

/// `words` are the arguments of `quorate edge`.
pub(super) fn install(host: &Host, words: &[OsString]) -> Outcome {
    let command =
        agent::Args::augment_args(clap::Command::new("install --edge")).no_binary_name(true);
    let edge =
        agent::Args::from_arg_matches(&command.get_matches_from(words)).map_err(Failure::usage)?;
    let layout = Layout::of(&edge.location)?;
    directories::check_own("--data-dir", &edge.data_dir)?;
    units::check_path("--data-dir", &edge.data_dir)?;
    check_unshared(host, &layout, &edge.data_dir)?;
    let mut written = modules::written(edge.drivers.as_deref())?;
    written.push(edge.data_dir.clone());
    let files = edge.files().into_iter().map(|(flag, path)| Ok((flag, read_checked(flag, path)?)));
    let files = files.collect::<Result<Vec<_>, Failure>>()?;
    let build = fs::read(OWN_PROGRAM).map_err(Failure::host("reading this program"))?;

    let _lock = host.lock(&layout.config)?;
    host.add_user(USER, "Quorate edge")?;
    let access = |user, mode| Access { user, group: Some(USER), mode };
    host.set_access(&layout.config, access(None, 0o750))?;
    for path in &written {
        host.create_directory(path)?;
        let path = directories::resolved(host, path);
        if fs::read_dir(host.path(&path))
            .is_ok_and(|all| all.flatten().all(|it| it.file_name() == "lost+found"))
        {
            host.set_access(&path, access(Some(USER), 0o750))?;
        }
        directories::warn_if_foreign(host, &path, USER);
    }
    for (flag, content) in files {
        // The edge refuses a secret that its group can read. Its unit makes the directory read-only.
        host.write(&layout.file(flag), &content, access(Some(USER), 0o600))?;
    }
    replaced::keep(host, &[], &layout.program(), &build)?;
    let is_new_build = host.write(&layout.program(), &build, Access::PROGRAM)?;
    let is_new_unit =
        host.write(&layout.unit_file(), unit(&edge, &layout, &written).as_bytes(), Access::PUBLIC)?;
    if !host.is_live() {
        return Ok(print_line("created no user and started nothing, because of --root"));
    }

    let unit = &layout.unit;
    host.systemctl(&["daemon-reload"])?;
    // A restart interrupts the modules, so the operator chooses its time.
    if host.is("active", unit) && (is_new_build || is_new_unit) {
        print_line(format_args!("the changes take effect at `systemctl restart {unit}`"));
    }
    host.systemctl(&["enable", "--now", unit])?;
    std::thread::sleep(START_TIME);
    if !host.is("active", unit) {
        return Err(Failure::failed(format_args!(
            "the edge did not start; see: journalctl -u {unit}"
        )));
    }
    Ok(print_line(format_args!("{unit} is running")))
}

/// The unit and the program of each installed edge, or only of that of `location`.
pub(super) fn installed(
    host: &Host,
    location: &[OsString],
) -> Result<Vec<(String, PathBuf)>, Failure> {
    if location.len() > 1 {
        return Err(Failure::usage(
            "with --roll-back, --edge takes only the location, and comes last",
        ));
    }
    let entries = fs::read_dir(host.path(PROGRAM_DIR)).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name());
    let wanted = names.filter(|name| location.is_empty() || location.contains(name));
    let layouts = wanted.filter_map(|name| Layout::of(name.to_str()?).ok());
    Ok(layouts.map(|layout| (layout.unit.clone(), layout.program())).collect())
}

pub(super) fn uninstall(host: &Host, location: &str) -> Outcome {
    let layout = Layout::of(location)?;
    if !host.path(layout.unit_file()).exists() {
        return Ok(print_line(format_args!(
            "{} is not installed; nothing was changed",
            layout.unit
        )));
    }
    let _lock = host.lock(&layout.config)?;
    host.systemctl(&["disable", "--now", &layout.unit])?;
    host.remove_tree(&layout.programs)?;
    host.remove(&layout.unit_file())?;
    host.systemctl(&["daemon-reload"])?;
    Ok(print_line(format_args!(
        "uninstalled {}, and kept its data and {}",
        layout.unit,
        escape::path(&layout.config)
    )))
}

fn check_unshared(host: &Host, layout: &Layout, data_dir: &Path) -> Result<(), Failure> {
    let flag = format!(" --data-dir {} ", quoted(data_dir));
    for unit in fs::read_dir(host.path(UNIT_DIR)).into_iter().flatten().flatten() {
        let name = unit.file_name().to_string_lossy().into_owned();
        let is_other = name.starts_with("quorate-edge@") && name != layout.unit;
        if is_other && fs::read_to_string(unit.path()).is_ok_and(|text| text.contains(&flag)) {
            let why = format!("{} uses this --data-dir; choose another", escape::text(&name));
            return Err(Failure::usage(why).at(data_dir));
        }
    }
    Ok(())
}

fn read_checked(flag: &str, path: &Path) -> Result<Vec<u8>, Failure> {
    let content = node::read(path)?;
    match flag {
        "--secret-file" => check_location_secret(path).map_err(Failure::usage)?,
        "--trust" => drop(Trust::read(path).map_err(|why| Failure::usage(why).at(path))?),
        "--guard-key" => GuardKey::read(path).map(drop).map_err(Failure::usage)?,
        "--https-certificate" => drop(WebCertificate::read_valid(path).map_err(Failure::usage)?),
        _ => {}
    }
    Ok(content)
}

fn unit(edge: &agent::Args, layout: &Layout, written: &[PathBuf]) -> String {
    let location = &edge.location;
    let programs = layout.programs.display();
    let data = quoted(&edge.data_dir);
    let files =
        edge.files().into_iter().map(|(flag, _)| format!("{flag} {}", layout.file(flag).display()));
    // An IPv6 address may have a zone.
    let flags = files.chain(edge.other_flags()).collect::<Vec<_>>().join(" ").replace('%', "%%");
    let written = written.iter().map(|path| quoted(path)).collect::<Vec<_>>().join(" ");
    let sandbox = units::sandbox();
    format!(
        "# Written by `install --edge`. To override a line, use `systemctl edit`.

[Unit]
Description=Quorate edge of {location}
{AFTER_NETWORK}
RequiresMountsFor={written}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={programs}/quorate edge {location} --data-dir {data} {flags} --stay-replaced
# Modules run `quorate guard ask`.
Environment=PATH={programs}:/usr/local/bin:/usr/bin:/bin
User={USER}
Group={USER}
ReadWritePaths={written}
# The edge stops its modules in order.
KillMode=mixed
Restart=on-failure
RestartSec=2
LimitNOFILE=65536
{sandbox}
# A module may use a JIT compiler.
MemoryDenyWriteExecute=no

[Install]
WantedBy=multi-user.target
"
    )
}
