//! Finds a CPU quota on the node's control group. A process that has used up its quota is paused for
//! the rest of the period, which delays commits and can cause an election.

use std::fs;
use std::path::{Path, PathBuf};

use super::report::Check;
use quorate_io::disk::files::LOCK_NAME;
use quorate_sdk::config::Settings;

const NAME: &str = "CPU quota";
const FIX: &str = "remove the limit (systemd: CPUQuota=, Docker: --cpus, Kubernetes: limits.cpu), and assign whole CPUs instead";

/// CPU time that a control group may use in each period.
#[derive(PartialEq, Eq, Debug)]
struct Quota {
    limit_us: u64,
    period_us: u64,
    group: PathBuf,
}

/// Checks the running node, whose control group is rarely the operator's, or else this process.
pub(super) fn check(settings: &Settings, node_runs: bool) -> Check {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let process = read(&settings.node.data_dir.join(LOCK_NAME)).filter(|_| node_runs);
    let process = process.and_then(|text| text.trim().parse::<u32>().ok());
    let of_node = process.and_then(|id| read(Path::new(&format!("/proc/{id}/cgroup"))));
    let whose = if of_node.is_some() { "the node" } else { "this shell" };
    let Some(groups) = of_node.or_else(|| read(Path::new("/proc/self/cgroup"))) else {
        return Check::unknown(NAME, "not reported by the kernel");
    };
    let Some(Quota { limit_us, period_us, group }) = tightest(&groups, read) else {
        return Check::good(NAME, format!("none for {whose}"));
    };
    let detail = format!(
        "{whose} is paused once it has used {limit_us} us of CPU time in {period_us} us ({}), which \
         delays commits and can cause an election",
        group.display()
    );
    Check::note(NAME, detail, FIX)
}

/// The lowest quota of the control groups in `groups`, the text of `/proc/PID/cgroup`, and of their ancestors.
fn tightest(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<Quota> {
    let mut quotas = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let is_version_2 = controllers.is_empty();
        if !is_version_2 && !controllers.split(',').any(|name| name == "cpu") {
            continue;
        }
        let root = Path::new("/sys/fs/cgroup").join(controllers);
        // A container sees its own group at the root, whatever its path is.
        for ancestor in Path::new(path.trim_start_matches('/')).ancestors() {
            let group = root.join(ancestor);
            let text = if is_version_2 {
                read(&group.join("cpu.max"))
            } else {
                let files = ["cpu.cfs_quota_us", "cpu.cfs_period_us"];
                Some(files.map(|name| read(&group.join(name)).unwrap_or_default()).join(" "))
            };
            // Without a quota, the first word is `max` or -1.
            let mut numbers =
                text.iter().flat_map(|text| text.split_whitespace()).map(str::parse::<u64>);
            if let (Some(Ok(limit_us)), Some(Ok(period_us @ 1..))) =
                (numbers.next(), numbers.next())
            {
                quotas.push(Quota { limit_us, period_us, group });
            }
        }
    }
    quotas.into_iter().min_by_key(|of| of.limit_us.saturating_mul(1000) / of.period_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota_us(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let read = |path: &Path| {
            let file =
                files.iter().find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
            file.map(|(_, text)| (*text).to_owned())
        };
        tightest(groups, read).map(|quota| quota.limit_us)
    }

    #[test]
    fn lowest_quota_of_the_group_and_its_ancestors_is_found() {
        let (unit, slice) = ("a.slice/q.service/cpu.max", "a.slice/cpu.max");
        let groups = "0::/a.slice/q.service\n";
        assert_eq!(quota_us(groups, &[(unit, "max 100000\n")]), None);
        assert_eq!(
            quota_us(groups, &[(unit, "20000 10000"), (slice, "50000 100000")]),
            Some(50_000)
        );
        assert_eq!(quota_us(groups, &[(unit, "5 0"), (slice, "x")]), None);
    }

    #[test]
    fn quota_of_a_version_1_container_is_found_at_the_root() {
        let groups = "3:cpuset:/x\n2:cpu,cpuacct:/docker/abc\n0::/\n";
        for (text, expected) in [("150000\n", Some(150_000)), ("-1\n", None)] {
            let period = ("cpu,cpuacct/cpu.cfs_period_us", "100000\n");
            assert_eq!(
                quota_us(groups, &[("cpu,cpuacct/cpu.cfs_quota_us", text), period]),
                expected
            );
        }
    }
}
