//! Writes the Prometheus text format, version 0.0.4.

use core::fmt::{Display, Write};

use quorate_admin::status::Histogram;
use quorate_io::process::background;

/// A page of metrics. Names are given without the prefix `quorate_`.
#[derive(Default)]
pub struct Page {
    pub text: String,
    /// The name of the current metric.
    name: &'static str,
}

pub(super) fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}

impl Page {
    /// Starts a metric, which is a counter if its name ends in `_total`, and otherwise a gauge.
    pub fn metric(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.start(name, if name.ends_with("_total") { "counter" } else { "gauge" }, help)
    }

    fn start(&mut self, name: &'static str, kind: &str, help: &str) -> &mut Self {
        background::give_way();
        self.name = name;
        let _ = writeln!(self.text, "# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}");
        self
    }

    /// Adds the current metric's only series.
    pub fn value(&mut self, value: impl Display) {
        self.line("", &[], value);
    }

    pub(super) fn flag(&mut self, value: bool) {
        self.value(u8::from(value));
    }

    /// Leaves the metric without a series if its value is unknown.
    pub(super) fn optional(&mut self, value: Option<impl Display>) {
        if let Some(value) = value {
            self.value(value);
        }
    }

    pub fn series(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.line("", labels, value);
    }

    /// Adds a series for each value of one label.
    pub fn by<'a, T: Display>(
        &mut self,
        label: &str,
        series: impl IntoIterator<Item = (&'a str, T)>,
    ) {
        for (text, value) in series {
            self.series(&[(label, text)], value);
        }
    }

    pub(super) fn histogram(&mut self, name: &'static str, help: &str, histogram: &Histogram) {
        self.start(name, "histogram", help);
        let bounds = histogram.bounds_ns.iter().map(|&ns| seconds(ns).to_string());
        let mut total = 0;
        for (bound, count) in bounds.chain(["+Inf".to_owned()]).zip(&histogram.counts) {
            total += *count;
            self.line("_bucket", &[("le", bound.as_str())], total);
        }
        self.line("_sum", &[], seconds(histogram.sum_ns));
        self.line("_count", &[], total);
    }

    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let _ = write!(self.text, "quorate_{}{suffix}", self.name);
        for (place, (label, text)) in labels.iter().enumerate() {
            let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let _ = write!(self.text, "{}{label}=\"{text}\"", if place == 0 { '{' } else { ',' });
        }
        let _ = writeln!(self.text, "{} {value}", if labels.is_empty() { "" } else { "}" });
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
"#;
        assert_eq!(page.text, expected);
    }
}
