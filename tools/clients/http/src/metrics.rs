//! Metrics in the text format of Prometheus.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::lock;

const BUCKETS_SECONDS: [f64; 12] =
    [0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0, 15.0];

/// Counts the things that hold one of its [`Counted`].
#[derive(Default)]
pub struct Gauge(Arc<()>);

pub struct Counted {
    _gauge: Arc<()>,
}

impl Gauge {
    pub fn count(&self) -> Counted {
        Counted { _gauge: Arc::clone(&self.0) }
    }

    pub fn get(&self) -> u64 {
        Arc::strong_count(&self.0) as u64 - 1
    }
}

#[derive(Clone, Default)]
struct Route {
    by_status: BTreeMap<u16, u64>,
    /// The responses that took at most each of [`BUCKETS_SECONDS`].
    within: [u64; BUCKETS_SECONDS.len()],
    total: Duration,
}

#[derive(Default)]
pub struct Metrics {
    pub connections: Gauge,
    pub streams: Gauge,
    pub subscriptions: Gauge,
    shed: AtomicU64,
    takeovers: AtomicU64,
    routes: Mutex<BTreeMap<String, Route>>,
}

impl Metrics {
    pub fn count_shed(&self) {
        self.shed.fetch_add(1, Relaxed);
    }

    pub fn count_takeover(&self) {
        self.takeovers.fetch_add(1, Relaxed);
    }

    /// `route` is a pattern of the router, and never comes from the caller.
    pub fn count_response(&self, route: &str, status: u16, took: Duration) {
        let mut routes = lock(&self.routes);
        let counts = match routes.get_mut(route) {
            Some(counts) => counts,
            None => routes.entry(route.to_owned()).or_default(),
        };
        *counts.by_status.entry(status).or_default() += 1;
        counts.total += took;
        for (count, bound) in counts.within.iter_mut().zip(BUCKETS_SECONDS) {
            *count += u64::from(took.as_secs_f64() <= bound);
        }
    }

    pub fn to_text(&self, sessions: u64) -> String {
        let mut text = String::new();
        self.write(&mut text, sessions).expect("a string takes any text");
        text
    }

    fn write(&self, text: &mut String, sessions: u64) -> fmt::Result {
        let shed = self.shed.load(Relaxed);
        let takeovers = self.takeovers.load(Relaxed);
        for (name, value, help) in [
            ("connections", self.connections.get(), "Open connections"),
            ("connections_shed_total", shed, "Connections closed because of --connections-max"),
            ("sessions", sessions, "Sessions that count towards --sessions-max"),
            ("takeovers_total", takeovers, "Takeovers of sessions"),
            ("streams", self.streams.get(), "Open streams"),
            ("subscriptions", self.subscriptions.get(), "Subscriptions to the cluster"),
        ] {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = describe(text, name, kind, help)?;
            writeln!(text, "{name} {value}")?;
        }
        let routes = lock(&self.routes).clone();
        let name = describe(text, "responses_total", "counter", "Responses")?;
        for (route, counts) in &routes {
            for (status, count) in &counts.by_status {
                writeln!(text, "{name}{{route=\"{route}\",status=\"{status}\"}} {count}")?;
            }
        }
        let help = "Time from a request's head to its response's head";
        let name = describe(text, "request_duration_seconds", "histogram", help)?;
        for (route, counts) in &routes {
            for (count, bound) in counts.within.iter().zip(BUCKETS_SECONDS) {
                writeln!(text, "{name}_bucket{{route=\"{route}\",le=\"{bound}\"}} {count}")?;
            }
            let count: u64 = counts.by_status.values().sum();
            writeln!(text, "{name}_bucket{{route=\"{route}\",le=\"+Inf\"}} {count}")?;
            writeln!(text, "{name}_sum{{route=\"{route}\"}} {}", counts.total.as_secs_f64())?;
            writeln!(text, "{name}_count{{route=\"{route}\"}} {count}")?;
        }
        Ok(())
    }
}

/// Writes a metric's comments, and returns its full name.
fn describe(text: &mut String, name: &str, kind: &str, help: &str) -> Result<String, fmt::Error> {
    let name = format!("quorate_http_{name}");
    writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}").map(|()| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_gauges_and_cumulative_buckets() {
        let metrics = Metrics::default();
        let _open = metrics.streams.count();
        drop(metrics.streams.count());
        metrics.count_response("/queries", 200, Duration::from_micros(700));
        metrics.count_response("/queries", 503, Duration::from_secs(20));
        let text = metrics.to_text(0);
        for line in [
            "streams 1",
            r#"responses_total{route="/queries",status="503"} 1"#,
            r#"request_duration_seconds_bucket{route="/queries",le="0.0005"} 0"#,
            r#"request_duration_seconds_bucket{route="/queries",le="15"} 1"#,
            r#"request_duration_seconds_bucket{route="/queries",le="+Inf"} 2"#,
        ] {
            assert!(text.contains(&format!("\nquorate_http_{line}\n")), "{line} in {text}");
        }
    }
}
