//! Checks for host settings that add latency: pure functions from [`HostInfo`] to findings.

use std::ops::RangeInclusive;

use super::cpus::is_virtual;
use super::facts::HostInfo;
use crate::doctor::Verdict;
use quorate_base::limits::SEGMENT_BYTES_DEFAULT;

/// The longest acceptable exit latency of a CPU idle state, in microseconds. A commit takes about
/// as long.
const WAKE_UP_US_MAX: u64 = 10;
/// More steal time than this is a finding, in percent of all CPU time.
const STOLEN_PERCENT_MAX: f64 = 1.0;
/// More use by other processes than this is a finding, in percent of all CPU time.
const OTHERS_PERCENT_MAX: f64 = 5.0;
/// The lowest acceptable limit of open files. A node needs a few dozen, and tools need some too.
const OPEN_FILES_MIN: u64 = 1024;
/// Room for the hot segments of three nodes, four segments each.
const MEMORY_FREE_BYTES_MIN: u64 = 3 * 4 * SEGMENT_BYTES_DEFAULT;
/// The clock sources that can be read without a system call.
const QUICK_CLOCKS: [&str; 4] =
    ["tsc", "arch_sys_counter", "kvm-clock", "hyperv_clocksource_tsc_page"];

/// Stands for the wanted socket buffer size in the texts of a check.
const BUFFER_BYTES: &str = "{buffer}";

/// One property of the host.
struct Check {
    name: &'static str,
    judge: fn(&HostInfo) -> Option<Judged>,
    wanted: &'static str,
    effect: &'static str,
    fix: &'static str,
}

/// The value that a check found, and its verdict.
type Judged = (String, Verdict);

/// The result of checking one property of the host.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HostCheck {
    /// The property, such as "swap".
    pub name: &'static str,
    /// What the host has.
    pub value: String,
    /// Whether that value harms latency.
    pub verdict: Verdict,
    /// The recommended value.
    pub wanted: String,
    /// What another value does to latency.
    pub effect: &'static str,
    /// A command to paste, or what else helps.
    pub fix: String,
}

/// Checks every property of a host, the most important first.
#[must_use]
pub fn check_host(facts: &HostInfo) -> Vec<HostCheck> {
    let buffer_bytes = facts.wanted_buffer_bytes().to_string();
    let run = |check: &Check| {
        let judged = (check.judge)(facts);
        let (value, verdict) = judged.unwrap_or_else(|| ("unknown".to_owned(), Verdict::Unknown));
        let [wanted, fix] =
            [check.wanted, check.fix].map(|text| text.replace(BUFFER_BYTES, &buffer_bytes));
        HostCheck { name: check.name, value, verdict, wanted, effect: check.effect, fix }
    };
    CHECKS.iter().map(run).collect()
}

/// All checks, the most important first.
const CHECKS: [Check; 17] = [
    Check {
        name: "stolen time",
        judge: stolen,
        wanted: "less than 1 % of the CPU time",
        effect: "the hypervisor pauses CPUs for milliseconds at a time",
        fix: "use dedicated CPUs or bare metal",
    },
    Check {
        name: "other processes",
        judge: others,
        wanted: "less than 5 % of the CPU time",
        effect: "threads wait milliseconds for a time slice",
        fix: "ps -eo pcpu,pid,args --sort=-pcpu | head   # then stop unneeded processes",
    },
    Check {
        name: "isolated CPUs",
        judge: isolated,
        wanted: "one for threads.core.cpu",
        effect: "other tasks run on the core thread's CPU",
        fix: r#"c=$(($(nproc --all)-1)); sudo sed -i "s/^GRUB_CMDLINE_LINUX=\"/&isolcpus=$c nohz_full=$c rcu_nocbs=$c /" /etc/default/grub && sudo update-grub   # then restart the machine"#,
    },
    Check {
        name: "interrupts",
        judge: interrupts,
        wanted: "none on isolated CPUs",
        effect: "each interrupt pauses the core thread for microseconds",
        fix: "for i in /proc/irq/*/smp_affinity_list; do echo 0 | sudo tee $i; done > /dev/null 2>&1",
    },
    Check {
        name: "frequency governor",
        judge: governor,
        wanted: "performance",
        effect: "after a pause the CPU is slow for milliseconds",
        fix: "echo performance | sudo tee /sys/devices/system/cpu/cpu*/cpufreq/scaling_governor",
    },
    Check {
        name: "sleep states",
        judge: sleep_states,
        wanted: "exit latency of at most 10 us",
        effect: "the first datagram after a pause waits for the CPU to wake up",
        fix: "for s in /sys/devices/system/cpu/cpu*/cpuidle/state*; do [ $(cat $s/latency) -le 10 ] || echo 1 | sudo tee $s/disable; done",
    },
    Check {
        name: "threads per core",
        judge: smt,
        wanted: "one (SMT off)",
        effect: "a busy sibling thread can halve the speed of the core thread",
        fix: "echo off | sudo tee /sys/devices/system/cpu/smt/control",
    },
    Check {
        name: "clock source",
        judge: clock_source,
        wanted: "a source that needs no system call, such as tsc",
        effect: "each clock read costs up to a microsecond instead of 20 ns",
        fix: "echo tsc | sudo tee /sys/devices/system/clocksource/clocksource0/current_clocksource",
    },
    Check {
        name: "huge pages",
        judge: huge_pages,
        wanted: "madvise, or never",
        effect: "the kernel stalls the process to compact memory",
        fix: "echo madvise | sudo tee /sys/kernel/mm/transparent_hugepage/enabled",
    },
    Check {
        name: "swap",
        judge: swap,
        wanted: "none",
        effect: "touching swapped-out memory takes milliseconds",
        fix: "sudo swapoff -a",
    },
    Check {
        name: "receive buffers",
        judge: |facts| socket_buffers(facts, "/proc/sys/net/core/rmem_max"),
        wanted: "{buffer} bytes (transport.socket_buffer_bytes)",
        effect: "bursts are dropped and must be retransmitted",
        fix: "sudo sysctl -w net.core.rmem_max={buffer}",
    },
    Check {
        name: "send buffers",
        judge: |facts| socket_buffers(facts, "/proc/sys/net/core/wmem_max"),
        wanted: "{buffer} bytes (transport.socket_buffer_bytes)",
        effect: "sending a burst takes several attempts",
        fix: "sudo sysctl -w net.core.wmem_max={buffer}",
    },
    Check {
        name: "memory file system",
        judge: memory_file_system,
        wanted: "192 MiB free in /dev/shm, for the hot segments of three nodes",
        effect: "hot segments are stored on disk, where writeback stalls the core thread",
        fix: "sudo mount -o remount,size=1G /dev/shm || sudo mount -t tmpfs -o size=1G tmpfs /dev/shm",
    },
    Check {
        name: "open files",
        judge: open_files,
        wanted: "1024 or more",
        effect: "a node stops when it runs out of file descriptors",
        fix: "ulimit -n 65536   # for a service: LimitNOFILE=65536",
    },
    Check {
        name: "locked memory",
        judge: locked_memory,
        wanted: "unlimited, for threads.lock_memory",
        effect: "memory pressure causes page faults during commands",
        fix: "ulimit -l unlimited   # for a service: LimitMEMLOCK=infinity",
    },
    Check {
        name: "mitigations",
        judge: mitigations,
        wanted: "none, on hosts that run only trusted code",
        effect: "each system call costs up to twice as much",
        fix: r#"sudo sed -i 's/^GRUB_CMDLINE_LINUX="/&mitigations=off /' /etc/default/grub && sudo update-grub   # then restart the machine"#,
    },
    Check {
        name: "virtual machine",
        judge: virtual_machine,
        wanted: "no",
        effect: "interrupts and wake-ups pass through the hypervisor",
        fix: "use bare metal, or pin each virtual CPU to a physical one",
    },
];

const fn good_if(holds: bool) -> Verdict {
    if holds { Verdict::Good } else { Verdict::Finding }
}

fn stolen(facts: &HostInfo) -> Option<Judged> {
    let percent = facts.disturbance?.stolen;
    Some((format!("{percent} %"), good_if(percent < STOLEN_PERCENT_MAX)))
}

fn others(facts: &HostInfo) -> Option<Judged> {
    let percent = facts.disturbance?.others;
    Some((format!("{percent} %"), good_if(percent < OTHERS_PERCENT_MAX)))
}

fn isolated(facts: &HostInfo) -> Option<Judged> {
    match facts.text("/sys/devices/system/cpu/isolated")? {
        "" => Some(("none".to_owned(), Verdict::Finding)),
        list => Some((list.to_owned(), Verdict::Good)),
    }
}

fn interrupts(facts: &HostInfo) -> Option<Judged> {
    let isolated = cpu_list(facts.text("/sys/devices/system/cpu/isolated")?)?;
    let lists = facts.all("/proc/irq/", "/smp_affinity_list");
    let lists: Vec<_> = lists.map(|(_, list)| cpu_list(list)).collect::<Option<_>>()?;
    if lists.is_empty() {
        return None;
    }
    if isolated.is_empty() {
        return Some((format!("{} allowed on any CPU", lists.len()), Verdict::Note));
    }
    let overlap =
        |one: &Cpus, other: &Cpus| one.start() <= other.end() && other.start() <= one.end();
    let meets =
        |list: &&Vec<Cpus>| list.iter().any(|one| isolated.iter().any(|other| overlap(one, other)));
    let count = lists.iter().filter(meets).count();
    Some((format!("{count} allowed on isolated CPUs"), good_if(count == 0)))
}

type Cpus = RangeInclusive<u32>;

/// Parses a CPU list such as `0-3,8`.
fn cpu_list(text: &str) -> Option<Vec<Cpus>> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    parts.map(range).collect()
}

fn governor(facts: &HostInfo) -> Option<Judged> {
    let all = facts.all("/sys/devices/system/cpu/cpu", "/cpufreq/scaling_governor");
    let mut names: Vec<_> = all.map(|(_, name)| name).collect();
    names.sort_unstable();
    names.dedup();
    let good = names == ["performance"];
    (!names.is_empty()).then(|| (names.join(", "), good_if(good)))
}

fn sleep_states(facts: &HostInfo) -> Option<Judged> {
    if facts.text("/sys/devices/system/cpu/cpuidle/current_driver") == Some("none") {
        return Some(("none".to_owned(), Verdict::Good));
    }
    let states = facts.all("/sys/devices/system/cpu/cpu", "/latency");
    let enabled = states.filter(|(path, _)| {
        let disable = path.replace("/latency", "/disable");
        facts.text(&disable) != Some("1")
    });
    let longest_us = enabled.filter_map(|(_, us)| us.parse::<u64>().ok()).max()?;
    Some((format!("up to {longest_us} us exit latency"), good_if(longest_us <= WAKE_UP_US_MAX)))
}

fn smt(facts: &HostInfo) -> Option<Judged> {
    match facts.text("/sys/devices/system/cpu/smt/active")? {
        "0" => Some(("one".to_owned(), Verdict::Good)),
        "1" => Some(("several".to_owned(), Verdict::Finding)),
        _ => None,
    }
}

fn clock_source(facts: &HostInfo) -> Option<Judged> {
    let path = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
    let name = facts.text(path)?;
    Some((name.to_owned(), good_if(QUICK_CLOCKS.contains(&name))))
}

fn huge_pages(facts: &HostInfo) -> Option<Judged> {
    // The file lists all choices, with the current one in brackets.
    let choices = facts.text("/sys/kernel/mm/transparent_hugepage/enabled")?;
    let (_, chosen) = choices.split_once('[')?;
    let (chosen, _) = chosen.split_once(']')?;
    Some((chosen.to_owned(), good_if(chosen != "always")))
}

fn swap(facts: &HostInfo) -> Option<Judged> {
    let areas = facts.text("/proc/swaps")?.lines().skip(1);
    let names: Vec<_> = areas.filter_map(|line| line.split_whitespace().next()).collect();
    if names.is_empty() {
        return Some(("none".to_owned(), Verdict::Good));
    }
    Some((names.join(", "), Verdict::Finding))
}

fn socket_buffers(facts: &HostInfo, path: &str) -> Option<Judged> {
    let bytes: usize = facts.text(path)?.parse().ok()?;
    Some((format!("{bytes} bytes"), good_if(bytes >= facts.wanted_buffer_bytes())))
}

fn memory_file_system(facts: &HostInfo) -> Option<Judged> {
    let mut mounts = facts.text("/proc/mounts")?.lines();
    if !mounts.any(|line| line.split(' ').skip(1).take(2).eq(["/dev/shm", "tmpfs"])) {
        return Some(("missing".to_owned(), Verdict::Finding));
    }
    let bytes = facts.memory_free_bytes?;
    Some((format!("{} MiB free", bytes >> 20), good_if(bytes >= MEMORY_FREE_BYTES_MIN)))
}

/// The soft limit of this name.
fn limit<'a>(facts: &'a HostInfo, name: &str) -> Option<&'a str> {
    let mut lines = facts.text("/proc/self/limits")?.lines();
    lines.find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
}

fn open_files(facts: &HostInfo) -> Option<Judged> {
    let limit = limit(facts, "Max open files")?;
    let enough = limit == "unlimited" || limit.parse::<u64>().ok()? >= OPEN_FILES_MIN;
    Some((limit.to_owned(), good_if(enough)))
}

fn locked_memory(facts: &HostInfo) -> Option<Judged> {
    match limit(facts, "Max locked memory")? {
        "unlimited" => Some(("unlimited".to_owned(), Verdict::Good)),
        bytes => Some((format!("{bytes} bytes"), Verdict::Note)),
    }
}

fn mitigations(facts: &HostInfo) -> Option<Judged> {
    let folder = "/sys/devices/system/cpu/vulnerabilities/";
    let mut known = facts.all(folder, "").peekable();
    known.peek()?;
    let active = known.filter(|(_, state)| state.starts_with("Mitigation"));
    let names: Vec<_> = active.map(|(path, _)| &path[folder.len()..]).collect();
    if names.is_empty() {
        return Some(("none".to_owned(), Verdict::Good));
    }
    Some((names.join(", "), Verdict::Note))
}

fn virtual_machine(facts: &HostInfo) -> Option<Judged> {
    let found = is_virtual(facts.text("/proc/cpuinfo")?)?;
    let (text, verdict) = if found { ("yes", Verdict::Note) } else { ("no", Verdict::Good) };
    Some((text.to_owned(), verdict))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::host::Disturbance;
    use quorate_base::limits::SOCKET_BUFFER_BYTES_DEFAULT;

    const IDLE: &str = "/sys/devices/system/cpu/cpu1/cpuidle";

    /// The result of the named check for these facts.
    fn found(name: &str, facts: &HostInfo) -> (String, Verdict) {
        let check = named(name, facts);
        (check.value, check.verdict)
    }

    fn named(name: &str, facts: &HostInfo) -> HostCheck {
        let check = check_host(facts).into_iter().find(|check| check.name == name);
        check.unwrap_or_else(|| panic!("no check is called {name}"))
    }

    #[track_caller]
    fn expect<const N: usize>(name: &str, texts: [(&str, &str); N], value: &str, verdict: Verdict) {
        assert_eq!(found(name, &texts.into()), (value.to_owned(), verdict), "{name}");
    }

    #[test]
    fn a_host_that_tells_nothing_is_unknown_throughout() {
        for check in check_host(&HostInfo::default()) {
            assert_eq!(check.verdict, Verdict::Unknown, "{}", check.name);
        }
    }

    #[test]
    fn texts_that_make_no_sense_are_unknown_too() {
        let mut paths =
            vec![format!("{IDLE}/state1/latency"), "/proc/irq/24/smp_affinity_list".into()];
        let fixed = [
            "/proc/self/limits",
            "/proc/sys/net/core/rmem_max",
            "/proc/sys/net/core/wmem_max",
            "/proc/cpuinfo",
            "/sys/devices/system/cpu/smt/active",
            "/sys/kernel/mm/transparent_hugepage/enabled",
        ];
        paths.extend(fixed.map(str::to_owned));
        for path in &paths {
            let facts = HostInfo::from([
                (path.as_str(), "\u{1}-,[x 7-"),
                ("/sys/devices/system/cpu/isolated", "1"),
            ]);
            let judged =
                check_host(&facts).into_iter().filter(|check| check.name != "isolated CPUs");
            for check in judged {
                assert_eq!(check.verdict, Verdict::Unknown, "{path}: {}", check.name);
            }
        }
    }

    #[test]
    fn who_else_has_the_cpus() {
        let of = |stolen, others| {
            let mut facts = HostInfo::default();
            facts.disturbance = Some(Disturbance { stolen, others });
            facts
        };
        assert_eq!(found("stolen time", &of(0.9, 50.0)), ("0.9 %".to_owned(), Verdict::Good));
        assert_eq!(found("stolen time", &of(1.0, 0.0)).1, Verdict::Finding);
        assert_eq!(found("other processes", &of(50.0, 4.9)).1, Verdict::Good);
        assert_eq!(found("other processes", &of(0.0, 5.0)).1, Verdict::Finding);
    }

    #[test]
    fn interrupts_belong_elsewhere_than_on_isolated_cpus() {
        use Verdict::{Finding, Good, Note};
        let isolated = |list| ("/sys/devices/system/cpu/isolated", list);
        let (one, other) = ("/proc/irq/24/smp_affinity_list", "/proc/irq/25/smp_affinity_list");
        expect("isolated CPUs", [isolated("\n")], "none", Finding);
        expect("isolated CPUs", [isolated("2-3\n")], "2-3", Good);
        expect(
            "interrupts",
            [isolated(""), (one, "0-3"), (other, "0")],
            "2 allowed on any CPU",
            Note,
        );
        expect(
            "interrupts",
            [isolated("2-3"), (one, "0-2,7"), (other, "0")],
            "1 allowed on isolated CPUs",
            Finding,
        );
        expect(
            "interrupts",
            [isolated("2-3"), (one, "0-1,4"), (other, "0")],
            "0 allowed on isolated CPUs",
            Good,
        );
    }

    #[test]
    fn cpus_that_slow_down_and_sleep() {
        use Verdict::{Finding, Good};
        let name = "frequency governor";
        let path = |cpu| format!("/sys/devices/system/cpu/cpu{cpu}/cpufreq/scaling_governor");
        let (one, other) = (path(0), path(1));
        expect(name, [(&*one, "performance\n"), (&*other, "performance\n")], "performance", Good);
        expect(
            name,
            [(&*one, "performance"), (&*other, "powersave")],
            "performance, powersave",
            Finding,
        );

        let name = "sleep states";
        expect(name, [("/sys/devices/system/cpu/cpuidle/current_driver", "none\n")], "none", Good);
        let path = |state, file| format!("{IDLE}/state{state}/{file}");
        let (quick, slow) = (path(1, "latency"), path(2, "latency"));
        expect(name, [(&*quick, "2"), (&*slow, "133")], "up to 133 us exit latency", Finding);
        let disabled = path(2, "disable");
        expect(
            name,
            [(&*quick, "2"), (&*slow, "133"), (&*disabled, "1")],
            "up to 2 us exit latency",
            Good,
        );
        expect(
            "threads per core",
            [("/sys/devices/system/cpu/smt/active", "1\n")],
            "several",
            Finding,
        );
        expect("threads per core", [("/sys/devices/system/cpu/smt/active", "0\n")], "one", Good);
    }

    #[test]
    fn what_the_kernel_is_set_to() {
        use Verdict::{Finding, Good, Note};
        let path = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
        expect("clock source", [(path, "tsc\n")], "tsc", Good);
        expect("clock source", [(path, "hpet\n")], "hpet", Finding);
        let path = "/sys/kernel/mm/transparent_hugepage/enabled";
        expect("huge pages", [(path, "always [madvise] never\n")], "madvise", Good);
        expect("huge pages", [(path, "[always] madvise never\n")], "always", Finding);
        let folder = "/sys/devices/system/cpu/vulnerabilities/";
        let (melt, l1tf) = (format!("{folder}meltdown"), format!("{folder}l1tf"));
        expect(
            "mitigations",
            [(&*melt, "Mitigation: PTI"), (&*l1tf, "Not affected")],
            "meltdown",
            Note,
        );
        expect("mitigations", [(&*melt, "Vulnerable"), (&*l1tf, "Not affected")], "none", Good);
        expect(
            "virtual machine",
            [("/proc/cpuinfo", "flags\t: fpu hypervisor tsc\n")],
            "yes",
            Note,
        );
        expect("virtual machine", [("/proc/cpuinfo", "flags\t: fpu tsc\n")], "no", Good);
    }

    #[test]
    fn memory_and_limits() {
        use Verdict::{Finding, Good, Note};
        let heading = "Filename Type Size Used Priority\n";
        expect("swap", [("/proc/swaps", heading)], "none", Good);
        let swaps = format!("{heading}/dev/sda2 partition 8 0 -2\n/swap file 8 0 -3\n");
        expect("swap", [("/proc/swaps", &*swaps)], "/dev/sda2, /swap", Finding);
        for (name, path) in [("receive buffers", "rmem_max"), ("send buffers", "wmem_max")] {
            let path = format!("/proc/sys/net/core/{path}");
            expect(name, [(&*path, "212992\n")], "212992 bytes", Finding);
            expect(name, [(&*path, "4194304\n")], "4194304 bytes", Good);
        }
        let limits = "Max open files            1024     4096    files\nMax locked memory    8388608    8388608   bytes\n";
        expect("open files", [("/proc/self/limits", limits)], "1024", Good);
        expect("locked memory", [("/proc/self/limits", limits)], "8388608 bytes", Note);
        let limits = "Max open files            1023     4096    files\nMax locked memory    unlimited    unlimited   bytes\n";
        expect("open files", [("/proc/self/limits", limits)], "1023", Finding);
        expect("locked memory", [("/proc/self/limits", limits)], "unlimited", Good);
        let mut host = HostInfo::from([(
            "/proc/mounts",
            "proc /proc proc rw 0 0\ntmpfs /dev/shm tmpfs rw 0 0\n",
        )]);
        host.memory_free_bytes = Some(64 << 20);
        assert_eq!(found("memory file system", &host), ("64 MiB free".to_owned(), Finding));
        host.memory_free_bytes = Some(MEMORY_FREE_BYTES_MIN);
        assert_eq!(found("memory file system", &host).1, Good);
        expect(
            "memory file system",
            [("/proc/mounts", "proc /proc proc rw 0 0\n")],
            "missing",
            Finding,
        );
    }

    #[test]
    fn socket_buffers_are_checked_against_the_configured_size() {
        let mut facts = HostInfo::from([("/proc/sys/net/core/rmem_max", "4194304")]);
        facts.socket_buffer_bytes = Some(8_000_000);
        let check = named("receive buffers", &facts);
        assert_eq!(check.verdict, Verdict::Finding);
        assert_eq!(check.fix, "sudo sysctl -w net.core.rmem_max=8000000");
    }

    #[test]
    fn figures_in_the_advice_are_those_that_are_judged_by() {
        let text = |name| {
            let check = named(name, &HostInfo::default());
            format!("{} {}", check.wanted, check.fix)
        };
        for (name, figure) in [
            ("stolen time", STOLEN_PERCENT_MAX.to_string()),
            ("other processes", OTHERS_PERCENT_MAX.to_string()),
            ("sleep states", WAKE_UP_US_MAX.to_string()),
            ("receive buffers", SOCKET_BUFFER_BYTES_DEFAULT.to_string()),
            ("send buffers", SOCKET_BUFFER_BYTES_DEFAULT.to_string()),
            ("memory file system", (MEMORY_FREE_BYTES_MIN >> 20).to_string()),
            ("open files", OPEN_FILES_MIN.to_string()),
        ] {
            assert!(text(name).contains(&figure), "{name}: {figure}");
        }
    }
}
