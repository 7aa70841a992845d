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
use std::mem::size_of;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

/// Makes the kernel kill this process (SIGKILL) when the thread that started it ends. `parent` is
/// the id of the expected parent process, which detects a parent that has already exited.
///
/// # Errors
/// The error of prctl(2), or `NotFound` if the parent is no longer `parent`.
pub fn die_with_parent(parent: u32) -> io::Result<()> {
    let signal = libc::c_ulong::from(libc::SIGKILL.unsigned_abs());
    // SAFETY: PR_SET_PDEATHSIG takes one integer and touches no memory of ours.
    if unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, signal) } != 0 {
        return Err(io::Error::last_os_error());
    }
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
        let killed = libc::c_ulong::from(libc::SIGKILL.unsigned_abs());
        // SAFETY: takes no arguments. It fails only for a process group leader, which a new child
        // is not.
        unsafe { libc::setsid() };
        // SAFETY: takes only descriptor numbers, and changes nothing if it fails.
        unsafe { libc::dup2(1, 2) };
        // SAFETY: PR_SET_PDEATHSIG takes one integer and touches no memory of ours.
        if unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, killed) } != 0 {
            return Err(io::Error::last_os_error());
        }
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
    const ON: libc::c_ulong = 1;
    const UNUSED: libc::c_ulong = 0;
    let check =
        |result: libc::c_int| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
    // SAFETY: takes no argument.
    check(unsafe { libc::setsid() })?;
    // SAFETY: takes only numbers.
    check(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, ON, UNUSED, UNUSED, UNUSED) })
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
    // SAFETY: takes only descriptor numbers, and both stay open.
    if unsafe { libc::dup2(2, 1) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(taken.into())
}

/// Makes this process a subreaper, so that its orphaned descendants become its children.
///
/// # Errors
/// The error of prctl(2).
pub fn adopt_orphans() -> io::Result<()> {
    // SAFETY: PR_SET_CHILD_SUBREAPER takes one integer and touches no memory of ours.
    let done = unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1 as libc::c_ulong) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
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
    let mut status = 0;
    // SAFETY: `status` is ours and lives longer than the call.
    let found = unsafe { libc::waitpid(pid.cast_signed(), &raw mut status, libc::WNOHANG) };
    (found > 0).then(|| ExitStatus::from_raw(status))
}

/// Sends SIGTERM to the process group of `leader`, or SIGKILL if `kills` is set.
pub fn end_group(leader: u32, kills: bool) {
    signal(-leader.cast_signed(), if kills { libc::SIGKILL } else { libc::SIGTERM });
}

/// Kills one process.
pub fn kill(pid: u32) {
    signal(pid.cast_signed(), libc::SIGKILL);
}

/// Sends a signal to a child. Returns the child's status instead if it has exited, because another
/// process may have its id by then.
///
/// # Errors
/// The error of waitpid(2).
#[doc(hidden)]
pub fn signal_child(child: &mut Child, number: libc::c_int) -> io::Result<Option<ExitStatus>> {
    let status = child.try_wait()?;
    if status.is_none() {
        signal(child.id().cast_signed(), number);
    }
    Ok(status)
}

fn signal(whom: i32, signal: libc::c_int) {
    // Never signal 0 (this process group), 1 (init) or -1 (every process).
    if whom.unsigned_abs() > 1 {
        // SAFETY: takes only numbers. A failure is ignored, because a process that has exited needs
        // no signal.
        unsafe { libc::kill(whom, signal) };
    }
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
    // SAFETY: `cpu_set_t` is an array of integers, for which all zeros is a value.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for &cpu in cpus {
        if cpu >= libc::CPU_SETSIZE.unsigned_abs() as usize {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "no such CPU"));
        }
        // SAFETY: the index is below CPU_SETSIZE, as just checked.
        unsafe { libc::CPU_SET(cpu, &mut set) };
    }
    // SAFETY: `set` is ours and as long as we say; 0 is this thread.
    if unsafe { libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const set) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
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
