//! `quorate-log tui`: an interactive log browser for the terminal.

mod browser;
mod terminal;
mod view;

use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use ratatui::buffer::{Buffer, Cell};
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{EnterAlternateScreen, window_size};
use ratatui::layout::Rect;
use ratatui::{TerminalOptions, Viewport};
use serde_json::json;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use quorate::cli::failure::{Failure, Outcome, with_output};
use quorate::cli::follow::REST_PER_REFRESH;
use quorate::error::{EXIT_DONE, EXIT_FAILURE};
use quorate::text::escape;

use self::browser::Browser;
use self::terminal::Terminal;
use crate::args::Source;
use crate::dump::Look;
use crate::render::json_line;

/// The interval between checks for new entries.
const REFRESH: Duration = Duration::from_millis(500);
/// The interval between redraws during a long read.
const SHOW_EVERY: Duration = Duration::from_millis(200);
/// How long the main loop gets to exit by itself after it is told to stop.
const FAREWELL: Duration = Duration::from_secs(1);

/// Browse, filter and follow a log interactively
///
/// Press ? for the list of keys.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log tui cluster/node-0
  quorate-log tui cluster/node-0 --keys 's50<enter><enter>' --size 80x24")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    look: Look,
    #[allow(rustdoc::invalid_html_tags)] // keys, as they are typed
    /// Press these keys, print the screen and exit: characters, <enter>, <esc>, <up>, <down>, <pgup>, <pgdn>, <home>, <end>
    #[arg(long, value_name = "KEYS", value_parser = keys)]
    keys: Option<Keys>,
    /// Screen size for --keys
    #[arg(long, value_name = "COLUMNSxLINES", default_value = "80x24", value_parser = size)]
    size: Rect,
}

/// Keys to be pressed.
#[derive(Clone)]
struct Keys(Vec<KeyCode>);

fn keys(text: &str) -> Result<Keys, String> {
    let names = [
        ("<enter>", KeyCode::Enter),
        ("<esc>", KeyCode::Esc),
        ("<up>", KeyCode::Up),
        ("<down>", KeyCode::Down),
        ("<pgup>", KeyCode::PageUp),
        ("<pgdn>", KeyCode::PageDown),
        ("<home>", KeyCode::Home),
        ("<end>", KeyCode::End),
    ];
    let (mut keys, mut rest) = (Vec::new(), text);
    while let Some(letter) = rest.chars().next() {
        let special = names.iter().find_map(|(name, key)| Some((rest.strip_prefix(name)?, *key)));
        if special.is_none() && letter == '<' && rest.contains('>') {
            return Err(format!("unknown key name at {}", escape::quoted(rest)));
        }
        let (left, key) = special.unwrap_or((&rest[letter.len_utf8()..], KeyCode::Char(letter)));
        keys.push(key);
        rest = left;
    }
    Ok(Keys(keys))
}

fn size(text: &str) -> Result<Rect, String> {
    let numbers = text.split_once('x');
    let found = numbers.and_then(|(width, height)| {
        Some(Rect::new(0, 0, width.parse().ok()?, height.parse().ok()?))
    });
    let possible =
        |area: &Rect| (1..=1000).contains(&area.width) && (1..=1000).contains(&area.height);
    found
        .filter(possible)
        .ok_or_else(|| "expected COLUMNSxLINES, such as 80x24, each from 1 to 1000".to_owned())
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (reader, json) = (args.source.open()?, args.source.json);
    args.look.decode(&args.source, false, |show| {
let mut browser = Browser::new(reader, escape::path(args.source.path()).into(), show);
if let Some(Keys(keys)) = &args.keys {
return with_output(|out| {
let lines = screen(&mut browser, keys, args.size)?;
if json {
json_line(out, &json!({ "screen": lines }))?;
} else {
writeln!(out, "{}", lines.join("\n"))?;
}
Ok(EXIT_DONE)
});
}
if json || !io::stdout().is_terminal() || !io::stdin().is_terminal() {
return Err(Failure::usage("tui needs a terminal; use `dump` or `tail -f` for text or JSON, or --keys to print one screen"));
}
browse(&mut browser).map(|()| EXIT_DONE).map_err(Failure::failed)
})
}

/// Runs the browser on the terminal, and restores the terminal afterwards, even after a panic or a
/// signal.
fn browse(browser: &mut Browser<'_>) -> io::Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let stopped = Arc::clone(&stop);
    thread::spawn(move || end_with_terminal(&stopped));
    // Use ratatui's terminal only to set up raw mode and the panic hook. It draws nothing, so its
    // viewport is empty.
    let no_cells = TerminalOptions { viewport: Viewport::Fixed(Rect::ZERO) };
    drop(ratatui::try_init_with_options(no_cells)?);
    execute!(io::stdout(), EnterAlternateScreen)?;
    let ended = serve(browser, &stop);
    ratatui::try_restore()?;
    ended
}

/// Exits the process if the main loop does not stop by itself. When the terminal is gone, as after
/// a broken SSH connection, polling for keys never returns and uses a whole CPU.
fn end_with_terminal(stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) && window_size().is_ok() {
        thread::sleep(REFRESH);
    }
    stop.store(true, Ordering::Relaxed);
    if io::stdout().is_terminal() {
        thread::sleep(FAREWELL);
    }
    let _ = ratatui::try_restore();
    std::process::exit(EXIT_FAILURE.into());
}

fn serve(browser: &mut Browser<'_>, stop: &AtomicBool) -> io::Result<()> {
    let mut terminal = Terminal::new(io::stdout())?;
    let (mut looked, mut rest) = (Instant::now(), REFRESH);
    while !browser.over && !stop.load(Ordering::Relaxed) {
        let (columns, lines) = ratatui::crossterm::terminal::size()?;
        let area = Rect::new(0, 0, columns, lines);
        view::fit(browser, area);
        // A pending key press takes priority over further reading and over redrawing.
        let begun = Instant::now();
        let mut is_busy = browser.step()?;
        while is_busy && begun.elapsed() < SHOW_EVERY && !event::poll(Duration::ZERO)? {
            is_busy = browser.step()?;
        }
        if !event::poll(Duration::ZERO)? {
            terminal.show(area, view::cells(browser, area))?;
        }
        let wait = if is_busy { Duration::ZERO } else { REFRESH };
        if event::poll(wait)?
            && let Event::Key(key) = event::read()?
            && key.kind != KeyEventKind::Release
        {
            browser.key(key);
        }
        if looked.elapsed() >= rest {
            let begun = Instant::now();
            browser.refresh();
            looked = Instant::now();
            rest = REFRESH.max(REST_PER_REFRESH * (looked - begun));
        }
    }
    Ok(())
}

/// The screen after some keys, as text.
fn screen(browser: &mut Browser<'_>, keys: &[KeyCode], area: Rect) -> io::Result<Vec<String>> {
    view::fit(browser, area);
    for key in [None].into_iter().chain(keys.iter().map(Some)) {
        if let Some(&key) = key {
            browser.key(KeyEvent::from(key));
        }
        while browser.step()? {}
    }
    let text = |line: Buffer| line.content().iter().map(Cell::symbol).collect::<String>();
    Ok(view::cells(browser, area).map(|line| text(line).trim_end().to_owned()).collect())
}
