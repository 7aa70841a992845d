//! Applies `threads.placement` and `threads.background.cpus`.
//!
//! A new thread inherits the CPUs of the thread that starts it. So the starting thread moves to the background CPUs while it
//! builds the node, and every thread stays there unless it is placed elsewhere.

use quorate_io::process::background::Unthrottled;
use quorate_io::process::cpu::{self, Refused};
use quorate_sdk::config::ThreadSettings;

/// Keeps the calling thread on the background CPUs until it is dropped.
pub struct Placement {
    /// The CPUs of the calling thread before it moved; empty if it did not move.
    before: Vec<usize>,
    background: Vec<usize>,
    unthrottled: Option<Unthrottled>,
    /// Why the background CPUs were not granted, or not all of them.
    pub(crate) refused: Option<Refused>,
}

/// The core thread's part of the placement. It must live as long as the node.
pub(crate) struct CorePlacement {
    cpus: Vec<usize>,
    _unthrottled: Option<Unthrottled>,
}

impl Placement {
    pub fn enter(settings: &ThreadSettings) -> Self {
        let allowed = cpu::allowed_cpus();
        let background = match settings.core_cpu {
            Some(core) if settings.dedicated && settings.background_cpus.is_empty() => {
                without(&allowed, &[core])
            }
            _ => settings.background_cpus.clone(),
        };
        let (before, refused) = if background.is_empty() {
            (Vec::new(), None)
        } else {
            (allowed, cpu::confine_thread(&background).err())
        };
        Self { before, background, unthrottled: settings.dedicated.then(Unthrottled::new), refused }
    }

    pub(crate) fn core(&self) -> CorePlacement {
        let cpus = without(&self.before, &self.background);
        let unthrottled = self.unthrottled.as_ref().map(|_| Unthrottled::new());
        CorePlacement { cpus, _unthrottled: unthrottled }
    }
}

impl Drop for Placement {
    fn drop(&mut self) {
        move_to(&self.before);
    }
}

impl CorePlacement {
    /// Moves the calling thread off the background CPUs, if the process has others.
    pub(crate) fn leave_background(&self) {
        move_to(&self.cpus);
    }
}

fn move_to(cpus: &[usize]) {
    if !cpus.is_empty() {
        // The process had these CPUs a moment ago. If it has lost them, the kernel has chosen others.
        let _ = cpu::confine_thread(cpus);
    }
}

fn without(cpus: &[usize], taken: &[usize]) -> Vec<usize> {
    cpus.iter().copied().filter(|cpu| !taken.contains(cpu)).collect()
}
