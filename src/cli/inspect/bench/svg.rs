//! Minimal line charts as SVG.

use std::fmt::Write as _;

pub const WIDTH: f64 = 900.0;
pub const HEIGHT: f64 = 340.0;
/// The plot area: left, right, top, bottom.
const FRAME: [f64; 4] = [70.0, 700.0, 30.0, 290.0];
/// Most marks that get a visible label. More would overlap, so they only get tooltips.
const MARKS_NAMED: usize = 12;
/// Approximate number of tick intervals on a linear axis.
const STEPS: f64 = 6.0;

#[derive(Default)]
pub struct Chart {
    pub title: String,
    pub x: Axis,
    pub y: Axis,
    pub lines: Vec<Line>,
    /// Drawn behind the lines.
    pub areas: Vec<Area>,
    /// Events: a value on the horizontal axis, and a label.
    pub marks: Vec<(f64, String)>,
}

/// A filled rectangle.
pub struct Area {
    pub x: [f64; 2],
    pub y: [f64; 2],
    /// Opacity, from 0 to 1.
    pub strength: f64,
}

#[derive(Default)]
pub struct Axis {
    pub label: String,
    pub is_logarithmic: bool,
    /// A logarithmic axis also has ticks at 2 and 5 times each power of ten.
    pub is_fine: bool,
    /// Values that the axis must include.
    pub holds: Vec<f64>,
}

impl Axis {
    pub fn linear(label: &str) -> Self {
        Self { label: label.to_owned(), ..Self::default() }
    }
    pub fn logarithmic(label: &str) -> Self {
        Self { is_logarithmic: true, ..Self::linear(label) }
    }
    fn ticks(&self, range: &Range) -> Vec<f64> {
        let factors: &[f64] =
            if self.is_logarithmic && self.is_fine { &[1.0, 2.0, 5.0] } else { &[1.0] };
        let mut ticks: Vec<f64> = range
            .ticks()
            .into_iter()
            .flat_map(|tick| factors.iter().map(move |factor| tick * factor))
            .collect();
        // The last power of ten ends the axis.
        ticks.truncate((ticks.len() + 1).saturating_sub(factors.len()));
        ticks
    }
}

/// A line with its name.
pub struct Line {
    pub name: String,
    pub points: Vec<(f64, f64)>,
    /// Points that are drawn as separate dots.
    pub dots: Vec<(f64, f64)>,
}

/// Escapes text for HTML or SVG.
pub fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

impl Chart {
    /// The `svg` element. Lines have the classes `line0`, `line1` and so on.
    pub fn to_svg(&self) -> String {
        let [left, right, top, bottom] = FRAME;
        let points = || self.lines.iter().flat_map(|line| line.points.iter().chain(&line.dots));
        let across = self.areas.iter().flat_map(|area| area.x);
        let upward = self.areas.iter().flat_map(|area| area.y);
        let across = points().map(|point| point.0).chain(across).chain(self.x.holds.clone());
        let upward = points().map(|point| point.1).chain(upward).chain(self.y.holds.clone());
        let x = Range::of(across, self.x.is_logarithmic, [left, right]);
        let y = Range::of(upward, self.y.is_logarithmic, [bottom, top]);
        let mut svg = format!(
            "<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\">\n<title>{title}</title>\n\
             <text class=\"title\" x=\"{left}\" y=\"18\">{title}</text>\n",
            title = escape(&self.title),
        );
        // Writing to a `String` cannot fail.
        for tick in self.x.ticks(&x) {
            let (at, text) = (x.place(tick), number(tick));
            let _ = writeln!(
                svg,
                "<path class=\"grid\" d=\"M{at:.1} {top}V{bottom}\"/>\
                 <text text-anchor=\"middle\" x=\"{at:.1}\" y=\"{}\">{text}</text>",
                bottom + 16.0
            );
        }
        for tick in self.y.ticks(&y) {
            let (at, text) = (y.place(tick), number(tick));
            let _ = writeln!(
                svg,
                "<path class=\"grid\" d=\"M{left} {at:.1}H{right}\"/>\
                 <text text-anchor=\"end\" x=\"{}\" y=\"{:.1}\">{text}</text>",
                left - 6.0,
                at + 4.0
            );
        }
        svg += &self.background(&x, &y);
        for (number, line) in self.lines.iter().enumerate() {
            let places =
                line.points.iter().map(|(h, v)| format!("{:.1},{:.1}", x.place(*h), y.place(*v)));
            let (places, name) = (places.collect::<Vec<_>>().join(" "), escape(&line.name));
            let height = top + 10.0 + 18.0 * number as f64;
            let _ = writeln!(
                svg,
                "<polyline class=\"line{number}\" points=\"{places}\"/>\
                 <path class=\"line{number}\" d=\"M{} {}h18\"/><text x=\"{}\" y=\"{height}\">{name}</text>",
                right + 12.0,
                height - 4.0,
                right + 36.0
            );
            for (h, v) in &line.dots {
                let (h, v) = (x.place(*h), y.place(*v));
                let _ = writeln!(
                    svg,
                    "<circle class=\"line{number}\" cx=\"{h:.1}\" cy=\"{v:.1}\" r=\"3\"/>"
                );
            }
        }
        let [horizontal, vertical] = [&self.x.label, &self.y.label].map(|label| escape(label));
        let _ = writeln!(
            svg,
            "<text text-anchor=\"end\" x=\"{right}\" y=\"{}\">{horizontal}</text>\
             <text text-anchor=\"end\" x=\"{}\" y=\"18\">{vertical}</text>\n</svg>",
            bottom + 34.0,
            left - 6.0,
        );
        svg
    }

    /// Areas and marks.
    fn background(&self, x: &Range, y: &Range) -> String {
        let [_, _, top, bottom] = FRAME;
        let mut svg = String::new();
        for Area { x: across, y: upward, strength } in &self.areas {
            let [from, to] = across.map(|value| x.place(value));
            let [low, high] = upward.map(|value| y.place(value));
            let (width, height) = ((to - from).max(1.0), (low - high).max(1.0));
            let _ = writeln!(
                svg,
                "<rect x=\"{from:.1}\" y=\"{high:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" \
                 fill-opacity=\"{strength:.2}\"/>"
            );
        }
        for (at, name) in &self.marks {
            let (at, name) = (x.place(*at), escape(name));
            let _ = writeln!(
                svg,
                "<path class=\"mark\" d=\"M{at:.1} {top}V{bottom}\"><title>{name}</title></path>"
            );
            if self.marks.len() <= MARKS_NAMED {
                let _ = writeln!(
                    svg,
                    "<text class=\"name\" x=\"{:.1}\" y=\"{}\">{name}</text>",
                    at + 3.0,
                    top + 10.0
                );
            }
        }
        svg
    }
}

/// Maps an axis's value range to coordinates.
struct Range {
    first: f64,
    last: f64,
    is_logarithmic: bool,
    places: [f64; 2],
}

impl Range {
    fn of(values: impl Iterator<Item = f64>, is_logarithmic: bool, places: [f64; 2]) -> Self {
        let (first, last) = values
            .fold((f64::MAX, f64::MIN), |(first, last), value| (first.min(value), last.max(value)));
        let (first, last) = if first > last { (1.0, 10.0) } else { (first, last) };
        if is_logarithmic {
            // A logarithmic axis cannot show 0, so clamp to a small value.
            let power = |value: f64| value.max(1e-3).log10();
            let (first, last) = (power(first).floor(), power(last).ceil());
            let last = last.max(first + 1.0);
            return Self {
                first: 10_f64.powf(first),
                last: 10_f64.powf(last),
                is_logarithmic,
                places,
            };
        }
        Self { first, last: if last > first { last } else { first + 1.0 }, is_logarithmic, places }
    }

    fn place(&self, value: f64) -> f64 {
        let scale = |value: f64| if self.is_logarithmic { value.log10() } else { value };
        let (first, last) = (scale(self.first), scale(self.last));
        let share = (scale(value.clamp(self.first, self.last)) - first) / (last - first);
        self.places[0] + share * (self.places[1] - self.places[0])
    }

    fn ticks(&self) -> Vec<f64> {
        if self.is_logarithmic {
            let powers = |value: f64| value.log10().round() as i32;
            return (powers(self.first)..=powers(self.last))
                .map(|power| 10_f64.powi(power))
                .collect();
        }
        // 1, 2 or 5 times a power of ten.
        let step = (self.last - self.first) / STEPS;
        let power = 10_f64.powf(step.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0].map(|factor| factor * power);
        let step = step.into_iter().find(|one| *one * STEPS >= self.last - self.first);
        let step = step.unwrap_or(10.0 * power);
        // The epsilon keeps a tick on the edge despite rounding errors.
        let begin = (self.first / step - 1e-9).ceil() as i64;
        let end = (self.last / step + 1e-9).floor() as i64;
        (begin..=end).map(|count| count as f64 * step).collect()
    }
}

/// Formats a tick label compactly, with `k` or `M` for large values.
fn number(value: f64) -> String {
    let rounded = (value * 1_000.0).round() / 1_000.0;
    match rounded {
        many if many >= 1e6 => format!("{}M", many / 1e6),
        many if many >= 1e4 => format!("{}k", many / 1e3),
        few => few.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(values: &[f64], is_logarithmic: bool) -> Range {
        Range::of(values.iter().copied(), is_logarithmic, [0.0, 100.0])
    }

    #[test]
    fn logarithmic_axes_have_whole_powers_of_ten() {
        let range = range(&[25.0, 800.0], true);
        assert_eq!(range.ticks(), [10.0, 100.0, 1000.0]);
        let fine = Axis { is_fine: true, ..Axis::logarithmic("") };
        assert_eq!(fine.ticks(&range), [10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0]);
        assert!((range.place(100.0) - 50.0).abs() < 1e-9);
        assert_eq!(range.place(0.0).to_string(), "0", "what is too small lies at the edge");
    }

    #[test]
    fn linear_axes_have_round_steps() {
        assert_eq!(range(&[0.0, 12.0], false).ticks(), [0.0, 2.0, 4.0, 6.0, 8.0, 10.0, 12.0]);
        assert_eq!(range(&[0.3, 1.4], false).ticks().len(), 6);
        assert_eq!(range(&[], true).ticks(), [1.0, 10.0]);
        assert_eq!(range(&[7.0], false).ticks()[0].to_string(), "7");
    }

    #[test]
    fn names_cannot_break_the_markup() {
        let lines = vec![Line {
            name: "</svg><script>".to_owned(),
            points: vec![(1.0, 2.0)],
            dots: vec![(3.0, 4.0)],
        }];
        let areas = vec![Area { x: [1.0, 2.0], y: [1.0, 2.0], strength: 0.5 }];
        let marks = vec![(1.5, "<kill>".to_owned())];
        let axis = |label: &str| Axis::logarithmic(label);
        let (title, x, y) = ("a & b".to_owned(), axis("x"), axis("y"));
        let svg = Chart { title, x, y, lines, areas, marks }.to_svg();
        for text in ["&lt;/svg&gt;&lt;script&gt;", "a &amp; b", "&lt;kill&gt;"] {
            assert!(svg.contains(text), "{text}: {svg}");
        }
        assert_eq!(svg.matches("</svg>").count(), 1);
        let parsed = roxmltree::Document::parse(&svg).expect("well-formed markup");
        for name in ["polyline", "circle", "rect", "path"] {
            assert!(parsed.descendants().any(|node| node.has_tag_name(name)), "{name}: {svg}");
        }
    }
}
