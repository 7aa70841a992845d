//! Reads rows of comma-, semicolon- or tab-separated values as spreadsheets and editors save them.

use std::borrow::Cow;
use std::io::{Cursor, SeekFrom};

use super::comment;

/// In order of preference.
const SEPARATORS: [char; 3] = [',', ';', '\t'];
/// Title rows that may precede the data.
pub const TITLE_ROWS_MAX: usize = 20;

/// Why a row cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RowError {
    #[error("a double quote is not closed; a quoted field must end on the same line")]
    OpenQuote,
    #[error("the header row has no `{0}` column")]
    MissingColumn(&'static str),
    #[error("the header row has more than one `{0}` column")]
    RepeatedColumn(&'static str),
}

/// The accepted names of a column: lower case, letters only, the usual name first.
pub type Column = &'static [&'static str];

/// Splits the rows of one input, and puts their fields in the expected order.
pub struct Table {
    columns: &'static [Column],
    /// The leading `columns` that every row must have.
    required: usize,
    header: Option<Header>,
    /// The separator of the row that was split last.
    separator: char,
    /// A parser for each of [`SEPARATORS`]. They are kept because building one is slow.
    parsers: [Option<csv::Reader<Cursor<Vec<u8>>>>; 3],
}

struct Header {
    separator: char,
    /// For each expected column, its index in the file.
    places: Vec<Option<usize>>,
    width: usize,
    /// It was found in a comment.
    commented: bool,
}

impl Table {
    #[must_use]
    pub fn new(columns: &'static [Column], required: usize) -> Self {
        Self { columns, required, header: None, separator: ',', parsers: [None, None, None] }
    }

    #[must_use]
    pub fn separator(&self) -> char {
        self.separator
    }

    /// Whether the required columns come first, in the expected order.
    #[must_use]
    pub fn is_in_order(&self) -> bool {
        let in_order = |header: &Header| (0..self.required).all(|at| header.places[at] == Some(at));
        self.header.as_ref().is_none_or(in_order)
    }

    /// Splits a line that [`clean`] returned. Fields are unquoted and trimmed, and empty fields at
    /// the end are dropped, so an empty row has none.
    pub fn split(&mut self, line: &str) -> Result<Vec<String>, RowError> {
        let fixed = self.header.as_ref().map(|header| header.separator);
        let fixed = fixed.filter(|separator| line.contains(*separator));
        self.separator = fixed.unwrap_or_else(|| guess_separator(line));
        let mut fields = self.parse(line);
        if !line.matches('"').count().is_multiple_of(2)
            && line.split(self.separator).any(|field| field.trim_start().starts_with('"'))
        {
            return Err(RowError::OpenQuote);
        }
        if self.separator == '\t' && fixed.is_none() {
            fields.retain(|field| !field.is_empty()); // tabs that indent or align
        }
        while fields.last().is_some_and(String::is_empty) {
            fields.pop();
        }
        Ok(fields)
    }

    fn parse(&mut self, line: &str) -> Vec<String> {
        let index = SEPARATORS.iter().position(|known| *known == self.separator).unwrap_or(0);
        let parser = self.parsers[index].get_or_insert_with(|| {
            let mut builder = csv::ReaderBuilder::new();
            builder.has_headers(false).flexible(true).delimiter(self.separator as u8);
            builder.from_reader(Cursor::default())
        });
        line.as_bytes().clone_into(parser.get_mut().get_mut());
        let mut record = csv::StringRecord::new();
        let rewound = parser.seek_raw(SeekFrom::Start(0), csv::Position::new());
        rewound.and_then(|()| parser.read_record(&mut record)).expect("UTF-8 in memory");
        record.iter().map(|field| unquote(field.trim()).trim().to_owned()).collect()
    }

    /// Adopts `fields` as the header if they name the columns, and returns the names it does not
    /// know. Returns `None` for any other row.
    pub fn read_header(&mut self, fields: &[String]) -> Result<Option<Vec<String>>, RowError> {
        let known: Vec<_> = fields.iter().map(|field| self.column_named(field)).collect();
        // One name is enough where it stands in place of the last required value, a number.
        let last = self.required - 1;
        let named = known.iter().flatten().count() > 1 || known.get(last) == Some(&Some(last));
        if !named || fields.iter().any(|field| is_number(field)) {
            return Ok(None);
        }
        // Optional columns may be left out, so their order does not count.
        let in_place = |at: usize, column: usize| column == at || column.min(at) >= self.required;
        let in_order =
            known.iter().enumerate().all(|(at, it)| it.is_none_or(|it| in_place(at, it)));
        let mut places = Vec::new();
        for (column, names) in self.columns.iter().enumerate() {
            let mut found = (0..fields.len()).filter(|at| known[*at] == Some(column));
            let required = column < self.required;
            places.push(match (found.next(), found.next()) {
                (Some(_), Some(_)) => return Err(RowError::RepeatedColumn(names[0])),
                // The known names confirm the usual order, so this one is only spelled otherwise.
                (None, _) if required && in_order && column < fields.len() => Some(column),
                (None, _) if required => return Err(RowError::MissingColumn(names[0])),
                (place, _) => place,
            });
        }
        let unused = fields.iter().enumerate().filter(|(at, _)| !places.contains(&Some(*at)));
        let unknown = unused.map(|(_, name)| name.clone()).collect();
        self.header = Some(Header {
            separator: self.separator,
            places,
            width: fields.len(),
            commented: false,
        });
        Ok(Some(unknown))
    }

    /// Adopts a comment as the header if it lists the columns in another order, as `numpy.savetxt`
    /// writes it. A header row that is not a comment takes precedence.
    pub fn read_commented_header(&mut self, line: &str) -> Result<(), RowError> {
        let text = line.trim_start_matches(['\u{FEFF}', ' ', '\t']);
        if !text.starts_with('#') || self.header.as_ref().is_some_and(|header| !header.commented) {
            return Ok(());
        }
        let mut fields = self.split(&clean(text.trim_start_matches('#'))).unwrap_or_default();
        if let [only] = &fields[..]
            && only.split_whitespace().all(|word| self.column_named(word).is_some())
        {
            fields = only.split_whitespace().map(str::to_owned).collect();
        }
        let known: Vec<_> = fields.iter().map(|field| self.column_named(field)).collect();
        let in_order = known.iter().enumerate().all(|(at, it)| it.is_none_or(|it| it == at));
        let lists_columns = 2 * known.iter().flatten().count() > self.required;
        if lists_columns && !(in_order && self.header.is_none()) {
            self.read_header(&fields)?;
            if let Some(header) = &mut self.header {
                header.commented = true;
            }
        }
        Ok(())
    }

    fn column_named(&self, field: &str) -> Option<usize> {
        let name = field.split(['(', '[']).next().unwrap_or(field); // "Time (sec)"
        let letters = name.chars().filter(|character| character.is_alphanumeric());
        let name = letters.collect::<String>().to_lowercase();
        self.columns.iter().position(|names| names.contains(&name.as_str()))
    }

    /// Takes the value of a column that only a header can name, and leaves its field empty.
    pub fn take(&self, column: usize, fields: &mut [String]) -> Option<String> {
        let at = self.header.as_ref()?.places[column]?;
        fields.get_mut(at).map(core::mem::take).filter(|value| !value.is_empty())
    }

    /// Returns the fields in the expected order. Fields beyond the header's width follow them.
    pub fn arrange<'a>(&self, fields: &'a [String]) -> Vec<&'a str> {
        let Some(header) = &self.header else { return fields.iter().map(String::as_str).collect() };
        let named = header.places.iter().flatten().map(|at| fields.get(*at).map_or("", |it| it));
        let mut row: Vec<_> = named.collect();
        row.extend(fields.iter().skip(header.width).map(String::as_str));
        while row.last().is_some_and(|field| field.is_empty()) {
            row.pop();
        }
        row
    }
}

/// Picks the separator that yields the most non-empty fields.
fn guess_separator(line: &str) -> char {
    let fields = |separator: &char| {
        let (mut quoted, mut filled, mut count) = (false, false, 0);
        for character in line.chars() {
            quoted ^= character == '"';
            count += usize::from(!filled && character.is_alphanumeric());
            filled = (filled || character.is_alphanumeric()) && (quoted || character != *separator);
        }
        (count, line.contains(*separator))
    };
    SEPARATORS.into_iter().rev().max_by_key(fields).unwrap_or(',')
}

/// Removes quotes that the CSV parser keeps because a space precedes them.
fn unquote(field: &str) -> &str {
    field.strip_prefix('"').and_then(|field| field.strip_suffix('"')).unwrap_or(field)
}

/// Replaces typographic and full-width characters with ASCII, and removes the comment. Lines that
/// carry no data (a Markdown fence, Excel's `sep=;`) become empty.
#[must_use]
pub fn clean(line: &str) -> Cow<'_, str> {
    let plain = |character| match character {
        '\u{FEFF}' | '\u{200B}'..='\u{200F}' | '\u{2060}' | '\u{1A}' => None,
        '\u{2010}'..='\u{2013}' | '\u{2212}' => Some('-'),
        '\u{201C}' | '\u{201D}' => Some('"'),
        '\u{FF01}'..='\u{FF5E}' => char::from_u32(character as u32 - 0xFEE0),
        _ if character != '\t' && character.is_whitespace() => Some(' '),
        _ => Some(character),
    };
    let data_bytes = |line: &str| {
        let start = line.trim_start().trim_start_matches('"');
        let hint = start.starts_with("sep=") && start.trim_end().len() <= "sep=;\"".len();
        if hint || start.starts_with("```") { 0 } else { comment::strip(line.as_bytes()).len() }
    };
    if line.chars().all(|character| plain(character) == Some(character)) {
        return line[..data_bytes(line)].into();
    }
    let mut line: String = line.chars().filter_map(plain).collect();
    line.truncate(data_bytes(&line));
    line.into()
}

/// Whether a field looks like a number, in any notation.
#[must_use]
pub fn is_number(field: &str) -> bool {
    let digits = field.trim_start_matches(['-', '+']);
    digits.starts_with(|first: char| first.is_ascii_digit())
        && digits.replace(',', ".").parse::<f64>().is_ok()
}

/// Rewrites `12.0`, `+12` and `1.2e1` as `12`. Returns anything else unchanged, for the caller to
/// refuse: `1.000` may mean a thousand, and `1.61E+07` has probably lost digits.
pub fn plain_number(field: &str) -> Cow<'_, str> {
    let rewritten = || {
        let (sign, unsigned) = match field.strip_prefix('-') {
            Some(unsigned) => ("-", unsigned),
            None => ("", field.strip_prefix('+').unwrap_or(field)),
        };
        let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, Some(exponent.parse::<u8>().ok()?)),
            None => (unsigned, None),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
        if whole.is_empty() || !digits || (exponent.is_none() && may_be_grouped(mantissa)) {
            return None;
        }
        let (shifted, fraction) = fraction.split_at_checked(exponent.unwrap_or(0).into())?;
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        Some(format!("{sign}{whole}{shifted}{point}{fraction}"))
    };
    if field.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') {
        return field.into();
    }
    rewritten().map_or(field.into(), Cow::Owned)
}

/// Whether the point or comma in a number such as `34.200` could be a thousands separator.
#[must_use]
pub fn may_be_grouped(number: &str) -> bool {
    number.split_once(['.', ',']).is_some_and(|(whole, rest)| whole.len() <= 3 && rest.len() == 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[&["host", "name"], &["port"], &["role"]];

    fn split(line: &str) -> Result<Vec<String>, RowError> {
        Table::new(COLUMNS, 2).split(&clean(line))
    }

    #[test]
    fn every_form_of_a_row_gives_the_same_fields() {
        for line in [
            "a,1",
            " a ; 1 ;;",
            "\ta\t\t1\t",
            "a,\t\t1",
            "a\t,\t1",
            "\"a\",\"1\",\"\"",
            "\"a\", \"1\"",
            "\u{201C}a\u{201D}\u{FF0C}\u{A0}\u{FF11}\u{200B} # one; two; three",
        ] {
            assert_eq!(split(line).expect(line), ["a", "1"], "{line}");
        }
        assert_eq!(split("1,5;\"a;b,c,d\";2").expect("valid"), ["1,5", "a;b,c,d", "2"]);
        assert_eq!(split("a,\"1"), Err(RowError::OpenQuote));
    }

    #[test]
    fn rows_without_data_have_no_fields() {
        for line in ["", " \t ", ",,,", ";;", "\"\",\"\"", "# a,1", "sep=;", "```csv", "\u{1A}"] {
            assert_eq!(split(line), Ok(Vec::new()), "{line:?}");
        }
    }

    #[test]
    fn a_header_orders_the_columns() {
        let arranged = |header: &str, row: &str| {
            let mut table = Table::new(COLUMNS, 2);
            let header = table.split(header)?;
            let unknown = table.read_header(&header)?.expect("a header");
            let row = table.split(row)?;
            Ok((table.arrange(&row).join("|"), unknown.join("|")))
        };
        let read = |row: &str, unknown: &str| Ok((row.to_owned(), unknown.to_owned()));
        assert_eq!(arranged("Port (UDP);Rack;HOST", "1;x, y, z, w;a"), read("a|1", "Rack"));
        assert_eq!(arranged("role\tport\thost", "\t1\ta"), read("a|1", ""));
        assert_eq!(arranged("host,port", "a,1,b"), read("a|1|b", ""));
        assert_eq!(arranged("Rechner,port", "a,1,b"), read("a|1|b", ""));
        assert_eq!(arranged("role,port,x", ""), Err(RowError::MissingColumn("host")));
        assert_eq!(arranged("name,host,port", ""), Err(RowError::RepeatedColumn("host")));
    }

    #[test]
    fn only_exact_numbers_are_rewritten() {
        for (field, plain) in [
            ("12.0", "12"),
            ("+12", "12"),
            ("-1.00", "-1"),
            ("5000.000", "5000"),
            ("3.42000042E+04", "34200.0042"),
            ("1.611357500000000000e+07", "16113575"),
        ] {
            assert_eq!(plain_number(field), plain);
        }
        for field in ["1.000", "1.61E+07", "1e-3", "1,000", ".5", "NaN", "1.é", ""] {
            assert_eq!(plain_number(field), field);
        }
    }
}
