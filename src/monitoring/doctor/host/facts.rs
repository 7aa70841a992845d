//! Reads the kernel files that the host checks need, so that the checks themselves are pure.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::cpus::{CpuWatch, Disturbance};
use quorate_base::limits::SOCKET_BUFFER_BYTES_DEFAULT;
use quorate_io::memory::hot_tier::{MEMORY_DIRECTORY, free_bytes};

/// How long CPU usage is sampled.
const WATCHED: Duration = Duration::from_secs(1);

/// The files that are read. A `*` matches any part of one path component.
const PATTERNS: &[&str] = &[
    "/proc/cpuinfo",
    "/proc/irq/*/smp_affinity_list",
    "/proc/mounts",
    "/proc/self/limits",
    "/proc/swaps",
    "/proc/sys/net/core/rmem_max",
    "/proc/sys/net/core/wmem_max",
    "/sys/devices/system/clocksource/clocksource0/current_clocksource",
    "/sys/devices/system/cpu/cpu*/cpufreq/scaling_governor",
    "/sys/devices/system/cpu/cpu*/cpuidle/state*/disable",
    "/sys/devices/system/cpu/cpu*/cpuidle/state*/latency",
    "/sys/devices/system/cpu/cpuidle/current_driver",
    "/sys/devices/system/cpu/isolated",
    "/sys/devices/system/cpu/smt/active",
    "/sys/devices/system/cpu/vulnerabilities/*",
    "/sys/kernel/mm/transparent_hugepage/enabled",
];

/// The properties of a host that the checks examine.
#[derive(Debug, Default)]
pub struct HostInfo {
    texts: BTreeMap<String, String>,
    /// The CPU usage of other processes and of the hypervisor during the sample.
    pub(crate) disturbance: Option<Disturbance>,
    /// The free space in the memory file system.
    pub(crate) memory_free_bytes: Option<u64>,
    /// The configured `transport.socket_buffer_bytes`; `None`: the default.
    pub socket_buffer_bytes: Option<usize>,
}

impl HostInfo {
    /// Reads the facts, and watches the CPUs for a second.
    #[must_use]
    pub fn watch() -> Self {
        let (cpus, facts) = (CpuWatch::start(), Self::read());
        std::thread::sleep(WATCHED);
        Self { disturbance: cpus.disturbance(), ..facts }
    }

    /// Reads the facts that take no time to measure.
    pub(crate) fn read() -> Self {
        let paths = PATTERNS.iter().flat_map(|pattern| expand(pattern));
        let texts = paths.filter_map(|path| {
            // A file that is missing or unreadable counts as unknown.
            Some((path.to_str()?.to_owned(), fs::read_to_string(&path).ok()?))
        });
        Self {
            texts: texts.collect(),
            memory_free_bytes: free_bytes(Path::new(MEMORY_DIRECTORY)).ok(),
            ..Self::default()
        }
    }

    /// The socket buffer size that the host must allow.
    pub(super) fn wanted_buffer_bytes(&self) -> usize {
        self.socket_buffer_bytes.unwrap_or(SOCKET_BUFFER_BYTES_DEFAULT)
    }

    /// The text of a file, without the space around it.
    pub fn text(&self, path: &str) -> Option<&str> {
        self.texts.get(path).map(|text| text.trim())
    }

    /// The path and text of each file whose path has this prefix and suffix.
    pub fn all<'a>(
        &'a self,
        begin: &'a str,
        end: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let from = self.texts.range(begin.to_owned()..);
        let within = from.take_while(move |(path, _)| path.starts_with(begin));
        let within = within.filter(move |(path, _)| path.ends_with(end));
        within.map(|(path, text)| (path.as_str(), text.trim()))
    }
}

/// The existing paths that match a pattern.
fn expand(pattern: &str) -> Vec<PathBuf> {
    let mut found = vec![PathBuf::from("/")];
    for name in pattern.split('/').skip(1) {
        found = match name.split_once('*') {
            None => found.into_iter().map(|path| path.join(name)).collect(),
            Some((begin, end)) => {
                found.iter().flat_map(|folder| inside(folder, begin, end)).collect()
            }
        };
    }
    found
}

fn inside(folder: &Path, begin: &str, end: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let fits = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.and_then(|name| name.strip_prefix(begin)).is_some_and(|rest| rest.ends_with(end))
    };
    paths.filter(fits).collect()
}

#[cfg(test)]
impl<const N: usize> From<[(&str, &str); N]> for HostInfo {
    fn from(texts: [(&str, &str); N]) -> Self {
        let texts = texts.map(|(path, text)| (path.to_owned(), text.to_owned()));
        Self { texts: texts.into(), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_stand_for_what_is_there() {
        let own = format!("/proc/{}", std::process::id());
        assert_eq!(expand(&format!("{own}/lim*s")), [PathBuf::from(format!("{own}/limits"))]);
        assert!(expand(&format!("{own}/task/*/stat")).len() > 1, "a test has threads");
        assert!(expand("/proc/nothing*/stat").is_empty());
        assert!(expand("/proc/self/limits/*").is_empty(), "a file is no folder");
    }

    #[test]
    fn files_are_found_by_both_ends_of_their_paths() {
        let facts =
            HostInfo::from([("/a/1/x", "one\n"), ("/a/2/x", "two\n"), ("/a/2/y", ""), ("/b", "")]);
        assert_eq!(
            facts.all("/a/", "/x").collect::<Vec<_>>(),
            [("/a/1/x", "one"), ("/a/2/x", "two")]
        );
        assert_eq!(facts.text("/a/1/x"), Some("one"));
        assert_eq!(facts.text("/c"), None);
    }
}
