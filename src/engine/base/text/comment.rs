//! Tells `#` comments from the error values of spreadsheets, which also start with `#`.

/// Error values of Excel, `LibreOffice` and Google Sheets, with common translations.
const ERROR_VALUES: &str = "#N/A #VALUE! #REF! #DIV/0! #NAME? #NUM! #NULL! #SPILL! #CALC! #ERROR! \
    #NV #N/D #N/B #I/T #SAKNAS! #Н/Д #YOK #PUUTTUU! #HIÁNYZIK #WERT! #BEZUG! #ZAHL! #ÜBERLAUF! \
    #VALEUR! #NOM? #NOMBRE! #NUL! #VALOR! #NOME? #NÚM! #VALORE! #RIF! #WAARDE! #VERW! #NAAM? \
    #GETAL! #DEEL/0! #VÄRDEFEL! #REFERENS! #NAMN? #VERDI! #VÆRDI! #NAVN? #ARG! #ADR! #NAZWA? \
    #DEĞER! #BAŞV! #AD? #ЗНАЧ! #ССЫЛКА! #ИМЯ? #ДЕЛ/0! #ЧИСЛО! #¡VALOR! #¡REF! #¿NOMBRE? #¡DIV/0!";

/// Returns `line` without its comment. A comment starts with `#` outside double quotes, at the
/// start of the line or after a blank or a separator. An error value is never a comment.
#[must_use]
pub fn strip(line: &[u8]) -> &[u8] {
    let mut quoted = false;
    for (at, &byte) in line.iter().enumerate() {
        quoted ^= byte == b'"';
        let starts_word = at == 0 || b" \t,;".contains(&line[at - 1]);
        if byte == b'#' && !quoted && starts_word && !is_value(&line[at..], at > 0) {
            return &line[..at];
        }
    }
    line
}

/// Whether `rest`, which starts with `#`, starts with the value of a cell.
fn is_value(rest: &[u8], inside_row: bool) -> bool {
    let end = rest.iter().position(|byte| b",;\t".contains(byte)).unwrap_or(rest.len());
    let cell = rest[..end].trim_ascii_end();
    let more_cells = rest[end..].iter().any(u8::is_ascii_alphanumeric);
    let first_word = cell.split(|&byte| byte == b' ').next().unwrap_or(cell);
    // A column that is too narrow shows only hashes. "Order #" is a column name.
    let hashes = cell.iter().all(|&byte| byte == b'#');
    let overflow = hashes && (cell.len() > 2 || (inside_row && cell.len() == end));
    let translated = matches!(cell, [b'#', name @ .., b'!' | b'?']
        if name.iter().all(|byte| !byte.is_ascii_lowercase() && *byte != b' '));
    // Any word in capitals, in place of the time of a LOBSTER message.
    let capitals = cell.len() > 1
        && cell[1..].iter().all(|byte| byte.is_ascii_uppercase() || *byte == b'/' || *byte > 127);
    let is_number = |cell: &&[u8]| cell.trim_ascii().last().is_some_and(u8::is_ascii_digit);
    let numbers = rest.split(|byte| b",;\t".contains(byte)).skip(1).take_while(is_number);
    ERROR_VALUES.split(' ').any(|value| value.as_bytes() == first_word)
        || (capitals && !inside_row && numbers.count() == 5)
        || (more_cells && (overflow || translated))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_are_removed() {
        for (line, kept) in [
            ("# a, b", ""),
            ("#a,5000", ""),
            ("########", ""),
            ("### orders, today", ""),
            ("#\tnote", ""),
            ("#TODO!", ""),
            ("a,5000 # primary, in Oslo", "a,5000 "),
            ("a,5000,#primary", "a,5000,"),
        ] {
            assert_eq!(strip(line.as_bytes()), kept.as_bytes(), "{line}");
        }
    }

    #[test]
    fn error_values_and_other_hashes_stay() {
        for line in [
            "#N/A",
            "#N/A,1,3",
            "#VALUE!;1;3",
            "#WERT!;1;3",
            "########,1,4",
            "a\t5000\t#REF!",
            "new buy 1 @ #N/A id 7",
            "Time,Order #,Size",
            "a,\"rack #3\"",
            "a#b",
        ] {
            assert_eq!(strip(line.as_bytes()), line.as_bytes(), "{line}");
        }
    }
}
