//! Reads the CPU model and the CPU usage of other processes from `/proc`.

use std::fs;

/// Time of all CPUs since boot, in ticks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CpuTime {
    /// Steal time: the hypervisor ran another guest.
    stolen: u64,
    /// Spent idle, or waiting for a disk.
    idle: u64,
    /// Spent on interrupts. During a run, that is mostly the kernel's work on the run's own packets.
    interrupts: u64,
    total: u64,
}

/// The CPU time that was not available to a run, in percent of all CPU time.
#[derive(Clone, Copy, PartialEq, Debug)]
#[non_exhaustive]
pub struct Disturbance {
    pub stolen: f64,
    /// The share of unrelated processes.
    pub others: f64,
}

/// Measures how much CPU time goes to the hypervisor and to other processes.
#[derive(Clone, Copy, Debug)]
pub struct CpuWatch {
    before: Option<CpuTime>,
    /// Ticks of this process and its children at the start.
    own_before: Option<u64>,
}

impl CpuWatch {
    /// Starts the measurement.
    #[must_use]
    pub fn start() -> Self {
        Self { before: cpu_time(), own_before: own_ticks() }
    }

    /// Ticks that the hypervisor took between boot and the start.
    #[must_use]
    pub fn stolen_ticks(&self) -> Option<u64> {
        self.before.map(|time| time.stolen)
    }

    /// The shares since the start. Child processes that still run count as other processes.
    #[must_use]
    pub fn disturbance(&self) -> Option<Disturbance> {
        let (before, after) = (self.before?, cpu_time()?);
        let own = own_ticks()?.saturating_sub(self.own_before?);
        disturbance(before, after, own)
    }
}

/// The model name in the text of `/proc/cpuinfo`.
#[must_use]
pub fn cpu_model(cpuinfo: &str) -> Option<&str> {
    field(cpuinfo, "model name")
}

/// Whether `/proc/cpuinfo` shows a hypervisor. `None` on architectures that do not report it.
#[must_use]
pub fn is_virtual(cpuinfo: &str) -> Option<bool> {
    Some(field(cpuinfo, "flags")?.split(' ').any(|flag| flag == "hypervisor"))
}

fn cpu_time() -> Option<CpuTime> {
    parse_cpu_time(&fs::read_to_string("/proc/stat").ok()?)
}

/// The first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq, steal, then guest times, which are
/// contained in user and nice.
fn parse_cpu_time(stat: &str) -> Option<CpuTime> {
    let ticks = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> =
        ticks.split_whitespace().take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
    let idle = ticks.get(3)? + ticks.get(4)?;
    let interrupts = ticks.get(5)? + ticks.get(6)?;
    Some(CpuTime { stolen: *ticks.get(7)?, idle, interrupts, total: ticks.iter().sum() })
}

fn own_ticks() -> Option<u64> {
    parse_own_ticks(&fs::read_to_string("/proc/self/stat").ok()?)
}

/// The user and system time of a process and its reaped children: fields 14 to 17 of its `stat`
/// file. Field 2 is a name in parentheses, which may contain any character.
fn parse_own_ticks(stat: &str) -> Option<u64> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = behind_name.split_whitespace().collect();
    fields.get(11..15)?.iter().map(|field| field.parse::<u64>().ok()).sum()
}

fn disturbance(before: CpuTime, after: CpuTime, own: u64) -> Option<Disturbance> {
    let total = after.total.checked_sub(before.total).filter(|total| *total > 0)?;
    let stolen = after.stolen.saturating_sub(before.stolen);
    let idle = after.idle.saturating_sub(before.idle);
    let interrupts = after.interrupts.saturating_sub(before.interrupts);
    let others = total.saturating_sub(stolen + idle + interrupts + own);
    let percent = |ticks: u64| (1_000.0 * ticks as f64 / total as f64).round() / 10.0;
    Some(Disturbance { stolen: percent(stolen), others: percent(others) })
}

/// Value of the first line `name : value`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        (key.trim() == name).then(|| value.trim())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stolen_time_is_the_eighth_number_and_guest_time_is_not_counted_twice() {
        let stat = "cpu  10 1 20 300 4 0 5 60 7 8\ncpu0 1 1 1 1 1 1 1 1 0 0\n";
        let time = CpuTime { stolen: 60, idle: 304, interrupts: 5, total: 400 };
        assert_eq!(parse_cpu_time(stat), Some(time));
        assert_eq!(parse_cpu_time("cpu  10 1 20\n"), None);
        assert_eq!(parse_cpu_time("cpu  10 1 20 x 4 0 5 60\n"), None);
        assert_eq!(parse_cpu_time(""), None);
    }

    #[test]
    fn what_is_neither_idle_nor_stolen_nor_ours_is_of_others() {
        let before = CpuTime { stolen: 0, idle: 1_000, interrupts: 0, total: 5_000 };
        let after = CpuTime { stolen: 10, idle: 1_100, interrupts: 0, total: 5_200 };
        let found = disturbance(before, after, 50);
        assert_eq!(found, Some(Disturbance { stolen: 5.0, others: 20.0 }));
        // The two counters are sampled separately, so the difference is clamped at zero.
        let found = disturbance(before, after, 95);
        assert_eq!(found.map(|found| found.others), Some(0.0));
        assert_eq!(disturbance(before, before, 0), None);
    }

    #[test]
    fn time_in_interrupts_is_not_of_other_processes() {
        let before = parse_cpu_time("cpu  0 0 0 0 0 0 0 0 0 0\n").unwrap();
        let after = parse_cpu_time("cpu  20 0 12 50 0 3 15 0 0 0\n").unwrap();
        assert_eq!(disturbance(before, after, 30).map(|found| found.others), Some(2.0));
    }

    #[test]
    fn own_time_is_found_behind_any_name() {
        let stat = "77 (a) (b) R 1 2 3 4 5 6 7 8 9 10 100 20 3 4 20 0 1 0";
        assert_eq!(parse_own_ticks(stat), Some(127));
        assert_eq!(parse_own_ticks("77 (a) R 1 2"), None);
        assert!(own_ticks().is_some());
    }

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let text = "model\t: 85\nmodel name\t: Some CPU @ 2 GHz\n";
        assert_eq!(field(text, "model name"), Some("Some CPU @ 2 GHz"));
        assert_eq!(field(text, "flags"), None);
    }
}
