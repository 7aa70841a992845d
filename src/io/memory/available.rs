//! How much more memory this process can get.

use std::fs;
use std::path::Path;

/// The bytes that the host and this process's cgroups can still give, if they are known.
#[must_use]
pub fn available_bytes() -> Option<u64> {
    available_memory(&|path| fs::read_to_string(path).ok())
}

/// `read` returns a file's text.
fn available_memory(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let field = |path: &Path, name: &str| -> Option<u64> {
        let text = read(path)?;
        text.lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let of_host = field(Path::new("/proc/meminfo"), "MemAvailable:").map(|kib| kib * 1024);
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let of_groups = Path::new(own).ancestors().filter_map(|group| {
        let folder = Path::new("/sys/fs/cgroup").join(group);
        // Not `memory.current`, which includes page cache that the kernel can drop.
        let used = |name| field(&folder.join("memory.stat"), name).unwrap_or(0);
        Some(field(&folder.join("memory.max"), "")?.saturating_sub(used("anon ") + used("shmem ")))
    });
    // In version 1 of cgroups, a container sees its own group as the root.
    let legacy = groups.lines().find_map(|line| Some(line.split_once(":memory:/")?.1));
    let of_legacy =
        legacy.into_iter().flat_map(|own| Path::new(own).ancestors()).filter_map(|group| {
            let folder = Path::new("/sys/fs/cgroup/memory").join(group);
            let used = |name| field(&folder.join("memory.stat"), name).unwrap_or(0);
            let limit = field(&folder.join("memory.limit_in_bytes"), "")?;
            Some(limit.saturating_sub(used("total_rss ") + used("total_shmem ")))
        });
    of_groups.chain(of_legacy).chain(of_host).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_of_a_version_1_cgroup_counts() {
        let available = available_memory(&|path| {
            let text = match path.to_str()? {
                "/proc/self/cgroup" => "4:memory:/docker/a\n",
                "/sys/fs/cgroup/memory/memory.limit_in_bytes" => "1000\n",
                "/sys/fs/cgroup/memory/memory.stat" => "total_rss 100\ntotal_shmem 20\n",
                _ => return None,
            };
            Some(text.to_owned())
        });
        assert_eq!(available, Some(880));
    }

    #[test]
    fn available_memory_is_the_least_of_the_host_and_the_cgroups() {
        let with_limit = |limit: &str| {
            available_memory(&|path| {
                let text = match path.to_str()? {
                    "/proc/meminfo" => "MemTotal:  9 kB\nMemAvailable:   4 kB\n",
                    "/proc/self/cgroup" => "0::/a/b\n",
                    "/sys/fs/cgroup/a/b/memory.max" => "max\n",
                    "/sys/fs/cgroup/a/memory.max" => limit,
                    "/sys/fs/cgroup/a/memory.stat" => "anon 100\nfile 900\nshmem 20\n",
                    _ => return None,
                };
                Some(text.to_owned())
            })
        };
        assert_eq!(with_limit("max\n"), Some(4096));
        assert_eq!(with_limit("1000\n"), Some(880));
    }
}
