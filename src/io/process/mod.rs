//! Starts, signals and reaps child processes, and places threads on CPUs.

#![allow(unsafe_code)] // each block with its proof

pub mod background;
pub mod cpu;
pub mod false_clock;
pub mod fork_server;
pub mod host_process;
pub mod lent;
pub mod lock_holders;
pub mod open_files;
pub mod panic_shield;
pub mod screen;
pub mod unread;

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions};
use rustix::stdio::{dup2_stderr, dup2_stdout, stdout};
use rustix::thread::{CpuSet, sched_setaffinity, set_no_new_privs};

/// Makes the kernel kill this process (SIGKILL) when the thread that started it ends. `parent` is
/// the id of the expected parent process, which detects a parent that has already exited.
///
/// # Errors
/// The error of prctl(2), or `NotFound` if the parent is no longer `parent`.
pub fn die_with_parent(parent: u32) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if parent_id() == parent {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::NotFound, "the parent process has already ended"))
    }
}

/// Makes the child of `command` lead its own session, so that its whole process group can be
/// signalled at once. The child is killed when the thread that starts it ends, and its standard
/// error goes to its standard output.
pub fn contain(command: &mut Command) {
    let parent = std::process::id();
    let begin = move || {
        // It fails only for a process group leader, which a new child is not.
        let _ = rustix::process::setsid();
        let _ = dup2_stderr(stdout());
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have exited before the `prctl` call.
        if parent_id() == parent { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    };
    // SAFETY: between fork and exec it makes system calls only: it neither allocates nor locks.
    unsafe { command.pre_exec(begin) };
}

/// Has the kernel end this process after this many whole seconds, even if it executes another program
/// first. Zero cancels that. Returns what was left of the previous alarm.
#[allow(clippy::must_use_candidate)] // it is called for its effect
pub fn set_alarm(after: Duration) -> Duration {
    let seconds = u32::try_from(after.as_secs()).unwrap_or(u32::MAX);
    // SAFETY: takes only a number.
    Duration::from_secs(unsafe { libc::alarm(seconds) }.into())
}

/// Keeps the programs that this process runs from typing on its terminal, and from gaining privileges.
///
/// # Errors
/// The error of setsid(2), which refuses the leader of a process group, or of prctl(2).
pub fn confine() -> io::Result<()> {
    rustix::process::setsid()?;
    Ok(set_no_new_privs(true)?)
}

/// Gives up root for good, in every thread. The process gets the user's other groups from `/etc/group`.
///
/// # Errors
/// The error of setgroups(2), setgid(2) or setuid(2).
pub fn become_user(user: u32, group: u32) -> io::Result<()> {
    let check = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let groups = crate::net::peer::listed_groups(user);
    // SAFETY: the pointer and the length are those of a live vector.
    check(unsafe { libc::setgroups(groups.len(), groups.as_ptr()) })?;
    // SAFETY: takes only a number.
    check(unsafe { libc::setgid(group) })?;
    // SAFETY: takes only a number.
    check(unsafe { libc::setuid(user) })
}

/// Returns the standard output. Whatever else the process prints from now on goes to its standard error.
///
/// # Errors
/// The error of dup(2).
pub fn take_stdout() -> io::Result<fs::File> {
    let taken = io::stdout().as_fd().try_clone_to_owned()?;
    dup2_stdout(io::stderr())?;
    Ok(taken.into())
}

/// Makes this process a subreaper, so that its orphaned descendants become its children.
///
/// # Errors
/// The error of prctl(2).
pub fn adopt_orphans() -> io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

/// The id of a child that has exited but has not been [reaped](reap). The id cannot be reused until
/// then.
#[must_use]
pub fn ended_child() -> Option<u32> {
    // SAFETY: `siginfo_t` is made of integers, for which all zeros is a value.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: `info` is ours and lives longer than the call.
    let found = unsafe { libc::waitid(libc::P_ALL, 0, &raw mut info, options) };
    // SAFETY: waitid filled it in, or left the zeros.
    let pid = if found == 0 { unsafe { info.si_pid() } } else { 0 };
    u32::try_from(pid).ok().filter(|pid| *pid != 0)
}

/// Reaps a child and returns its exit status. `None` if it is still running, or is not a child of
/// this process.
#[must_use]
pub fn reap(pid: u32) -> Option<ExitStatus> {
    let (_, status) = rustix::process::waitpid(Some(pid_of(pid)?), WaitOptions::NOHANG).ok()??;
    Some(ExitStatus::from_raw(status.as_raw()))
}

/// Sends SIGTERM to the process group of `leader`, or SIGKILL if `kills` is set.
pub fn end_group(leader: u32, kills: bool) {
    if let Some(leader) = signal_target(leader) {
        // A group that has exited needs no signal.
        let signal = if kills { Signal::KILL } else { Signal::TERM };
        let _ = rustix::process::kill_process_group(leader, signal);
    }
}

/// Kills one process.
pub fn kill(pid: u32) {
    signal(pid, Signal::KILL);
}

/// Sends a signal to a child. Returns the child's status instead if it has exited, because another
/// process may have its id by then.
///
/// # Errors
/// The error of waitpid(2), or `InvalidInput` if `number` is no standard signal.
#[doc(hidden)]
pub fn signal_child(child: &mut Child, number: libc::c_int) -> io::Result<Option<ExitStatus>> {
    let status = child.try_wait()?;
    if status.is_none() {
        signal(child.id(), Signal::from_named_raw(number).ok_or(io::ErrorKind::InvalidInput)?);
    }
    Ok(status)
}

fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = signal_target(pid) {
        // A process that has exited needs no signal.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

fn pid_of(number: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(number).ok()?)
}

/// Leaves out 1, which is init, and which as a group means every process.
fn signal_target(number: u32) -> Option<Pid> {
    pid_of(number).filter(|pid| !pid.is_init())
}

/// A process that runs.
#[derive(Clone, Copy, Debug)]
pub struct Relative {
    pub pid: u32,
    /// The id of its parent.
    pub parent: u32,
    /// The id of its process group.
    pub group: u32,
}

/// All processes of the host that have not ended.
///
/// # Errors
/// `/proc` cannot be read.
pub fn running() -> io::Result<Vec<Relative>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else { continue };
        // It may have ended since.
        let Ok(text) = fs::read_to_string(format!("/proc/{pid}/stat")) else { continue };
        // The command name before these fields may contain any character, including `)`.
        let Some((_, rest)) = text.rsplit_once(") ") else { continue };
        let mut words = rest.split(' ');
        let state = words.next().unwrap_or_default();
        let mut number = || words.next().and_then(|word| word.parse().ok());
        if let (Some(parent), Some(group)) = (number(), number())
            && !["Z", "X"].contains(&state)
        {
            found.push(Relative { pid, parent, group });
        }
    }
    Ok(found)
}

/// Lets this thread, and what it starts afterwards, run on these CPUs only.
///
/// # Errors
/// `InvalidInput` for a CPU number beyond what the host's interface can express; else what the host says (for example,
/// when none of them exists).
pub fn run_on(cpus: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for &cpu in cpus {
        if cpu >= CpuSet::MAX_CPU {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "no such CPU"));
        }
        set.set(cpu);
    }
    Ok(sched_setaffinity(None, &set)?)
}

/// The resident memory of a process in bytes, including mapped segments. `None` if it is not
/// running.
#[must_use]
pub fn resident_bytes(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(memory.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::cpu::allowed_cpus;

    #[test]
    fn a_thread_can_be_put_on_one_cpu_and_sees_it() {
        let worker = std::thread::spawn(|| {
            let before = allowed_cpus();
            let one = *before.last().expect("a running thread has a CPU");
            run_on(&[one]).expect("a CPU that is allowed can be chosen");
            (one, allowed_cpus())
        });
        let (one, after) = worker.join().expect("no panic");
        assert_eq!(after, [one]);
    }

    #[test]
    fn a_cpu_that_cannot_be_is_refused() {
        let refused = run_on(&[usize::MAX]).expect_err("no machine has that CPU");
        assert_eq!(refused.kind(), io::ErrorKind::InvalidInput);
        assert!(run_on(&[]).is_err(), "nowhere to run is refused by the host");
    }

    #[test]
    fn a_group_ends_with_all_that_it_started() {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "sleep 600 & sleep 600 & wait"]).stdout(std::process::Stdio::null());
        contain(&mut command);
        let mut child = command.spawn().expect("there is a shell");
        let pid = child.id();
        let of_it = || running().expect("/proc").iter().filter(|of| of.group == pid).count();
        while of_it() < 3 {
            std::thread::yield_now();
        }
        end_group(pid, true);
        assert!(!child.wait().expect("it was started").success());
        while of_it() > 0 {
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_wrong_parent_is_noticed() {
        let parent = parent_id();
        let worker = std::thread::spawn(move || die_with_parent(parent.wrapping_add(1)));
        let error = worker.join().expect("no panic").expect_err("that is not the parent");
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
