//! Collects the metrics of one scrape, for the Prometheus text format.

use core::fmt::Write;

use num_traits::AsPrimitive;
use prometheus::TextEncoder;
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use quorate_admin::status::Histogram;
use quorate_io::process::background;

/// A page of metrics. Names are given without the prefix `quorate_`.
#[derive(Default)]
pub struct Page {
    /// The last one is the current metric.
    families: Vec<MetricFamily>,
}

pub(super) fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}

impl Page {
    /// Starts a metric, which is a counter if its name ends in `_total`, and otherwise a gauge.
    pub fn metric(&mut self, name: &'static str, help: &str) -> &mut Self {
        let kind = if name.ends_with("_total") { MetricType::COUNTER } else { MetricType::GAUGE };
        self.start(name, kind, help)
    }

    fn start(&mut self, name: &str, kind: MetricType, help: &str) -> &mut Self {
        background::give_way();
        let mut family = MetricFamily::default();
        family.set_name(format!("quorate_{name}"));
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        self.families.push(family);
        self
    }

    fn current(&mut self) -> &mut MetricFamily {
        self.families.last_mut().expect("a metric is started before its series")
    }

    /// Adds the current metric's only series.
    pub fn value(&mut self, value: impl AsPrimitive<f64>) {
        self.series(&[], value);
    }

    pub(super) fn flag(&mut self, value: bool) {
        self.value(u8::from(value));
    }

    /// Leaves the metric without a series if its value is unknown.
    pub(super) fn optional(&mut self, value: Option<impl AsPrimitive<f64>>) {
        if let Some(value) = value {
            self.value(value);
        }
    }

    pub fn series(&mut self, labels: &[(&str, &str)], value: impl AsPrimitive<f64>) {
        let pairs = labels.iter().map(|&(label, text)| {
            let mut pair = LabelPair::default();
            pair.set_name(label.to_owned());
            pair.set_value(text.to_owned());
            pair
        });
        let mut series = Metric::from_label(pairs.collect());
        let family = self.current();
        if family.get_field_type() == MetricType::COUNTER {
            let mut counter = proto::Counter::default();
            counter.set_value(value.as_());
            series.set_counter(counter);
        } else {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value.as_());
            series.set_gauge(gauge);
        }
        family.mut_metric().push(series);
    }

    /// Adds a series for each value of one label.
    pub fn by<'a, T: AsPrimitive<f64>>(
        &mut self,
        label: &str,
        series: impl IntoIterator<Item = (&'a str, T)>,
    ) {
        for (text, value) in series {
            self.series(&[(label, text)], value);
        }
    }

    pub(super) fn histogram(&mut self, name: &'static str, help: &str, histogram: &Histogram) {
        let mut total = 0;
        let buckets = histogram.bounds_ns.iter().zip(&histogram.counts).map(|(&ns, count)| {
            total += count;
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(seconds(ns));
            bucket.set_cumulative_count(total);
            bucket
        });
        let mut samples = proto::Histogram::default();
        samples.set_bucket(buckets.collect());
        samples.set_sample_count(histogram.counts.iter().sum());
        samples.set_sample_sum(seconds(histogram.sum_ns));
        let mut series = Metric::default();
        series.set_histogram(samples);
        self.start(name, MetricType::HISTOGRAM, help).current().mut_metric().push(series);
    }

    /// The page in version 0.0.4 of the text format. It declares every metric, even one that has no series now.
    #[must_use]
    pub fn into_text(self) -> String {
        let mut text = String::new();
        for family in self.families {
            background::give_way();
            if family.get_metric().is_empty() {
                // The encoder refuses such a metric.
                let name = family.name();
                let is_counter = family.get_field_type() == MetricType::COUNTER;
                let kind = if is_counter { "counter" } else { "gauge" };
                let _ = writeln!(text, "# HELP {name} {}\n# TYPE {name} {kind}", family.help());
            } else {
                let encoded = TextEncoder::new().encode_utf8(&[family], &mut text);
                encoded.expect("the metric has a name and a series");
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped_and_buckets_are_cumulative() {
        let mut page = Page::default();
        page.metric("a_total", "A.").series(&[("x", "\"\\\n"), ("y", "é")], 1);
        let mut histogram = Histogram::default();
        histogram.count = 3;
        histogram.sum_ns = 4_500_000_000;
        histogram.bounds_ns = vec![5_000, 1_000_000_000];
        histogram.counts = vec![1, 0, 2];
        page.histogram("b", "B.", &histogram);
        page.metric("c", "C.").optional(None::<u64>);
        page.metric("d", "D.").value(1_u64 << 50);
        let expected = r#"# HELP quorate_a_total A.
# TYPE quorate_a_total counter
quorate_a_total{x="\"\\\n",y="é"} 1
# HELP quorate_b B.
# TYPE quorate_b histogram
quorate_b_bucket{le="0.000005"} 1
quorate_b_bucket{le="1"} 1
quorate_b_bucket{le="+Inf"} 3
quorate_b_sum 4.5
quorate_b_count 3
# HELP quorate_c C.
# TYPE quorate_c gauge
# HELP quorate_d D.
# TYPE quorate_d gauge
quorate_d 1125899906842624
"#;
        assert_eq!(page.into_text(), expected);
    }
}
