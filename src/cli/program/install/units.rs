//! The systemd units of an installed node.
//!
//! The node runs from the template `quorate@.service`, with a drop-in for what its configuration adds. The
//! operator's own template and drop-ins take precedence, and are never changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::host::layout::{self, ALWAYS_FOLLOWER, UNIT_DIR, drop_in};
use quorate_data::program::{self, is_custom};
use quorate_sdk::config::systemd::BackupSchedule;

use super::directories::{self, Need};
use super::host::{Access, Host};
use super::node::Node;
use super::{PACKAGED_PROGRAM_DIR, gateway};
use crate::builds::store::SERVING;
use crate::failure::Failure;

/// A link to the unit that the packages contain.
const TEMPLATE: &str = include_str!("quorate@.service");
pub(super) const TEMPLATE_FILE: &str = "/usr/local/lib/systemd/system/quorate@.service";
const PACKAGED_TEMPLATE_FILE: &str = "/lib/systemd/system/quorate@.service";
const OPERATORS_TEMPLATE_FILE: &str = "/etc/systemd/system/quorate@.service";
const HEAD: &str = "# Written by `install` from the node's configuration. To override a line, use `systemctl edit`.\n";
pub(super) const AFTER_NETWORK: &str =
    "Wants=network-online.target\nAfter=network-online.target time-sync.target";

pub(super) fn backup_timer(name: &str) -> String {
    format!("quorate-backup@{name}.timer")
}

fn backup_unit(name: &str) -> String {
    format!("quorate-backup@{name}.service")
}

pub(super) fn gateway_unit(name: &str) -> String {
    format!("quorate-fix@{name}.service")
}

pub(super) fn restart_socket_unit(name: &str) -> String {
    format!("quorate-fix-restart-{name}.socket")
}

/// systemd starts an instance of it for each connection to that socket.
fn restart_template(name: &str) -> String {
    format!("quorate-fix-restart-{name}@.service")
}

/// It is a file of its own, because earlier releases read the program's path from the first one.
fn builds_drop_in(name: &str) -> PathBuf {
    drop_in(name).with_file_name("11-builds.conf")
}

/// Whether a node of this name was installed or enabled.
pub(super) fn exists(host: &Host, name: &str) -> bool {
    layout::signs_of_unit(name).iter().any(|path| host.path(path).symlink_metadata().is_ok())
}

/// The program that an earlier `install` gave to the node.
pub(super) fn recorded_program(host: &Host, name: &str) -> Option<PathBuf> {
    layout::program_in(&host.path(drop_in(name)))
}

/// Refuses to take over a node whose unit runs something that `program` would not.
pub(super) fn check_command(host: &Host, node: &Node, program: &Path) -> Result<(), Failure> {
    let unit = node.unit();
    if let Some(recorded) = recorded_program(host, &node.name) {
        // The files of earlier releases name no service, and the data directory may be empty.
        let name = recorded.file_name().unwrap_or_default().to_string_lossy();
        if is_custom() || name.starts_with("quorate") || name == program::name() {
            return Ok(());
        }
        let recorded = escape::path(&recorded);
        return Err(Failure::usage(format_args!("{unit} runs {recorded}; install that program")));
    }
    let own = layout::unit_value(&host.path(OPERATORS_TEMPLATE_FILE), "ExecStart")
        .filter(|_| is_custom());
    let Some(command) = own else { return Ok(()) };
    let [before, "node", "--config", _] = command.split_whitespace().collect::<Vec<_>>()[..] else {
        let why = format!("`install` would replace the command {}", escape::text(&command));
        let advice =
            "move its settings into the node's file, and delete that line; nothing was changed";
        return Err(Failure::usage(why).at(Path::new(OPERATORS_TEMPLATE_FILE)).hint(advice));
    };
    let (program, before) = (escape::path(program), escape::text(before));
    if program != before {
        complain(&format_args!("{unit} will run {program} instead of {before}"));
    }
    Ok(())
}

/// The node's user and group. A node that was installed by hand may have others in its template.
pub(super) fn account(host: &Host, configured: Option<&str>) -> (String, String) {
    let of = |key| {
        let own = || layout::unit_value(&host.path(OPERATORS_TEMPLATE_FILE), key);
        configured.map(str::to_owned).or_else(own)
    };
    let user = of("User").unwrap_or_else(|| layout::DEFAULT_USER.to_owned());
    (user.clone(), of("Group").unwrap_or(user))
}

/// Refuses a path that would need escapes, whose rules differ between the keys of a unit.
pub(super) fn check_path(what: &str, path: &Path) -> Result<(), Failure> {
    let is_special = |c: char| c.is_control() || "\"'\\%$".contains(c);
    if path.to_str().is_some_and(|text| !text.contains(is_special)) {
        return Ok(());
    }
    Err(Failure::usage(format_args!(
        "{what} is {}; a path in a unit must be UTF-8 without quotes, backslashes, % or $",
        escape::path(path)
    )))
}

/// systemd would load a timer with an invalid schedule, and never start it.
pub(super) fn check_schedule(node: &Node) -> Result<(), Failure> {
    let Some(BackupSchedule { schedule, .. }) = &node.systemd.backup else { return Ok(()) };
    // Without the program, starting the timer reports the mistake.
    let output = Command::new("systemd-analyze").args(["calendar", "--", schedule]).output();
    let never_fires = |stdout: &[u8]| String::from_utf8_lossy(stdout).contains(": never");
    if output.is_ok_and(|output| !output.status.success() || never_fires(&output.stdout)) {
        return Err(Failure::usage(format_args!(
            "systemd.backup.schedule is {}; expected a calendar event that recurs, such as `daily` or `Mon..Fri 18:30`",
            escape::quoted(schedule)
        )));
    }
    Ok(())
}

/// Writes the template, unless the program's own package has it.
pub(super) fn write_template(host: &Host, program: &Path) -> Result<(), Failure> {
    let is_packaged = !is_custom() && program.starts_with(PACKAGED_PROGRAM_DIR);
    let file = Path::new(TEMPLATE_FILE);
    // This file would hide the package's, and so must not be older.
    if !is_packaged || !host.path(PACKAGED_TEMPLATE_FILE).exists() || host.path(file).exists() {
        host.write(file, TEMPLATE.as_bytes(), Access::PUBLIC)?;
    }
    Ok(())
}

/// Writes the units that the configuration asks for, and removes the others. Returns whether the node's has changed.
pub(super) fn write(host: &Host, node: &Node, program: &Path) -> Result<bool, Failure> {
    let backup = node.systemd.backup.as_ref();
    for (unit, text) in [
        (backup_timer(&node.name), backup.map(|backup| timer(node, backup))),
        (backup_unit(&node.name), backup.map(|backup| backup_service(node, program, backup))),
        (gateway_unit(&node.name), gateway_service(node, program)),
        (restart_socket_unit(&node.name), node.systemd.fix_listen.map(|_| restart_socket(node))),
        (restart_template(&node.name), node.systemd.fix_listen.map(|_| restart_service(node))),
    ] {
        let path = Path::new(UNIT_DIR).join(&unit);
        if let Some(text) = text {
            host.write(&path, text.as_bytes(), Access::PUBLIC)?;
        } else {
            remove_unit(host, &unit)?;
        }
    }
    // Such a template may start a program with another service, which earlier files do not name.
    let keeps_command = !is_custom() && host.path(OPERATORS_TEMPLATE_FILE).exists();
    if keeps_command {
        host.remove(&builds_drop_in(&node.name))?;
    } else {
        host.write(
            &builds_drop_in(&node.name),
            start_command(node, program).as_bytes(),
            Access::PUBLIC,
        )?;
    }
    let text = node_drop_in(node, (!keeps_command).then_some(program));
    host.write(&drop_in(&node.name), text.as_bytes(), Access::PUBLIC)
}

/// Stops and removes a unit, if `install` has written it.
fn remove_unit(host: &Host, unit: &str) -> Result<(), Failure> {
    let path = Path::new(UNIT_DIR).join(unit);
    if fs::read_to_string(host.path(&path)).is_ok_and(|text| text.starts_with(HEAD)) {
        // A template does not run.
        if !unit.contains("@.") {
            host.systemctl(&["disable", "--now", unit])?;
        }
        host.remove(&path)?;
    }
    Ok(())
}

/// Stops a node, and removes the units beside it.
pub(super) fn stop(host: &Host, name: &str) -> Result<(), Failure> {
    for unit in [backup_timer, backup_unit, restart_socket_unit, restart_template, gateway_unit] {
        remove_unit(host, &unit(name))?;
    }
    let unit = format!("quorate@{name}");
    if exists(host, name) || host.is("active", &unit) {
        host.systemctl(&["disable", "--now", &unit])?;
    }
    Ok(())
}

pub(super) fn remove_drop_ins(host: &Host, name: &str) -> Result<(), Failure> {
    host.remove(&builds_drop_in(name))?;
    host.remove(&drop_in(name))?;
    let _ = fs::remove_dir(host.path(drop_in(name).with_file_name(""))); // the operator's own files stay
    Ok(())
}

/// A shell chooses the build, so that a boot does not depend on any code of a staged one.
fn start_command(node: &Node, program: &Path) -> String {
    let name = program.file_name().unwrap_or_default();
    let serving = quoted(&layout::builds(&node.name).join(SERVING).join(name));
    let arguments = format!("node --config {}", node.file.display());
    format!(
        r#"{HEAD}
[Service]
# Starts the last build that has served, or else the installed one.
ExecStart=
ExecStart=/bin/sh -c 'test -x "$$0" && exec "$$0" {arguments}; exec "$$1" {arguments}' {serving} {}
SyslogIdentifier={}
"#,
        quoted(program),
        name.display()
    )
}

pub(super) fn quoted(path: &Path) -> String {
    format!("\"{}\"", path.display())
}

fn node_drop_in(node: &Node, program: Option<&Path>) -> String {
    let Node { user, group, .. } = node;
    let (mut unit, mut service) = (Vec::new(), Vec::new());
    if let Some(program) = program {
        let file = node.file.display();
        service.push(format!("ExecStart=\nExecStart={} node --config {file}", quoted(program)));
    }
    if node.settings.edge.drivers.is_some() {
        // A module may use a JIT compiler.
        service.push("MemoryDenyWriteExecute=no".to_owned());
    }
    if node.always_follower {
        service.push(ALWAYS_FOLLOWER.to_owned());
    }
    if node.systemd.user.is_some() {
        service.push(format!("User={user}\nGroup={group}"));
    }
    if node.admits_others() {
        service.push("StateDirectoryMode=0751\nUMask=0027".to_owned());
    }
    let mode = if node.admits_others() { "751" } else { "750" };
    for directory in directories::of(node) {
        let path = quoted(directory.path);
        if directory.need == Need::Always && check_path("", directory.path).is_ok() {
            unit.push(format!("RequiresMountsFor={path}"));
        }
        match directory.need {
            _ if directory.is_provided() => {}
            Need::Always => service.push(format!("ReadWritePaths={path}")),
            Need::Archive => {
                unit.push("After=remote-fs.target".to_owned());
                service.push(format!("ReadWritePaths=\"-{}\"", directory.path.display()));
            }
            Need::Memory => {
                unit.push(format!("RequiresMountsFor={path}"));
                service.push(format!(
                    "ExecStartPre=+install -d -m {mode} -o {user} -g {group} {path}\nReadWritePaths=\"-{}\"",
                    directory.path.display()
                ));
            }
            Need::Backups => {}
        }
    }
    format!("{HEAD}\n[Unit]\n{}\n\n[Service]\n{}\n", unit.join("\n"), service.join("\n"))
}

/// The template's restrictions, which the other units share.
pub(super) fn sandbox() -> String {
    let lines = TEMPLATE.lines().skip_while(|line| !line.starts_with("CapabilityBoundingSet="));
    let lines = lines.take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect::<Vec<_>>().join("\n")
}

fn timer(node: &Node, backup: &BackupSchedule) -> String {
    let (name, schedule) = (&node.name, &backup.schedule);
    format!(
        "{HEAD}
[Unit]
Description=Scheduled backups of Quorate node {name}

[Timer]
OnCalendar={schedule}
AccuracySec=1s
Persistent=true

[Install]
WantedBy=timers.target
"
    )
}

fn backup_service(node: &Node, program: &Path, backup: &BackupSchedule) -> String {
    let Node { name, user, group, .. } = node;
    let (program, file, to, kept) =
        (quoted(program), node.file.display(), quoted(&backup.dir), backup.kept);
    let data = &node.settings.node.data_dir;
    let data = if check_path("", data).is_ok() { quoted(data) } else { String::new() };
    let sandbox = sandbox();
    format!(
        "{HEAD}
[Unit]
Description=Backup of Quorate node {name}
After=quorate@{name}.service
RequiresMountsFor={to} {data}

[Service]
Type=oneshot
ExecStart={program} backup --config {file} --to {to} --keep {kept}
User={user}
Group={group}
ReadWritePaths={to} {data}
LimitNOFILE=65536
{sandbox}
"
    )
}

fn gateway_service(node: &Node, program: &Path) -> Option<String> {
    let listen = node.systemd.fix_listen?;
    let metrics = node.systemd.fix_metrics.map(|at| format!(" --metrics {at}")).unwrap_or_default();
    // An IPv6 address may have a zone.
    let addresses = format!("--listen {listen}{metrics}").replace('%', "%%");
    let (name, id, program, sandbox) =
        (&node.name, node.settings.node.id, quoted(program), sandbox());
    let (file, user) = (gateway::installed_file(), gateway::USER);
    let file = file.display();
    Some(format!(
        "{HEAD}
[Unit]
Description=FIX gateway beside Quorate node {name}
{AFTER_NETWORK} quorate@{name}.service
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={program} fix-gateway --config {file} {addresses} --node {id}
ExecReload=/bin/kill -HUP $MAINPID
User={user}
Group={user}
Restart=on-failure
RestartSec=2
LimitNOFILE=65536
{sandbox}

[Install]
WantedBy=multi-user.target
"
    ))
}

fn restart_socket(node: &Node) -> String {
    let Node { name, user, .. } = node;
    let path = layout::gateway_socket(name);
    let path = path.display();
    format!(
        "{HEAD}
[Unit]
Description=Requests of Quorate node {name} to restart its FIX gateway

[Socket]
ListenStream={path}
SocketUser={user}
SocketMode=0600
Accept=yes
RemoveOnStop=yes

[Install]
WantedBy=sockets.target
"
    )
}

/// It runs as root, so it reads nothing from the node. It answers with the gateway's state.
fn restart_service(node: &Node) -> String {
    let unit = gateway_unit(&node.name);
    let seconds = gateway::START_TIME.as_secs();
    format!(
        "{HEAD}
[Unit]
Description=Restart of {unit}

[Service]
ExecStart=-/bin/sh -c 'systemctl try-restart {unit} && sleep {seconds} && systemctl is-active {unit}'
StandardOutput=socket
StandardError=journal
"
    )
}
