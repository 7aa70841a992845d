//! The charts of a report, as SVG images.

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

/// Each system's name, and its key in a figure.
const SYSTEMS: [(&str, &str); 2] = [("Quorate", "quorate"), ("Aeron Cluster", "aeron")];
/// With one line for each system, the second line is Aeron's.
const STYLE_OF_TWO_LINES: &str =
    ".line1 { stroke: #e07a10; stroke-dasharray: none; } circle.line1 { fill: #e07a10; }";

/// Draws latency against offered load. Returns `None` if the report has no open loop.
pub(crate) fn latency(report: &Value) -> Option<String> {
    let lines = SYSTEMS.into_iter().flat_map(|(name, system)| {
        ["p50", "p99"]
            .map(|rank| line(report, format!("{name} {rank}"), &format!("{rank}_us_at_"), system))
    });
    let axes = ["offered load, commands per second", "µs"];
    draw(report, "Commit latency: three nodes, 32-byte commands", axes, lines.collect(), "")
}

/// Draws the peak rate against the size of a command. Returns `None` if the report has no such load.
pub(crate) fn sizes(report: &Value) -> Option<String> {
    let lines =
        SYSTEMS.map(|(name, system)| line(report, name.to_owned(), "per_second_of_", system));
    let axes = ["bytes in a command", "rate"];
    draw(report, "Commands per second: three nodes", axes, lines.into(), STYLE_OF_TWO_LINES)
}

/// A system's medians in the figures whose keys are the prefix and a number.
fn line(report: &Value, name: String, prefix: &str, system: &str) -> Line {
    let point = |(key, figure): (&String, &Value)| {
        Some((key.strip_prefix(prefix)?.parse().ok()?, figure[system].as_f64()?))
    };
    let mut points: Vec<(f64, f64)> =
        report.as_object().into_iter().flatten().filter_map(point).collect();
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    Line { name, dots: points.clone(), points }
}

fn draw(
    report: &Value,
    title: &str,
    axes: [&str; 2],
    lines: Vec<Line>,
    style: &str,
) -> Option<String> {
    if lines.iter().all(|line| line.points.is_empty()) {
        return None;
    }
    let durability = report["settings"]["durability"].as_str().unwrap_or("unknown");
    let [x, y] = axes.map(|label| Axis { is_fine: true, ..Axis::logarithmic(label) });
    let chart = Chart {
        title: format!("{title}, {durability} durability"),
        x,
        y,
        lines,
        ..Chart::default()
    };
    Some(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{HEIGHT}\" \
         viewBox=\"0 0 {WIDTH} {HEIGHT}\">\n<style>{STYLE}{style}</style>\n\
         <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" rx=\"6\"/>\n{}</svg>\n",
        chart.to_svg()
    ))
}
