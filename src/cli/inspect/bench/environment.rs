//! Describes the host of a run, so that a reader can judge its figures.

use std::fs;

use quorate_monitoring::doctor::host::{CpuWatch, Disturbance, cpu_model, is_virtual};
use serde_json::{Value, json};

/// Facts about the host, read once at the start.
pub struct Environment {
    kernel: String,
    cpu_model: Option<String>,
    cores: usize,
    governor: Option<String>,
    is_virtual: bool,
    clock_source: Option<String>,
    load_average: Option<f64>,
    cpus: CpuWatch,
}

/// Whether this build is unoptimised, which makes its figures meaningless.
pub fn is_debug_build() -> bool {
    cfg!(debug_assertions)
}

impl Environment {
    pub fn read() -> Self {
        let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let first_cpu = "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor";
        let clock = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
        Self {
            kernel: line_of("/proc/sys/kernel/osrelease").unwrap_or_else(|| "unknown".to_owned()),
            cpu_model: cpu_model(&cpuinfo).map(str::to_owned),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            governor: line_of(first_cpu),
            is_virtual: is_virtual(&cpuinfo) == Some(true),
            clock_source: line_of(clock),
            load_average: line_of("/proc/loadavg")
                .and_then(|line| line.split(' ').next()?.parse().ok()),
            cpus: CpuWatch::start(),
        }
    }

    /// CPU time lost to the hypervisor and to other processes since [`Environment::read`]. All child
    /// processes must have exited.
    pub fn disturbance(&self) -> Option<Disturbance> {
        self.cpus.disturbance()
    }

    pub fn to_json(&self) -> Value {
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "commit": quorate_admin::terminal::commit(),
            "build": if is_debug_build() { "debug" } else { "release" },
            "kernel": self.kernel,
            "cpu": self.cpu_model,
            "cores": self.cores,
            "governor": self.governor,
            "virtual": self.is_virtual,
            "clock_source": self.clock_source,
            "load_average": self.load_average,
            "stolen_ticks_before": self.cpus.stolen_ticks(),
            "stolen_ticks_after": CpuWatch::start().stolen_ticks(),
            "stolen_percent": self.disturbance().map(|found| found.stolen),
            "others_percent": self.disturbance().map(|found| found.others),
        })
    }

    /// A one-line summary.
    pub fn to_text(&self) -> String {
        let cpu = self.cpu_model.as_deref().unwrap_or("unknown CPU");
        let kind = if self.is_virtual { "virtual" } else { "physical" };
        let load = self.load_average.map_or_else(|| "-".to_owned(), |load| load.to_string());
        format!("{} cores ({kind}, {cpu}), Linux {}, load {load}", self.cores, self.kernel)
    }
}

fn line_of(path: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    Some(text.lines().next()?.trim().to_owned())
}
