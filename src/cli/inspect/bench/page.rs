//! `report`: shows a saved run as bar charts in the terminal, or as a self-contained HTML page.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::failure::Failure;

use crate::bench::percentiles::{self, Point};
use crate::bench::pictures::{SINCE_FIRST, heat_map, heat_text, marks, timelines, timelines_text};
use crate::bench::run_file::{LONGEST, RUN_FILE, Rounds, Run, Rung};
use crate::bench::svg::{Axis, Chart, Line, escape};
use crate::bench::{show, tail};
use crate::slow::Recorders;

const STYLE: &str = include_str!("page.css");
/// Characters of the longest bar.
const BAR: u32 = 48;
/// The percentiles that are shown. Each but the maximum needs `BEYOND_MIN` samples beyond it.
pub const SHOWN: [(&str, f64); 7] = [
    ("50 %", 0.5),
    ("75 %", 0.75),
    ("90 %", 0.9),
    ("99 %", 0.99),
    ("99.9 %", 0.999),
    ("99.99 %", 0.9999),
    ("max", 1.0),
];
const BEYOND_MIN: f64 = 10.0;
/// The JSON keys of a distribution in a report, with their column headings.
const FIGURES: [(&str, &str); 6] = [
    ("count", "count"),
    ("p50", "50 %"),
    ("p90", "90 %"),
    ("p99", "99 %"),
    ("p99_9", "99.9 %"),
    ("max", "max"),
];

/// Show a saved run in the terminal or as an HTML page
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-bench report run
  quorate-bench report run --html run.html"))]
pub struct ReportArgs {
    /// Directory of a run (see --out)
    dir: PathBuf,
    /// Also write an HTML page with charts, settings and environment
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    recorders: Recorders,
}

/// One measured series.
struct Curve {
    name: String,
    points: Vec<Point>,
    rounds: Rounds,
}

/// Runs the subcommand. Returns whether the saved run is valid.
pub fn run(args: &ReportArgs) -> Result<bool, Failure> {
    let (mut run, curves) = read(&args.dir)?;
    if !args.recorders.is_empty() {
        tail::explain(&mut run.tail, &args.recorders, None, None)?;
    }
    show(&format!("{}\n", title(&run)));
    run.why.iter().for_each(|why| show(&format!("*** INVALID: {why}\n")));
    run.throughput.iter().for_each(|(name, rate)| show(&format!("{name:<40}{rate}\n")));
    show(&bars(&curves));
    for Curve { name, rounds, .. } in &curves {
        show(&heat_text(name, rounds));
    }
    show(&timelines_text(&run.troubles));
    show(&stages(&run));
    show(&tail::to_text(&run.tail));
    if let Some(file) = &args.html {
        fs::write(file, document(&title(&run), &body(&run, &curves)))
            .map_err(Failure::host("writing the page"))?;
    }
    Ok(run.why.is_empty())
}

fn read(dir: &Path) -> Result<(Run, Vec<Curve>), Failure> {
    let mut run = Run::read(&dir.join(RUN_FILE))?;
    let rounds = std::mem::take(&mut run.rounds).into_iter();
    let curves = rounds.map(|(name, rounds)| Curve::read(dir, name, rounds));
    let curves = curves.collect::<Result<Vec<_>, _>>()?;
    Ok((run, curves))
}

impl Curve {
    fn read(dir: &Path, name: String, rounds: Rounds) -> Result<Self, Failure> {
        let file = dir.join(format!("{name}.hgrm"));
        let wrong = |why: String| Failure::usage(format!("{}: {why}", file.display()));
        let text = fs::read_to_string(&file).map_err(|error| wrong(error.to_string()))?;
        let points = percentiles::parse(&text);
        let points =
            points.ok_or_else(|| wrong("not an HdrHistogram percentile file".to_owned()))?;
        Ok(Self { name, points, rounds })
    }

    fn title(&self) -> String {
        format!("{}, {}", self.name, self.rounds.unit.0)
    }

    /// The value at a quantile; `None` if there are too few samples.
    fn at(&self, (name, quantile): (&str, f64)) -> Option<f64> {
        let exact = self.rounds.overall_ns.get(name).map(|ns| *ns as f64 / self.rounds.unit.1);
        // Runs of earlier releases have only the rows.
        let row = || Some(self.points.iter().find(|point| point.quantile >= quantile)?.value);
        exact.or_else(row).filter(|_| quantile >= 1.0 || self.supports(quantile))
    }

    /// Whether enough samples lie beyond the quantile.
    fn supports(&self, quantile: f64) -> bool {
        let count = self.points.last().map_or(0, |point| point.count) as f64;
        count * (1.0 - quantile) >= BEYOND_MIN - 1e-6
    }
}

/// Percentiles as bars on a logarithmic scale.
fn bars(curves: &[Curve]) -> String {
    let values =
        || curves.iter().flat_map(|curve| &curve.points).map(|point| point.value.max(1e-3));
    let (first, last) = (values().fold(f64::MAX, f64::min), values().fold(f64::MIN, f64::max));
    let mut text = String::new();
    for curve in curves {
        let _ = writeln!(text, "{}", curve.title()); // writing to a `String` cannot fail
        for (name, quantile) in SHOWN {
            let Some(value) = curve.at((name, quantile)) else { continue };
            let share = (value.max(1e-3) / first).ln() / (last / first).ln().max(1e-9);
            let filled = (0..=BAR).filter(|place| f64::from(*place) <= share * f64::from(BAR));
            let bar: String = filled.map(|_| '#').collect();
            let _ = writeln!(text, "  {name:<8}{value:>12.1}  {bar}");
        }
    }
    text
}

/// For each stage of a command: the subject, the stage, and its figures in the order of [`FIGURES`].
fn parts(run: &Run) -> impl Iterator<Item = (&str, &str, [String; FIGURES.len()])> {
    run.stages_us.iter().flat_map(|(subject, parts)| {
        let parts = parts.as_object().into_iter().flatten();
        parts.map(move |(part, figures)| {
            let figure = |(key, _)| match &figures[key] {
                Value::Null => "-".to_owned(),
                value => value.to_string(),
            };
            (subject.as_str(), part.as_str(), FIGURES.map(figure))
        })
    })
}

/// The per-stage latency table, as text.
fn stages(run: &Run) -> String {
    let line = |name: &str, figures: [&str; FIGURES.len()]| {
        let figures = figures.map(|figure| format!("{figure:>12}")).concat();
        format!("{name:<26}{figures}\n")
    };
    let rows = parts(run).map(|(subject, part, figures)| {
        line(&format!("  {subject} {part}"), figures.each_ref().map(String::as_str))
    });
    let rows: String = rows.collect();
    if rows.is_empty() { rows } else { line("stages, us", FIGURES.map(|(_, title)| title)) + &rows }
}

fn stages_table(run: &Run) -> String {
    let row = |(subject, part, figures): (&str, &str, [String; FIGURES.len()])| {
        let cells = figures.map(|figure| format!("<td>{figure}</td>")).concat();
        format!("<tr><th>{} {}</th>{cells}</tr>\n", escape(subject), escape(part))
    };
    let rows = parts(run).map(row).collect::<Vec<_>>().concat();
    if rows.is_empty() {
        return rows;
    }
    let head = FIGURES.map(|(_, title)| format!("<th>{title}</th>")).concat();
    format!("<table><tr><th>stages of a command, us</th>{head}</tr>\n{rows}</table>\n")
}

fn title(run: &Run) -> String {
    format!("{} {}", crate::program::spelled("quorate-bench"), run.command.join(" "))
}

/// A self-contained page around the HTML of `body`.
pub fn document(title: &str, body: &str) -> String {
    let title = escape(title);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
         <style>\n{STYLE}</style></head>\n<body><h1>{title}</h1>\n{body}</body></html>\n"
    )
}

/// The run that is saved in `dir`, as a part of a page.
pub fn section(dir: &Path) -> Result<String, Failure> {
    let (run, curves) = read(dir)?;
    Ok(format!("<p><code>{}</code></p>\n{}", escape(&title(&run)), body(&run, &curves)))
}

/// The banner for a reason why a run is invalid.
pub fn invalid(why: &str) -> String {
    format!("<p class=\"invalid\">INVALID: {}</p>\n", escape(why))
}

fn body(run: &Run, curves: &[Curve]) -> String {
    let why = run.why.iter().map(|why| invalid(why));
    let charts: String = charts(run, curves).iter().map(Chart::to_svg).collect();
    format!(
        "{why}{}{}{}{charts}<h2>Settings</h2>\n{}<h2>Environment</h2>\n{}",
        if curves.is_empty() { properties(&run.throughput) } else { table(curves) },
        stages_table(run),
        tail::to_html(&run.tail),
        properties(&run.settings),
        properties(&run.environment),
        why = why.collect::<String>(),
    )
}

fn charts(run: &Run, curves: &[Curve]) -> Vec<Chart> {
    let Some(first) = curves.first() else { return Vec::new() };
    let unit = &first.rounds.unit.0;
    let y = || Axis::logarithmic(unit);
    let distance = |what: &str, lines| Chart {
        title: format!("{what}Latency by percentile; the dot is the maximum"),
        x: Axis::logarithmic("1 / (1 - percentile)"),
        y: y(),
        lines,
        ..Chart::default()
    };
    if run.ladder.is_empty() {
        let begins = curves.iter().flat_map(|curve| &curve.rounds.begin_s);
        let start_s = begins.copied().fold(f64::MAX, f64::min);
        let rounds = Chart {
            title: "Latency by round".to_owned(),
            x: Axis::linear(SINCE_FIRST),
            y: y(),
            lines: by_round(curves, start_s),
            marks: marks(&run.troubles, start_s),
            ..Chart::default()
        };
        let maps = curves
            .iter()
            .filter_map(|curve| heat_map(&curve.name, &curve.rounds, start_s, &run.troubles));
        let distance = distance("", curves.iter().map(distances).collect());
        return [distance, rounds]
            .into_iter()
            .chain(maps)
            .chain(timelines(&run.troubles))
            .collect();
    }
    let payloads: BTreeSet<_> = run.ladder.iter().map(|rung| rung.payload_bytes).collect();
    let of_payload = |payload: u64| {
        let rungs: Vec<_> =
            run.ladder.iter().filter(|rung| rung.payload_bytes == payload).collect();
        let measured = curves.iter().filter(|curve| !curve.rounds.is_floor);
        let measured = measured.filter(|curve| rungs.iter().any(|rung| rung.name == curve.name));
        let by_rate = Chart {
            title: format!("{payload}-byte commands: by rate, up to saturation"),
            x: Axis::logarithmic("commands per second"),
            y: y(),
            lines: by_rate(&rungs),
            ..Chart::default()
        };
        let distance =
            distance(&format!("{payload}-byte commands: "), measured.map(distances).collect());
        [by_rate, distance]
    };
    payloads.into_iter().flat_map(of_payload).collect()
}

/// Median and p99 against rate, for each subject of a sweep.
fn by_rate(rungs: &[&Rung]) -> Vec<Line> {
    let subjects: BTreeSet<_> = rungs.iter().map(|rung| &rung.subject).collect();
    let line = |subject: &String, key: &str| {
        let kept = rungs.iter().filter(|rung| rung.subject == *subject && rung.keeps_up);
        let points = kept.filter_map(|rung| Some((rung.rate_per_second, (*rung.us.get(key)?)?)));
        let points: Vec<_> = points.collect();
        Line {
            name: format!("{subject} {key}"),
            dots: points.last().copied().into_iter().collect(),
            points,
        }
    };
    subjects.iter().flat_map(|subject| ["p50", "p99"].map(|key| line(subject, key))).collect()
}

/// Latency against 1 / (1 - quantile), as far as the samples support. The maximum is a dot at the
/// sample count.
fn distances(curve: &Curve) -> Line {
    let supported = curve.points.iter().filter(|point| curve.supports(point.quantile));
    let points = supported.map(|point| (1.0 / (1.0 - point.quantile), point.value));
    let dot = curve.points.last().map(|longest| (longest.count as f64, longest.value));
    Line { name: curve.name.clone(), points: points.collect(), dots: dot.into_iter().collect() }
}

/// Median and p99 per round. Outages have neither, so their maximum is used.
fn by_round(curves: &[Curve], start_s: f64) -> Vec<Line> {
    let line = |curve: &Curve, key: &str| {
        let Curve { name, rounds, .. } = curve;
        let values = rounds.begin_s.iter().zip(rounds.ns.get(key)?);
        let known = values
            .filter_map(|(begin_s, ns)| Some((begin_s - start_s, (*ns)? as f64 / rounds.unit.1)));
        let points: Vec<_> = known.collect();
        (!points.is_empty()).then(|| Line {
            name: format!("{name} {key}"),
            points,
            dots: Vec::new(),
        })
    };
    let lines = curves.iter().flat_map(|curve| {
        let lines: Vec<_> = ["p50", "p99"].iter().filter_map(|key| line(curve, key)).collect();
        if lines.is_empty() { line(curve, LONGEST).into_iter().collect() } else { lines }
    });
    lines.collect()
}

fn table(curves: &[Curve]) -> String {
    let head = SHOWN.iter().map(|(name, _)| format!("<th>{name}</th>"));
    let rows = curves.iter().map(|curve| {
        let cell = |shown| curve.at(shown).map_or("-".to_owned(), |value| format!("{value:.1}"));
        let cells = SHOWN.iter().map(|shown| format!("<td>{}</td>", cell(*shown)));
        format!("<tr><th>{}</th>{}</tr>\n", escape(&curve.title()), cells.collect::<String>())
    });
    format!(
        "<table><tr><th></th>{}</tr>\n{}</table>\n",
        head.collect::<String>(),
        rows.collect::<String>()
    )
}

fn properties(all: &serde_json::Map<String, Value>) -> String {
    let rows = all.iter().map(|(key, value)| {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("<tr><th>{}</th><td>{}</td></tr>\n", escape(key), escape(&value))
    });
    format!("<table class=\"properties\">{}</table>\n", rows.collect::<String>())
}
