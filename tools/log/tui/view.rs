//! Renders the browser into screen cells, for any terminal size.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line as Row, Span};
use ratatui::widgets::Widget;

use serde_json::Value;

use quorate::frame::Kind;
use quorate::io::process::background;
use quorate::journal::segment::reader::Found;
use quorate::text::escape;

use super::browser::{Browser, Item, Prompt, Screen};
use crate::args::colour;
use crate::decode::{Commands, fields};
use crate::problem::Problem;
use crate::render::{pair, time_text};

/// The lines outside the list: the title, the column headings and the key hints.
pub(super) const FRAME_LINES: u16 = 3;
pub(super) const GONE: &str = "the entry was truncated or deleted by retention";
const KEYS: &str = "q quit  ? help  arrows move  enter details  / filter  s seq  t time  f follow";
const HELP: &[&str] = &[
    "up down, k j          move by one entry",
    "PgUp PgDn, b space    move by one screen",
    "g G, Home End         go to the first or last entry",
    "enter                 show the entry's fields and a hex dump",
    "/                     filter by a regular expression; an empty one shows all",
    "s  t  p               go to a sequence number, time (09:30, 5m) or position",
    "f                     follow the log until the next move",
    "q, Esc, Ctrl-C        quit",
];

/// One line of the list.
pub(super) struct Line {
    sequence: String,
    time: String,
    kind: &'static str,
    detail: String,
}

impl Line {
    pub(super) fn of(found: &Found<'_>, show: Commands<'_>) -> Self {
        let time = time_text(found.header.timestamp());
        Self {
            sequence: found.header.sequence().to_string(),
            // The day is in the title; microseconds are enough for a list.
            time: time.get(11..26).unwrap_or_default().to_owned(),
            kind: found.header.kind().map_or("unknown", Kind::name),
            detail: details(found, show),
        }
    }

    pub(super) fn problem(problem: &Problem) -> Self {
        let detail = problem.to_string();
        Self { sequence: "!".to_owned(), time: String::new(), kind: "problem", detail }
    }

    pub(super) fn gone() -> Self {
        let detail = GONE.to_owned();
        Self { sequence: "-".to_owned(), time: String::new(), kind: "gone", detail }
    }
}

fn details(found: &Found<'_>, show: Commands<'_>) -> String {
    let mut fields = fields(found, show);
    // Put the command first, because the line may be cut off.
    fields.sort_by_key(|(key, _)| !matches!(*key, "command" | "commands"));
    let words = fields.into_iter().map(|(key, value)| match (key, value) {
        ("command", Value::String(text)) => text,
        (_, value) => pair(key, &value),
    });
    escape::text(&words.collect::<Vec<_>>().join(" ")).into_owned()
}

/// The text of an entry against which the filter is matched.
pub(super) fn text(found: &Found<'_>, show: Commands<'_>) -> String {
    let kind = found.header.kind().map_or("unknown", Kind::name);
    format!("{kind} {}", details(found, show))
}

fn style(colour_of: Color) -> Style {
    if colour() { Style::new().fg(colour_of) } else { Style::new() }
}

/// Sets the browser's list height for a screen of this size.
pub(super) fn fit(browser: &mut Browser<'_>, area: Rect) {
    browser.resize(area.height.saturating_sub(FRAME_LINES).into());
}

/// The lines of the screen as cells, from top to bottom. Each is rendered lazily, because rendering
/// a whole screen at once would delay a node on the same CPU.
pub(super) fn cells(browser: &mut Browser<'_>, area: Rect) -> impl Iterator<Item = Buffer> + use<> {
    area.rows().zip(rows(browser, area)).map(|(line, row)| {
        background::give_way();
        let mut cells = Buffer::empty(line);
        row.render(line, &mut cells);
        cells
    })
}

fn rows(browser: &mut Browser<'_>, area: Rect) -> Vec<Row<'static>> {
    let mut rows = vec![Row::default(); area.height.into()];
    let mut put = |line: u16, row| {
        background::give_way();
        if let Some(place) = rows.get_mut(usize::from(line)) {
            *place = row;
        }
    };
    let bar = Style::new().add_modifier(Modifier::REVERSED);
    put(0, Row::styled(fill(&escape::text(&title(browser)), area.width), bar));
    match &browser.screen {
        Screen::Help => {
            for (line, text) in (2..).zip(HELP) {
                put(line, Row::raw(*text));
            }
        }
        Screen::Entry { lines, from } => {
            let room = usize::from(area.height.saturating_sub(FRAME_LINES));
            for (line, text) in (2..).zip(lines.iter().skip(*from).take(room)) {
                put(line, Row::raw(text.clone()));
            }
        }
        Screen::List => {
            let heading = format!("{:>10} {:<15} {:<13} DETAIL", "SEQUENCE", "TIME (UTC)", "KIND");
            put(1, Row::styled(heading, Style::new().add_modifier(Modifier::BOLD)));
            let selected = browser.selected - browser.top.min(browser.selected);
            for (number, line) in browser.lines().iter().enumerate() {
                let row = row(line);
                let style = if number == selected { bar } else { Style::new() };
                put(number as u16 + 2, row.style(style));
            }
        }
    }
    put(area.height.saturating_sub(1), Row::raw(escape::text(&foot(browser)).into_owned()));
    rows
}

fn row(line: &Line) -> Row<'static> {
    let kind = if line.sequence == "!" { Color::Red } else { Color::Cyan };
    Row::from(vec![
        Span::raw(format!("{:>10} {:<15} ", line.sequence, line.time)),
        Span::styled(format!("{:<13} ", line.kind), style(kind)),
        Span::raw(line.detail.clone()),
    ])
}

fn title(browser: &Browser<'_>) -> String {
    let place = match browser.items.get(browser.selected) {
        Some(Item::Entry(before)) => format!("position {}", before.position),
        Some(Item::Problem(problem)) => format!("position {}", problem.from),
        None => "no entries".to_owned(),
    };
    let filter = browser.filter.as_ref().map_or(String::new(), |(text, _)| format!("  /{text}/"));
    let follow = if browser.follow { "  following" } else { "" };
    let busy = if browser.is_busy() { "  reading…" } else { "" };
    format!("{}  {place}{filter}{follow}{busy}", browser.path)
}

fn foot(browser: &Browser<'_>) -> String {
    let Some((prompt, text)) = &browser.prompt else {
        let quiet = browser.message.is_empty();
        return if quiet { KEYS.to_owned() } else { browser.message.clone() };
    };
    let what = match prompt {
        Prompt::Filter => "filter",
        Prompt::Sequence => "go to sequence",
        Prompt::Position => "go to position",
        Prompt::Time => "go to time",
    };
    format!("{what}: {text}_")
}

fn fill(text: &str, width: u16) -> String {
    format!("{text:<width$}", width = usize::from(width))
}
