//! Prints rows with their columns aligned.

use std::io::{self, Write};

use comfy_table::{CellAlignment, Table, presets};

/// Prints a table whose first row holds the headings. The cells must be escaped already.
///
/// # Errors
/// Those of `out`.
pub fn print_table(out: &mut dyn Write, rows: &[impl AsRef<[String]>]) -> io::Result<()> {
    print_aligned(out, rows, |_| false)
}

/// As [`print_table`], but aligns a column to the right if `is_right` accepts its heading.
///
/// # Errors
/// Those of `out`.
pub fn print_aligned(
    out: &mut dyn Write,
    rows: &[impl AsRef<[String]>],
    is_right: impl Fn(&str) -> bool,
) -> io::Result<()> {
    let Some(headings) = rows.first() else { return Ok(()) };
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows.iter().map(AsRef::as_ref));
    for (column, heading) in table.column_iter_mut().zip(headings.as_ref()) {
        column.set_padding((0, 2));
        if is_right(heading) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    writeln!(out, "{}", table.trim_fmt())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_with_wide_characters_and_empty_cells() {
        let rows = [["NAME", "BYTES", "NOTE"], ["東京都", "7", ""], ["a", "10", "x y"]];
        let rows = rows.map(|row| row.map(str::to_owned));
        let mut out = Vec::new();
        print_aligned(&mut out, &rows, |heading| heading == "BYTES").unwrap();
        let expected = "NAME    BYTES  NOTE\n東京都      7\na          10  x y\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
