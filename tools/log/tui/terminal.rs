//! Draws on the terminal line by line. The terminal type of ratatui clears and compares whole
//! screens at once, which would delay a node on the same CPU by 0.2 ms.

use std::io::{self, Write};

use ratatui::backend::{Backend, CrosstermBackend};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

use quorate::io::process::background;

/// A terminal whose cursor is hidden until this value is dropped.
pub(super) struct Terminal<W: Write> {
    backend: CrosstermBackend<GivesWay<W>>,
    area: Rect,
    /// The lines that are currently displayed.
    shown: Vec<Buffer>,
}

impl<W: Write> Terminal<W> {
    pub(super) fn new(out: W) -> io::Result<Self> {
        let mut backend = CrosstermBackend::new(GivesWay(out));
        backend.hide_cursor()?;
        Ok(Self { backend, area: Rect::ZERO, shown: Vec::new() })
    }

    /// Writes the cells that have changed. `lines` are the lines of `area`, from top to bottom.
    pub(super) fn show(
        &mut self,
        area: Rect,
        lines: impl Iterator<Item = Buffer>,
    ) -> io::Result<()> {
        if area != self.area {
            self.backend.clear()?;
            self.shown.clear();
            self.area = area;
        }
        for (number, line) in lines.enumerate() {
            if number == self.shown.len() {
                self.shown.push(Buffer::empty(line.area));
            }
            background::give_way();
            let changes = self.shown[number].diff(&line);
            if !changes.is_empty() {
                self.backend.draw(changes.into_iter())?;
            }
            self.shown[number] = line;
        }
        Backend::flush(&mut self.backend)
    }
}

impl<W: Write> Drop for Terminal<W> {
    fn drop(&mut self) {
        // The terminal may be gone, so ignore an error.
        let _ = self.backend.show_cursor();
    }
}

struct GivesWay<W>(W);

impl<W: Write> Write for GivesWay<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        background::give_way();
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test that cannot go on has failed
mod tests {
    use super::*;
    use ratatui::style::Style;

    /// Returns the output for drawing these screens in turn. Each is a width and two lines of text.
    fn written(screens: &[(u16, [&str; 2])]) -> String {
        let mut out = Vec::new();
        let mut terminal = Terminal::new(&mut out).unwrap();
        for (columns, texts) in screens {
            let area = Rect::new(0, 0, *columns, 2);
            let lines = area.rows().zip(texts).map(|(line, text)| {
                let mut cells = Buffer::empty(line);
                cells.set_string(0, line.y, text, Style::new());
                cells
            });
            terminal.show(area, lines).unwrap();
        }
        drop(terminal);
        let text = String::from_utf8(out).unwrap();
        text.strip_suffix("\x1b[?25h").expect("the cursor is back").to_owned()
    }

    #[test]
    fn only_what_differs_is_written_and_all_of_a_screen_of_another_size() {
        let first = (8, ["one", "three"]);
        let then = |next| written(&[first, next])[written(&[first]).len()..].to_owned();
        assert_eq!(then(first), "");
        assert!(then((8, ["one", "thrEe"])).starts_with("\x1b[2;4HE\x1b["));
        assert!(then((8, ["one", "t"])).starts_with("\x1b[2;2H    \x1b["));
        let wider = then((9, ["one", "three"]));
        assert!(wider.starts_with("\x1b[2J\x1b[1;1Hone") && wider.contains("\x1b[2;1Hthree"));
    }
}
