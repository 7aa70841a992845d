//! `quorate-log tui`: a log to look around in, on any terminal, also over ssh.

mod browser;
mod view;

use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use ratatui::buffer::{Buffer, Cell};
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind};
use ratatui::crossterm::terminal::window_size;
use ratatui::layout::Rect;
use serde_json::json;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_USAGE};
use quorate::io::background;
use quorate::runtime::terminal::{complain, with_stdout};

use self::browser::Browser;
use crate::args::Source;
use crate::dump::Look;
use crate::tail::REST_PER_LOOK;

/// How long the end of a log is left alone before it is looked at again.
const REFRESH: Duration = Duration::from_millis(500);
/// How long the screen has to end by itself, once it is to.
const FAREWELL: Duration = Duration::from_secs(1);

/// Shows a log on the whole screen: browse, filter, follow, jump, and look at all of an entry
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log tui group/node-0
  quorate-log tui group/node-0 --keys 's50<enter><enter>' --size 80x24")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    look: Look,
    #[allow(rustdoc::invalid_html_tags)] // keys, as they are typed
    /// Press these keys, print the screen, and end: letters, <enter>, <esc>, <up>, <down>, <pgup>, <pgdn>, <home>, <end>
    #[arg(long, value_name = "KEYS", value_parser = keys)]
    keys: Option<Keys>,
    /// Columns and lines of a screen that is printed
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
            return Err(format!("no key is called {rest:?}"));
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
    found.filter(possible).ok_or_else(|| "columns and lines, such as 80x24".to_owned())
}

pub(crate) fn run(args: &Args) -> u8 {
    let opened = args.source.open().and_then(|reader| Ok((reader, args.look.decoder()?)));
    let (reader, decoder) = match opened {
        Ok(opened) => opened,
        Err(code) => return code,
    };
    let show = args.look.commands(false, decoder.as_ref());
    let path = args.source.path().display().to_string();
    let mut browser = Browser::new(reader, path, show);
    if let Some(Keys(keys)) = &args.keys {
        let json = args.source.json;
        return with_stdout(|out| {
            let lines = screen(&mut browser, keys, args.size)?;
            if json {
                writeln!(out, "{}", json!({ "screen": lines }))?;
            } else {
                writeln!(out, "{}", lines.join("\n"))?;
            }
            Ok(EXIT_DONE)
        });
    }
    if args.source.json || !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        complain(
            &"this verb needs a terminal; `dump` and `tail -f` write text and JSON, --keys prints a screen",
        );
        return EXIT_USAGE;
    }
    match browse(&mut browser) {
        Ok(()) => EXIT_DONE,
        Err(error) => {
            complain(&error);
            EXIT_FAILURE
        }
    }
}

/// The terminal. To draw a screen takes milliseconds, which a node on the same CPU must not wait for.
struct GivesWay(io::Stdout);

impl io::Write for GivesWay {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        background::give_way();
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// On the terminal, which is left as it was, also after a panic or a signal.
fn browse(browser: &mut Browser<'_>) -> io::Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let stopped = Arc::clone(&stop);
    thread::spawn(move || end_with_terminal(&stopped));
    drop(ratatui::try_init()?);
    let terminal = Terminal::new(CrosstermBackend::new(GivesWay(io::stdout())));
    let ended = terminal.and_then(|mut terminal| serve(browser, &mut terminal, &stop));
    ratatui::try_restore()?;
    ended
}

/// Ends the process when it is to end and does not: what waits for keys never comes back from a terminal that is gone, as after
/// an ssh connection that broke, and takes a whole CPU for it.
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

fn serve(
    browser: &mut Browser<'_>,
    terminal: &mut Terminal<CrosstermBackend<GivesWay>>,
    stop: &AtomicBool,
) -> io::Result<()> {
    let (mut looked, mut rest) = (Instant::now(), REFRESH);
    while !browser.over && !stop.load(Ordering::Relaxed) {
        terminal.draw(|frame| view::draw(browser, frame.area(), frame.buffer_mut()))?;
        // A key goes before what is still to be read.
        while !event::poll(Duration::ZERO)? && browser.step()? {
            if looked.elapsed() > REFRESH {
                break;
            }
        }
        let wait = if browser.is_busy() { Duration::ZERO } else { REFRESH };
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
            rest = REFRESH.max(REST_PER_LOOK * (looked - begun));
        }
    }
    Ok(())
}

/// The screen after some keys, as text.
fn screen(browser: &mut Browser<'_>, keys: &[KeyCode], area: Rect) -> io::Result<Vec<String>> {
    let mut buffer = Buffer::empty(area);
    for key in [None].into_iter().chain(keys.iter().map(Some)) {
        if let Some(&key) = key {
            browser.key(KeyEvent::from(key));
        }
        buffer.reset();
        view::draw(browser, area, &mut buffer);
        while browser.step()? {}
    }
    buffer.reset();
    view::draw(browser, area, &mut buffer);
    let lines = buffer.content().chunks(area.width.into());
    let text = |line: &[Cell]| line.iter().map(Cell::symbol).collect::<String>();
    Ok(lines.map(|line| text(line).trim_end().to_owned()).collect())
}
