//! The browser's state and key handling, independent of any terminal or clock.
//!
//! The log is loaded around the selected entry, at most one segment per [`Browser::step`]. Keys
//! therefore stay responsive even if a filter matches very few entries.

use core::ops::ControlFlow;
use std::io;

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use regex::bytes::Regex;

use quorate::frame::{Kind, Predecessor};
use quorate::io::log_reader::LogReader;
use quorate::io::process::background;
use quorate::journal::segment::reader::Found;
use quorate::text::escape;
use quorate::types::{Position, Sequence};

use super::view::{self, Line};
use crate::decode::Commands;
use crate::get::whole;
use crate::list::starts;
use crate::parse::{number, time};
use crate::pattern::pattern;
use crate::problem::{Problem, What};
use crate::walk::{Step, Why, walk};

/// The most list items kept in memory. Distant ones are dropped, and read again when needed.
const ITEMS_MAX: usize = 1 << 20;
/// How far before the target of a jump reading starts. Reading the whole segment would take seconds
/// next to a running node.
const NEAR_BYTES: u64 = 1 << 20;

/// One line of the list.
#[derive(Clone)]
pub(super) enum Item {
    /// The entry that follows this predecessor.
    Entry(Predecessor),
    Problem(Box<Problem>),
}

/// What a text is being typed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prompt {
    Filter,
    Sequence,
    Position,
    Time,
}

/// What fills the screen.
pub(super) enum Screen {
    List,
    /// The details of one entry, scrolled to line `from`.
    Entry {
        lines: Vec<String>,
        from: usize,
    },
    Help,
}

/// The state of the screen.
pub(super) struct Browser<'a> {
    reader: LogReader,
    show: Commands<'a>,
    pub(super) path: String,
    pub(super) items: Vec<Item>,
    items_max: usize,
    near_bytes: u64,
    pub(super) selected: usize,
    /// The index of the first visible item.
    pub(super) top: usize,
    /// The number of visible lines.
    height: usize,
    /// The start of the loaded part of the log.
    low: Position,
    /// The end of the loaded part of the log.
    high: Predecessor,
    /// The lines that the selection still has to move. Negative values move it up.
    going: isize,
    /// Select the first entry at or after this position, once it is loaded.
    seeking: Option<Position>,
    pub(super) follow: bool,
    pub(super) filter: Option<(String, Regex)>,
    pub(super) prompt: Option<(Prompt, String)>,
    pub(super) screen: Screen,
    pub(super) message: String,
    pub(super) over: bool,
}

impl<'a> Browser<'a> {
    /// Creates a browser that starts at the end of the log.
    pub(super) fn new(reader: LogReader, path: String, show: Commands<'a>) -> Self {
        let high = reader.before();
        let mut browser = Self {
            reader,
            show,
            path,
            items: Vec::new(),
            items_max: ITEMS_MAX,
            near_bytes: NEAR_BYTES,
            selected: 0,
            top: 0,
            height: 1,
            low: high.position,
            high,
            going: 0,
            seeking: None,
            follow: false,
            filter: None,
            prompt: None,
            screen: Screen::List,
            message: String::new(),
            over: false,
        };
        browser.go_to(Position(u64::MAX));
        browser
    }

    /// Sets the number of visible lines.
    pub(super) fn resize(&mut self, height: usize) {
        self.height = height.max(1);
        self.settle();
    }

    /// Reads one more piece of the log, if one is needed. Returns false if there was nothing to do.
    pub(super) fn step(&mut self) -> io::Result<bool> {
        if let Some(position) = self.seeking {
            let place = self.items.partition_point(|item| place_of(item) < position);
            if place < self.items.len() || !self.read_on()? {
                self.seeking = None;
                self.selected = place.min(self.items.len().saturating_sub(1));
                self.top = self.selected;
                self.settle();
            }
            return Ok(true);
        }
        let wanted = self.selected.saturating_add_signed(self.going);
        if self.going < 0 && self.selected < self.going.unsigned_abs() && self.read_back()? {
            return Ok(true);
        }
        if wanted + 1 >= self.items.len() && self.going >= 0 && self.read_on()? {
            return Ok(true);
        }
        // If the list does not fill the screen, load earlier entries.
        if self.items.len() < self.height && self.read_back()? {
            return Ok(true);
        }
        let moved = self.going != 0;
        self.going = 0;
        self.selected = wanted.min(self.items.len().saturating_sub(1));
        self.settle();
        Ok(moved)
    }

    /// Checks whether the log has grown. In follow mode, moves the selection to its end.
    pub(super) fn refresh(&mut self) {
        if let Err(error) = self.reader.keep_up() {
            self.message = error.to_string();
        }
        if self.follow {
            self.going = isize::MAX;
        }
    }

    /// Scrolls so that the selected item is visible.
    fn settle(&mut self) {
        let last = self.items.len().saturating_sub(self.height);
        self.top = self
            .top
            .min(self.selected)
            .min(last)
            .max((self.selected + 1).saturating_sub(self.height));
    }

    /// Reloads the list from shortly before `position`, or from the start of its segment if that
    /// point is unreadable.
    fn go_to(&mut self, position: Position) {
        let starts = starts(&self.reader);
        let below = starts.iter().rfind(|start| start.position <= position);
        let mut start = below.or(starts.first()).copied().unwrap_or(self.high);
        let near = Position(position.min(self.reader.limit()).0.saturating_sub(self.near_bytes));
        if near > start.position && matches!(self.reader.go_near(near), Ok(true)) {
            start = self.reader.before();
        }
        (self.low, self.high) = (start.position, start);
        self.items.clear();
        (self.selected, self.top, self.going) = (0, 0, 0);
        self.seeking = Some(position);
    }

    /// Loads up to one segment before the loaded part. Returns false at the start of the log.
    fn read_back(&mut self) -> io::Result<bool> {
        let below = starts(&self.reader);
        let Some(&start) = below.iter().rfind(|start| start.position < self.low) else {
            return Ok(false);
        };
        let (mut items, _) = self.read(start, self.low)?;
        (self.selected, self.top) = (self.selected + items.len(), self.top + items.len());
        items.append(&mut self.items);
        self.items = items;
        self.low = start.position;
        if self.items.len() > self.items_max && self.selected < self.items_max / 2 {
            // Drop the newest items. They are read again from `high` when needed.
            if let Item::Entry(before) = self.items[self.items_max] {
                self.items.truncate(self.items_max);
                self.high = before;
            }
        }
        Ok(true)
    }

    /// Loads entries up to the start of the next segment. Returns false at the end of the log.
    fn read_on(&mut self) -> io::Result<bool> {
        let above = starts(&self.reader);
        let next = above.iter().find(|start| start.position > self.high.position);
        let until = next.map_or(Position(u64::MAX), |start| start.position);
        let before = self.high;
        let (mut items, end) = self.read(before, until)?;
        if let Some(Item::Problem(problem)) = items.pop_if(|item| is_cut(item)) {
            self.message = problem.to_string();
            self.items.extend(items);
            self.items.retain(|item| place_of(item) < end.position);
            self.selected = self.selected.min(self.items.len().saturating_sub(1));
            (self.low, self.high) = (self.low.min(end.position), end);
            self.settle();
            return Ok(true);
        }
        let grown = end.position > before.position;
        // If the log ends in an unreadable range, every call finds that problem again. List it only
        // once.
        if grown || self.items.last().map(place_of) != Some(before.position) {
            self.items.extend(items);
        }
        self.high = end;
        self.let_go_behind();
        Ok(grown)
    }

    /// Drops the oldest items, so that memory stays bounded while following a log.
    fn let_go_behind(&mut self) {
        if self.items.len() <= self.items_max {
            return;
        }
        let wanted = self.selected.saturating_add_signed(self.going).min(self.items.len());
        let far = wanted.saturating_sub(self.items_max / 2);
        if far > 0 {
            self.items.drain(..far);
            self.low = place_of(&self.items[0]);
            // Dropped items after the selection count as lines already moved.
            self.going -= far.saturating_sub(self.selected).cast_signed();
            self.selected = self.selected.saturating_sub(far);
            self.top = self.top.saturating_sub(far);
        }
    }

    /// Reads the entries between `before` and `until` that match the filter. Also returns where
    /// reading stopped.
    fn read(
        &mut self,
        before: Predecessor,
        until: Position,
    ) -> io::Result<(Vec<Item>, Predecessor)> {
        self.reader.restart(before);
        let (mut items, mut reached) = (Vec::new(), before);
        let (filter, show) = (&self.filter, self.show);
        let end = walk(&mut self.reader, |step| {
            match step {
                Step::Frame(before, ..) if before.position >= until => {
                    reached = before;
                    return Ok(ControlFlow::Break(()));
                }
                Step::Problem(problem) if problem.from >= until => {
                    return Ok(ControlFlow::Break(()));
                }
                Step::Problem(problem) => items.push(Item::Problem(problem.clone().into())),
                Step::Frame(before, found, after) => {
                    let wanted = found.header.kind() != Some(Kind::Padding)
                        && filter.as_ref().is_none_or(|(_, filter)| {
                            filter.is_match(view::text(&found, show).as_bytes())
                        });
                    if wanted {
                        items.push(Item::Entry(before));
                    }
                    reached = after;
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        // Unless the walk stopped at `until`, use its own end, which accounts for skipped damage.
        let reached = if end.why == Why::Enough { reached } else { end.at };
        Ok((items, reached))
    }

    /// Reads a listed entry from the log again, and passes it to `act`. `None` if it cannot be
    /// read.
    fn with_entry<T>(
        &mut self,
        before: Predecessor,
        act: impl FnOnce(&Found<'_>) -> T,
    ) -> Option<T> {
        // Visible entries are usually consecutive, so avoid a restart that would discard the read
        // buffer.
        if self.reader.before() != before {
            self.reader.restart(before);
        }
        background::give_way();
        self.reader.next_frame().ok().flatten().map(|found| act(&found))
    }

    /// The visible lines of the list.
    pub(super) fn lines(&mut self) -> Vec<Line> {
        let last = self.items.len().min(self.top + self.height);
        let seen = self.items.get(self.top..last).unwrap_or_default().to_vec();
        let show = self.show;
        let mut line = |item: &Item| match item {
            Item::Entry(before) => self.with_entry(*before, |found| Line::of(found, show)),
            Item::Problem(problem) => Some(Line::problem(problem)),
        };
        seen.iter().map(|item| line(item).unwrap_or_else(Line::gone)).collect()
    }

    /// Handles a key press.
    pub(super) fn key(&mut self, key: KeyEvent) {
        self.message.clear();
        if key.modifiers.contains(KeyModifiers::CONTROL) && key.code == KeyCode::Char('c') {
            self.over = true;
        } else if let Some((prompt, text)) = self.prompt.take() {
            self.type_on(prompt, text, key.code);
        } else {
            match core::mem::replace(&mut self.screen, Screen::List) {
                Screen::List => self.list_key(key.code),
                Screen::Help => {}
                Screen::Entry { lines, from } => self.entry_key(key.code, lines, from),
            }
        }
    }

    fn list_key(&mut self, key: KeyCode) {
        let page = self.height.cast_signed();
        let going = match key {
            KeyCode::Up | KeyCode::Char('k') => -1,
            KeyCode::Down | KeyCode::Char('j') => 1,
            KeyCode::PageUp | KeyCode::Char('b') => -page,
            KeyCode::PageDown | KeyCode::Char(' ') => page,
            _ => 0,
        };
        if going != 0 {
            // Moving the selection ends follow mode, and cancels a pending jump.
            (self.going, self.follow, self.seeking) = (going, false, None);
            return;
        }
        let prompt = |prompt| Some((prompt, String::new()));
        match key {
            KeyCode::Char('q') | KeyCode::Esc => self.over = true,
            KeyCode::Home | KeyCode::Char('g') => self.go_to(Position(0)),
            KeyCode::End | KeyCode::Char('G') => self.go_to(Position(u64::MAX)),
            KeyCode::Char('f') => self.follow = !self.follow,
            KeyCode::Char('?' | 'h') => self.screen = Screen::Help,
            KeyCode::Char('/') => self.prompt = prompt(Prompt::Filter),
            KeyCode::Char('s' | ':') => self.prompt = prompt(Prompt::Sequence),
            KeyCode::Char('p') => self.prompt = prompt(Prompt::Position),
            KeyCode::Char('t') => self.prompt = prompt(Prompt::Time),
            KeyCode::Enter => self.open(),
            _ => {}
        }
    }

    /// Opens the detail screen for the selected item.
    fn open(&mut self) {
        let lines = match self.items.get(self.selected).cloned() {
            None => return,
            Some(Item::Problem(problem)) => vec![problem.to_string()],
            Some(Item::Entry(before)) => {
                let place = self.reader.place_of(before.position);
                let place = place.map(|(path, offset)| (path.display().to_string(), offset));
                let show = Commands { whole: true, ..self.show };
                let (mut text, mut ignored) = (Vec::new(), self.reader.ignored_commands());
                let shown = self
                    .with_entry(before, |found| whole(&mut text, show, found, place, &mut ignored));
                match shown {
                    Some(Ok(())) => {
                        // Without its indentation, a line of the hex dump fits in 80 columns.
                        let text = String::from_utf8_lossy(&text);
                        text.lines().map(|line| line.trim_start().to_owned()).collect()
                    }
                    _ => vec![view::GONE.to_owned()],
                }
            }
        };
        self.screen = Screen::Entry { lines, from: 0 };
    }

    fn entry_key(&mut self, key: KeyCode, lines: Vec<String>, from: usize) {
        let last = lines.len().saturating_sub(self.height);
        let from = match key {
            KeyCode::Up | KeyCode::Char('k') => from.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => from + 1,
            KeyCode::PageUp | KeyCode::Char('b') => from.saturating_sub(self.height),
            KeyCode::PageDown | KeyCode::Char(' ') => from + self.height,
            // Back to the list, where it was.
            _ => return,
        };
        self.screen = Screen::Entry { lines, from: from.min(last) };
    }

    fn type_on(&mut self, prompt: Prompt, mut text: String, key: KeyCode) {
        match key {
            KeyCode::Esc => return,
            KeyCode::Enter => return self.enter(prompt, &text),
            KeyCode::Backspace => drop(text.pop()),
            KeyCode::Char(letter) => text.push(letter),
            _ => {}
        }
        self.prompt = Some((prompt, text));
    }

    /// Applies the text that was entered at a prompt.
    fn enter(&mut self, prompt: Prompt, text: &str) {
        self.follow = false;
        let wrong = |what: &str| format!("{}: {what}", escape::quoted(text));
        match prompt {
            Prompt::Filter => match pattern(text) {
                Ok(filter) => {
                    let here = self.items.get(self.selected).map_or(Position(0), place_of);
                    self.filter = (!text.is_empty()).then(|| (text.to_owned(), filter));
                    self.go_to(here);
                }
                Err(error) => self.message = wrong(&error),
            },
            Prompt::Sequence | Prompt::Position => {
                let Some(number) = number(text) else {
                    self.message = wrong("expected a number");
                    return;
                };
                if prompt == Prompt::Sequence {
                    // Ignore a seek error. The list shows the unreadable range as a problem.
                    let _ = self.reader.seek_sequence(Sequence(number));
                    self.go_to(self.reader.before().position);
                } else {
                    self.go_to(Position(number));
                }
            }
            Prompt::Time => match time(text) {
                Ok(time) => {
                    let _ = self.reader.seek_time(time);
                    self.go_to(self.reader.before().position);
                }
                Err(error) => self.message = wrong(&error),
            },
        }
    }

    /// Whether something is still being read.
    pub(super) fn is_busy(&self) -> bool {
        self.seeking.is_some() || self.going != 0
    }
}

fn is_cut(item: &Item) -> bool {
    matches!(item, Item::Problem(problem) if problem.what == What::Cut)
}

fn place_of(item: &Item) -> Position {
    match item {
        Item::Entry(before) => before.position,
        Item::Problem(problem) => problem.from,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::EVERYTHING;
    use crate::log_files::{Folder, Log, go_on, live};
    use quorate::io::log_reader::ReadOptions;

    fn selected(browser: &mut Browser<'_>) -> u64 {
        while browser.step().unwrap() {}
        let Item::Entry(before) = browser.items[browser.selected] else { panic!("it is whole") };
        before.sequence.next().0
    }

    #[test]
    fn a_jump_reads_what_is_near_and_the_rest_of_the_segment_when_it_is_looked_at() {
        let (folder, made) = (Folder::new(), Log::with_commands(600));
        made.write(&folder.0, made.tail.position);
        let reader = LogReader::open(&folder.0, ReadOptions::default()).unwrap();
        let mut browser = Browser::new(reader, String::new(), Commands::PLAIN);
        browser.near_bytes = 1000;
        browser.key(KeyCode::End.into());
        assert_eq!(selected(&mut browser), 602);
        assert!(made.starts.len() == 1 && browser.items.len() < 20, "{}", browser.items.len());
        for sequence in (1..602).rev() {
            browser.key(KeyCode::Up.into());
            assert_eq!(selected(&mut browser), sequence);
        }
    }

    #[test]
    fn entries_that_the_node_cuts_leave_the_list() {
        let (folder, before) = (Folder::new(), Log::with_commands(20));
        let words = live(&folder.0, &before, before.position_of(13));
        let reader = LogReader::open(&folder.0, EVERYTHING).unwrap();
        let mut browser = Browser::new(reader, String::new(), Commands::PLAIN);
        browser.follow = true;
        assert_eq!(selected(&mut browser), 22);
        let mut after = Log::with_commands(12);
        after.start_term(2);
        go_on(&folder.0, &words, &after, before.position_of(13));
        browser.refresh();
        assert_eq!(selected(&mut browser), 15);
        let places = after.before.iter().map(|before| before.position);
        assert!(browser.items.iter().map(place_of).eq(places));
        assert!(browser.message.starts_with("cut at "), "{}", browser.message);
    }

    #[test]
    fn following_keeps_only_so_many_entries_and_the_others_are_read_again() {
        let (folder, mut made) = (Folder::new(), Log::with_commands(20));
        made.write(&folder.0, made.tail.position);
        let reader = LogReader::open(&folder.0, EVERYTHING).unwrap();
        let mut browser = Browser::new(reader, String::new(), Commands::PLAIN);
        (browser.items_max, browser.follow) = (100, true);
        for round in 0..10 {
            (0..333).for_each(|number| made.command(2, 21 + 333 * round + number, b"x"));
            made.write(&folder.0, made.tail.position);
            browser.refresh();
            assert_eq!(selected(&mut browser), made.tail.sequence.0);
            assert!(round == 0 || browser.items.len() <= 100, "{}", browser.items.len());
        }
        let last = made.tail.sequence.0;
        let up = (1..last).rev().map(|sequence| (KeyCode::Up, sequence));
        for (key, sequence) in up.chain((2..=last).map(|sequence| (KeyCode::Down, sequence))) {
            browser.key(key.into());
            assert_eq!(selected(&mut browser), sequence);
        }
    }
}
