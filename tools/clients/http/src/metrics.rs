//! Metrics in the text format of Prometheus.

use std::sync::Arc;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder,
};

const VALID: &str = "the names, labels and buckets are valid constants";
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

pub struct Metrics {
    pub connections: Gauge,
    pub streams: Gauge,
    pub subscriptions: Gauge,
    shed: IntCounter,
    takeovers: IntCounter,
    responses: IntCounterVec,
    durations: HistogramVec,
}

impl Default for Metrics {
    fn default() -> Self {
        let shed = "Connections closed because of --connections-max";
        let responses = Opts::new("responses_total", "Responses");
        let help = "Time from a request's head to its response's head";
        let durations = HistogramOpts::new("request_duration_seconds", help);
        let durations = durations.buckets(BUCKETS_SECONDS.into());
        Self {
            connections: Gauge::default(),
            streams: Gauge::default(),
            subscriptions: Gauge::default(),
            shed: IntCounter::new("connections_shed_total", shed).expect(VALID),
            takeovers: IntCounter::new("takeovers_total", "Takeovers of sessions").expect(VALID),
            responses: IntCounterVec::new(responses, &["route", "status"]).expect(VALID),
            durations: HistogramVec::new(durations, &["route"]).expect(VALID),
        }
    }
}

impl Metrics {
    pub fn count_shed(&self) {
        self.shed.inc();
    }

    pub fn count_takeover(&self) {
        self.takeovers.inc();
    }

    /// `route` is a pattern of the router, and never comes from the caller.
    pub fn count_response(&self, route: &str, status: u16, took: Duration) {
        self.responses.with_label_values(&[route, &status.to_string()]).inc();
        self.durations.with_label_values(&[route]).observe(took.as_secs_f64());
    }

    pub fn to_text(&self, sessions: u64) -> String {
        let gauge = |name: &str, value: u64, help: &str| {
            let gauge = IntGauge::new(name, help).expect(VALID);
            gauge.set(value.cast_signed());
            Box::new(gauge)
        };
        let all: [Box<dyn Collector>; 8] = [
            gauge("connections", self.connections.get(), "Open connections"),
            gauge("sessions", sessions, "Sessions that count towards --sessions-max"),
            gauge("streams", self.streams.get(), "Open streams"),
            gauge("subscriptions", self.subscriptions.get(), "Subscriptions to the cluster"),
            Box::new(self.shed.clone()),
            Box::new(self.takeovers.clone()),
            Box::new(self.responses.clone()),
            Box::new(self.durations.clone()),
        ];
        let registry = Registry::new_custom(Some("quorate_http".to_owned()), None).expect(VALID);
        for metric in all {
            registry.register(metric).expect(VALID);
        }
        TextEncoder::new().encode_to_string(&registry.gather()).expect(VALID)
    }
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
