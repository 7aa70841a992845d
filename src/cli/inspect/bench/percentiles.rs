//! The `.hgrm` format of Java's `HdrHistogram` (`outputPercentileDistribution`), which its plotters read.

use std::fmt::Write as _;

use hdrhistogram::Histogram;

/// Rows for each halving of the distance to 100 %. This is Java's default.
const TICKS: f64 = 5.0;

/// The text of an `.hgrm` file. Values are divided by `scale`.
pub fn text(histogram: &Histogram<u64>, scale: f64) -> String {
    let [value, percentile] = ["Value", "Percentile"];
    let mut text = format!("{value:>12} {percentile:>14} TotalCount 1/(1-Percentile)\n\n");
    let digits = usize::from(histogram.sigfig());
    for Point { value, quantile, count } in points(histogram, scale) {
        let _ = write!(text, "{value:12.digits$} {quantile:.12} {count:10}"); // cannot fail
        if quantile < 1.0 {
            let _ = write!(text, " {:14.2}", 1.0 / (1.0 - quantile));
        }
        text.push('\n');
    }
    let (mean, deviation) = (histogram.mean() / scale, histogram.stdev() / scale);
    let (max, count) = (histogram.max() as f64 / scale, histogram.len());
    // As in Java: the smallest power of two that is at least 2 * 10^digits.
    let sub_buckets = (2 * 10_u64.pow(u32::from(histogram.sigfig()))).next_power_of_two();
    let _ = writeln!(
        text,
        "#[Mean    = {mean:12.digits$}, StdDeviation   = {deviation:12.digits$}]\n\
         #[Max     = {max:12.digits$}, Total count    = {count:12}]\n\
         #[Buckets = {:12}, SubBuckets     = {sub_buckets:12}]",
        histogram.buckets(),
    );
    text
}

/// The rows. The crate's own iterator rounds differently from Java's, and is sometimes off by one sample.
fn points(histogram: &Histogram<u64>, scale: f64) -> Vec<Point> {
    let (all, mut count, mut percent) = (histogram.len(), 0, 0.0);
    let mut points = Vec::new();
    for bucket in histogram.iter_recorded() {
        count += bucket.count_at_value();
        let value = bucket.value_iterated_to() as f64 / scale;
        while 100.0 * count as f64 / all as f64 >= percent {
            points.push(Point { value, quantile: percent / 100.0, count });
            let halvings = (100.0 / (100.0 - percent)).log2().floor();
            percent += 100.0 / (TICKS * (halvings + 1.0).exp2());
            if count == all {
                points.push(Point { value, quantile: 1.0, count });
                break;
            }
        }
    }
    points
}

/// A row of an `.hgrm` file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Point {
    /// In the file's unit.
    pub value: f64,
    /// The share of samples at or below it.
    pub quantile: f64,
    /// The number of those samples.
    pub count: u64,
}

/// Parses an `.hgrm` file; `None` if it is malformed.
pub fn parse(text: &str) -> Option<Vec<Point>> {
    let mut lines = text.lines();
    lines.next().filter(|line| line.split_whitespace().next() == Some("Value"))?;
    let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let point = |row: &str| {
        let mut columns = row.split_whitespace();
        let value = columns.next()?.parse().ok()?;
        let quantile = columns.next()?.parse().ok()?;
        Some(Point { value, quantile, count: columns.next()?.parse().ok()? })
    };
    rows.map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Java's output for the same values (version 2.1.11, `HistogramLogProcessor -outputValueUnitRatio 1000`).
    const OF_JAVA: &str = include_str!("../../../../tests/golden/percentiles.hgrm");

    #[test]
    fn output_matches_the_java_implementation() {
        let mut histogram = Histogram::new_with_bounds(1, 60_000_000_000, 3).expect("bounds");
        for number in 1..=10_000_u64 {
            histogram.saturating_record(number * number);
        }
        let text = text(&histogram, 1_000.0);
        for (number, (ours, java)) in text.lines().zip(OF_JAVA.lines()).enumerate() {
            assert_eq!(ours, java, "line {}", number + 1);
        }
        assert_eq!(text.lines().count(), OF_JAVA.lines().count());
    }

    #[test]
    fn what_is_written_is_read_back() {
        let points = parse(OF_JAVA).expect("a text of this kind");
        let last = points.last().expect("rows");
        assert_eq!((last.quantile, last.count), (1.0, 10_000));
        assert!(points.is_sorted_by(|one, other| one.value <= other.value));
        assert_eq!(parse(""), None);
        assert_eq!(parse("Value Percentile\n\n1.0 nonsense 3\n"), None);
    }
}
