//! Reads order files, LOBSTER message files and query files as people save them.
//!
//! Each line is rewritten to the plain form of [`super::text`], and parsed there.

use super::text::{Verb, encode_command, encode_query};
use crate::service::line::{Expected, LineError};
use quorate_base::text::escape::quoted;
use quorate_base::text::table::{
    Column, RowError, TITLE_ROWS_MAX, Table, clean, is_number, may_be_grouped, plain_number,
};
use strsim::osa_distance;

/// Longest line, in bytes. A seed of 100 levels needs less than 5 KiB.
pub const LINE_BYTES_MAX: usize = 64 * 1024;

/// The columns of a LOBSTER message. The last one is optional and ignored.
const COLUMNS: &[Column] = &[
    &["time", "seconds", "timestamp", "ts"],
    &["type", "event", "eventtype", "messagetype", "msgtype"],
    &["orderid", "order", "id", "orderno", "ordernumber", "orderref"],
    &["size", "quantity", "qty", "shares", "volume"],
    &["price", "px"],
    &["direction", "tradedirection", "side", "dir"],
    &["mpid", "participant"],
];

/// What a line turned out to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Row {
    /// A command or query, whose bytes were appended.
    Request,
    /// A blank line, a comment or a header row.
    Skipped,
    /// Text above the data. Tell the user that it was skipped.
    Title,
}

/// A line that cannot be read. The message has its number, what was found and what is expected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(transparent)]
pub struct FileError(Cause);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
enum Cause {
    #[error("line {line}: {error}")]
    Row { line: u64, error: RowError },
    #[error("line {line}, {place}: expected {expected}; found {found}")]
    Value { line: u64, place: String, expected: &'static str, found: String },
}

/// The state of reading one input.
pub struct OrderFile {
    table: Table,
    /// Title rows that may still come: none after the header or the first command.
    titles_left: usize,
    /// What is wrong with the first title row, if it was meant as a command.
    title_error: Option<FileError>,
}

impl OrderFile {
    /// Starts an input. Pass `titles: false` for typed input, where every line must be valid.
    #[must_use]
    pub fn new(titles: bool) -> Self {
        let titles_left = if titles { TITLE_ROWS_MAX } else { 0 };
        Self { table: Table::new(COLUMNS, COLUMNS.len() - 1), titles_left, title_error: None }
    }

    /// Reads line `number`, and appends its command to `target`.
    ///
    /// # Errors
    /// The line is invalid. Nothing is appended, and the next line can be read.
    pub fn command(
        &mut self,
        number: u64,
        line: &[u8],
        target: &mut Vec<u8>,
    ) -> Result<Row, FileError> {
        // Most lines are in the plain form already.
        if self.table.is_in_order() && encode_command(number, line, target) == Ok(true) {
            (self.titles_left, self.title_error) = (0, None);
            return Ok(Row::Request);
        }
        let original = String::from_utf8_lossy(line);
        let line = clean(&original);
        let row_error = |error| FileError(Cause::Row { line: number, error });
        let fields = self.table.split(&line).map_err(row_error)?;
        if fields.is_empty() {
            self.table.read_commented_header(&original).map_err(row_error)?;
            return Ok(Row::Skipped);
        }
        let verb = Verb::read(first_word(&fields).as_bytes());
        if verb.is_none() && self.table.read_header(&fields).map_err(row_error)?.is_some() {
            (self.titles_left, self.title_error) = (0, None);
            return Ok(Row::Skipped);
        }
        let plain = match verb {
            Some(Verb::Seed) => self.seed(&fields),
            None if fields.len() > 1 => self.message(&fields, number)?,
            _ => words(&line, &fields),
        };
        let error = match encode_command(number, plain.as_bytes(), target) {
            Ok(true) => {
                (self.titles_left, self.title_error) = (0, None);
                return Ok(Row::Request);
            }
            // A quoted cell that starts with `#` is a comment only if it is alone in its row.
            Ok(false) if fields.len() == 1 => return Ok(Row::Skipped),
            Ok(false) => return Err(bad_time(number, Expected::Seconds.text(), &plain)),
            Err(error) => locate(error, &plain, &original),
        };
        if self.titles_left == 0 || verb.is_some() || looks_like_data(&fields) {
            self.titles_left = 0;
            return Err(error);
        }
        self.titles_left -= 1;
        self.title_error.get_or_insert(error);
        Ok(Row::Title)
    }

    /// Reads line `number`, and appends its query to `target`.
    ///
    /// # Errors
    /// As [`OrderFile::command`].
    pub fn query(
        &mut self,
        number: u64,
        line: &[u8],
        target: &mut Vec<u8>,
    ) -> Result<Row, FileError> {
        let original = String::from_utf8_lossy(line);
        let line = clean(&original);
        let fields = self.table.split(&line);
        let fields = fields.map_err(|error| FileError(Cause::Row { line: number, error }))?;
        if fields.is_empty() {
            return Ok(Row::Skipped);
        }
        let plain = words(&line, &fields);
        let encoded = encode_query(number, plain.as_bytes(), target);
        encoded.map(|()| Row::Request).map_err(|error| locate(error, &plain, &original))
    }

    /// Ends the input.
    ///
    /// # Errors
    /// Title rows were skipped but no data followed, so they were not titles.
    pub fn finish(&mut self) -> Result<(), FileError> {
        self.title_error.take().map_or(Ok(()), Err)
    }

    fn seed(&self, fields: &[String]) -> String {
        let fields = fields.iter().map(String::as_str).skip_while(|field| field.is_empty());
        let mut fields: Vec<_> = fields.collect();
        fields[0] = fields[0]["seed".len()..].trim_start();
        let values = fields.iter().skip(usize::from(fields[0].is_empty()));
        let values: Vec<_> = values.map(|value| self.cell(value)).collect();
        format!("seed {}", values.join(","))
    }

    fn message(&self, fields: &[String], number: u64) -> Result<String, FileError> {
        let mut row = self.table.arrange(fields).into_iter();
        let time = row.next().unwrap_or_default();
        let decimal_comma = self.table.separator() != ',';
        if decimal_comma && may_be_grouped(time) && is_number(time) {
            let expected = "seconds without a possible thousands separator, such as 34200.25";
            return Err(bad_time(number, expected, time));
        }
        let time = if decimal_comma { time.replace(',', ".") } else { time.to_owned() };
        let row: Vec<_> = [&*time].into_iter().chain(row).map(|cell| self.cell(cell)).collect();
        Ok(row.join(","))
    }

    /// A number in its plain form. A comma inside a cell must not become a separator.
    fn cell(&self, cell: &str) -> String {
        match cell.strip_suffix(",0").filter(|_| self.table.separator() != ',') {
            Some(whole) if !whole.contains([',', '.']) => whole.to_owned(),
            _ => plain_number(cell).replace(',', CELL_COMMA),
        }
    }
}

/// Stands for a comma inside a cell. [`clean`] leaves none in the input.
const CELL_COMMA: &str = "\u{FF0C}";

fn first_word(fields: &[String]) -> &str {
    fields.iter().find_map(|field| field.split_whitespace().next()).unwrap_or_default()
}

/// A command in words: the whole line, one cell of a spreadsheet row, or one word in each cell.
fn words(line: &str, fields: &[String]) -> String {
    let cells: Vec<_> = fields.iter().map(String::as_str).filter(|it| !it.is_empty()).collect();
    match cells[..] {
        [only] if line.trim() != only => only.to_owned(),
        [first, _, ..] if first == first_word(fields) => cells.join(" "),
        _ => line.to_owned(),
    }
}

/// Whether a line that does not parse could be a damaged command, rather than a title.
fn looks_like_data(fields: &[String]) -> bool {
    let words: Vec<_> = fields.iter().flat_map(|field| field.split_whitespace()).collect();
    let keyword = |word: &str| ["id", "buy", "sell"].iter().any(|it| word.eq_ignore_ascii_case(it));
    let first = first_word(fields);
    is_number(&fields[0])
        || first.starts_with('#')
        || (resembles_verb(first) && words.iter().any(|word| is_number(word) || keyword(word)))
        || words.iter().filter(|word| is_number(word)).count() >= 3
        || words.windows(2).any(|pair| (keyword(pair[0]) || pair[0] == "@") && is_number(pair[1]))
        || fields.iter().any(|field| field.matches([',', '|']).count() >= 4)
}

/// Whether `word` is a verb with a typing error, or with two in a long verb.
fn resembles_verb(word: &str) -> bool {
    let word = word.to_ascii_lowercase();
    let is_near = |name: &str| osa_distance(&word, name) <= name.len() / 3;
    word.len() < 16 && Verb::ALL.iter().any(|(name, _)| is_near(name))
}

/// Adds the offending text to an error. Its column counts only where the line was not rewritten.
fn locate(error: LineError, plain: &str, original: &str) -> FileError {
    let (before, rest) = plain.split_at_checked(error.column - 1).unwrap_or((plain, ""));
    let verb = plain.split_whitespace().next().and_then(|word| Verb::read(word.as_bytes()));
    let in_row = plain.contains(',') && matches!(verb, None | Some(Verb::Seed));
    let value = rest.strip_prefix(',').filter(|_| error.expected == Expected::End).unwrap_or(rest);
    let found = if in_row { value.split(',').next() } else { value.split_whitespace().next() };
    let place = if original.starts_with(plain) {
        format!("column {}", error.column)
    } else if in_row {
        format!("field {}", plain[..plain.len() - value.len()].matches(',').count() + 1)
    } else {
        format!("word {}", before.split_whitespace().count() + 1)
    };
    let found = describe(&found.unwrap_or_default().replace(CELL_COMMA, ","), rest.is_empty());
    FileError(Cause::Value { line: error.line, place, expected: error.expected.text(), found })
}

fn bad_time(line: u64, expected: &'static str, found: &str) -> FileError {
    let (place, found) = ("field 1".to_owned(), quoted(found));
    FileError(Cause::Value { line, place, expected, found })
}

/// Quotes a value, with the likely cause if a spreadsheet has changed it.
fn describe(value: &str, at_end: bool) -> String {
    let numeric = value.starts_with(|first: char| first.is_ascii_digit());
    let grouped = |rest: &str| rest.bytes().take_while(u8::is_ascii_digit).count() == 3;
    let cause = match value {
        "" if at_end => return "the end of the line".to_owned(),
        "" => return "an empty field".to_owned(),
        _ if value.starts_with('#') => ", a spreadsheet error value",
        _ if is_number(value) && value.contains(['e', 'E']) => {
            ", which may have lost digits; write the number in full"
        }
        _ if numeric && value.split_once([',', '.', ' ']).is_some_and(|it| grouped(it.1)) => {
            "; remove thousands separators"
        }
        _ if numeric && value.contains(',') => "; use a point for decimals",
        _ => "",
    };
    format!("{}{cause}", quoted(value))
}

#[cfg(test)]
mod tests;
