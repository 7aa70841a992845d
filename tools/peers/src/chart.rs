//! The chart of latency against offered load, as an SVG image.

use serde_json::Value;

use crate::svg::{Axis, Chart, HEIGHT, Line, WIDTH};

/// The image has its own background, because a page's theme need not match the reader's colour scheme.
const STYLE: &str = "
rect { fill: #fff; }
text { font: 13px system-ui, sans-serif; fill: #1f2328; }
.title { font-size: 14px; font-weight: bold; }
.grid { stroke: #888; stroke-opacity: 0.25; fill: none; }
.line0, .line1, .line2, .line3 { fill: none; stroke-width: 2; }
.line0, .line1 { stroke: #1f77d0; }
.line2, .line3 { stroke: #e07a10; }
.line1, .line3 { stroke-dasharray: 6 4; }
circle.line0, circle.line1 { fill: #1f77d0; stroke: none; }
circle.line2, circle.line3 { fill: #e07a10; stroke: none; }
@media (prefers-color-scheme: dark) { rect { fill: #0d1117; } text { fill: #e6edf3; } }
";

/// Draws the medians of a report. Returns `None` if it has no open loop.
pub(crate) fn draw(report: &Value) -> Option<String> {
    let line = |name: &str, system: &str, percentile: &str| {
        let prefix = format!("{percentile}_us_at_");
        let point = |(key, figure): (&String, &Value)| {
            Some((key.strip_prefix(&prefix)?.parse().ok()?, figure[system].as_f64()?))
        };
        let mut points: Vec<(f64, f64)> =
            report.as_object().into_iter().flatten().filter_map(point).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        Line { name: format!("{name} {percentile}"), dots: points.clone(), points }
    };
    let lines: Vec<_> = [("Quorate", "quorate"), ("Aeron Cluster", "aeron")]
        .into_iter()
        .flat_map(|(name, system)| ["p50", "p99"].map(|percentile| line(name, system, percentile)))
        .collect();
    if lines.iter().all(|line| line.points.is_empty()) {
        return None;
    }
    let durability = report["settings"]["durability"].as_str().unwrap_or("unknown");
    let axis = |label| Axis { is_fine: true, ..Axis::logarithmic(label) };
    let chart = Chart {
        title: format!("Commit latency: three nodes, 32-byte commands, {durability} durability"),
        x: axis("offered load, commands per second"),
        y: axis("µs"),
        lines,
        ..Chart::default()
    };
    Some(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{HEIGHT}\" \
         viewBox=\"0 0 {WIDTH} {HEIGHT}\">\n<style>{STYLE}</style>\n\
         <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" rx=\"6\"/>\n{}</svg>\n",
        chart.to_svg()
    ))
}
