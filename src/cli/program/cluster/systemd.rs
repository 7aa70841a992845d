//! Tells systemd when a node is ready, and feeds its watchdog while the core and control threads run.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use quorate_admin::telemetry::liveness::{STALL_NS, core_problem};
use quorate_admin::terminal::complain;
use quorate_base::link::{CoreRole, Shared, SharedWords};
use quorate_io::clock::SystemClock;
use quorate_runtime::Node;
use sd_notify::NotifyState;

const TICK: Duration = Duration::from_millis(250);
const RECOVERING: &str = "recovering";

enum Phase {
    Starting,
    Running(Shared),
    /// The node restarts within its process. Replaying the log may take longer than the watchdog allows.
    Restarting,
}

/// Its thread ends after it is dropped.
pub(super) struct Notifier(Arc<Mutex<Phase>>);

impl Notifier {
    /// `socket` is the value of `NOTIFY_SOCKET`. Without one, no thread is started.
    pub(super) fn start(socket: Option<OsString>, stop: Arc<AtomicBool>) -> io::Result<Self> {
        let phase = Arc::new(Mutex::new(Phase::Starting));
        if let Some(socket) = socket.filter(|name| !name.is_empty()) {
            let phase = Arc::downgrade(&phase);
            thread::Builder::new()
                .name("quorate-notify".into())
                .spawn(move || run(&socket, &phase, &stop))?;
        }
        Ok(Self(phase))
    }

    /// `None` between the end of a node and its restart.
    pub(super) fn watch(&self, node: Option<&Node>) {
        let phase = node.map_or(Phase::Restarting, |node| Phase::Running(node.shared()));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }
}

/// `sd_notify::notify` takes `@name` for a path, but it stands for an abstract socket.
fn notify(socket: &OsStr, messages: &[NotifyState<'_>]) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(socket),
    }?;
    let text: String = messages.iter().map(|message| message.to_string() + "\n").collect();
    UnixDatagram::unbound()?.send_to_addr(text.as_bytes(), &address).map(drop)
}

fn run(socket: &OsStr, phase: &Weak<Mutex<Phase>>, stop: &AtomicBool) {
    let watchdog = sd_notify::watchdog_enabled();
    let tick = watchdog.map_or(TICK, |timeout| (timeout / 4).clamp(Duration::from_millis(1), TICK));
    let (mut sent_ready, mut sent_status, mut has_failed) = (false, "", false);
    while let Some(phase) = phase.upgrade() {
        let (is_alive, status) = match &*phase.lock().unwrap_or_else(PoisonError::into_inner) {
            Phase::Starting => (false, RECOVERING),
            Phase::Running(shared) => judge(shared.words()),
            Phase::Restarting => (sent_ready, "restarting"),
        };
        // After `quorate restart`, the watchdog of the previous program is still running.
        let feeds = is_alive || status == RECOVERING;
        let is_stopping = stop.load(Ordering::Acquire);
        let status = if is_stopping { "stopping" } else { status };
        let mut messages = Vec::new();
        messages.extend((is_alive && !sent_ready && !is_stopping).then_some(NotifyState::Ready));
        messages.extend((feeds && watchdog.is_some()).then_some(NotifyState::Watchdog));
        if status != sent_status {
            messages.extend(is_stopping.then_some(NotifyState::Stopping));
            messages.push(NotifyState::Status(status));
        }
        let sent = if messages.is_empty() { Ok(()) } else { notify(socket, &messages) };
        match sent {
            Ok(()) => (sent_ready, sent_status) = (sent_ready || is_alive, status),
            Err(error) if !has_failed => {
                has_failed = true;
                complain(&format!("cannot notify systemd at NOTIFY_SOCKET: {error}"));
            }
            Err(_) => {}
        }
        thread::sleep(tick);
    }
}

/// Whether the core and control threads run, and the text for `systemctl status`.
fn judge(words: &SharedWords) -> (bool, &'static str) {
    let (now, control_at) = (SystemClock.now(), words.clock.load(Ordering::Relaxed));
    if control_at == 0 || words.core_clock.load(Ordering::Relaxed) == 0 {
        return (false, RECOVERING);
    }
    if core_problem(words, now).is_some() || now.0.saturating_sub(control_at) >= STALL_NS {
        return (false, "stalled");
    }
    let status = match words.role() {
        CoreRole::Follower => "follower",
        CoreRole::Leader => "leader",
        CoreRole::Idle => "waiting for a leader",
    };
    (true, status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_core_or_control_thread_starves_the_watchdog() {
        let now = SystemClock.now().0;
        let old = now - STALL_NS;
        for (core, control, is_alive) in
            [(now, now, true), (0, 0, false), (old, now, false), (now, old, false)]
        {
            let words = SharedWords::default();
            words.core_clock.store(core, Ordering::Relaxed);
            words.clock.store(control, Ordering::Relaxed);
            assert_eq!(judge(&words).0, is_alive, "{core} {control}");
        }
    }
}
