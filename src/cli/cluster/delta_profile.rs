//! Reads Delta Control's variables from `delta.profile`. The file is a shell script, but is never
//! run: a variable that is set in a way that only a shell could evaluate is an error.

use quorate::text::escape;

const PREFIX: &str = "DELTACONTROL_";

/// The result of reading a profile.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    /// Line, name and value, in file order. An `unset` gives an empty value.
    pub(super) assignments: Vec<(usize, String, String)>,
    /// The other `DELTACONTROL_` variables that the file assigns.
    pub(super) ignored: Vec<String>,
}

/// Finds the assignments of `names`. The error has a line number and a message.
pub(super) fn parse(text: &str, names: &[&str]) -> Result<Profile, (usize, String)> {
    let (mut profile, mut depth) = (Profile::default(), 0_usize);
    let text = text.replace("\r\n", "\n").replace(['\u{feff}', '\u{200b}'], "");
    for (line, content) in (1..).zip(text.split(['\n', '\r'])) {
        for statement in statements(content) {
            let first = statement.split_whitespace().next().unwrap_or_default();
            let is_function = first == "{" || statement.ends_with('{');
            if is_function || ["if", "case", "for", "while", "until"].contains(&first) {
                depth += 1;
            } else if ["fi", "esac", "done", "}"].contains(&first) {
                depth = depth.saturating_sub(1);
            }
            let wanted = |name: &str| names.iter().find(|known| known.eq_ignore_ascii_case(name));
            let plain = assignments(statement).filter(|_| depth == 0);
            let Some(plain) = plain else {
                let upper = statement.to_ascii_uppercase();
                let sets = |name: &&&str| {
                    let forms = [format!("{name}="), format!("{name}:="), format!(" {name} ")];
                    forms.iter().any(|form| format!(" {upper} ").contains(form))
                };
                let Some(name) = names.iter().find(sets) else { continue };
                let found = escape::quoted(content.trim());
                let why = format!(
                    "this file is not run by a shell; write {name}=YES or {name}=NO on a line of \
                     its own, outside any condition; found {found}"
                );
                return Err((line, why));
            };
            for (name, value) in plain {
                if let Some(name) = wanted(&name) {
                    profile.assignments.push((line, (*name).to_owned(), value));
                } else if name.starts_with(PREFIX) && !profile.ignored.contains(&name) {
                    profile.ignored.push(name);
                }
            }
        }
    }
    Ok(profile)
}

/// Splits a line at semicolons and drops its comment, except within quotes.
fn statements(line: &str) -> Vec<&str> {
    let (mut found, mut start, mut end, mut quote) = (Vec::new(), 0, line.len(), None);
    let mut after_space = true;
    for (at, c) in line.char_indices() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, ';') => {
                found.push(line[start..at].trim());
                start = at + 1;
            }
            (None, '#') if after_space => {
                end = at;
                break;
            }
            _ => {}
        }
        after_space = c.is_whitespace() || c == ';';
    }
    found.push(line[start..end].trim());
    found
}

/// The names and values of a statement that only assigns, exports or unsets variables.
fn assignments(statement: &str) -> Option<Vec<(String, String)>> {
    let joined = statement.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    let mut words = joined.split_whitespace().peekable();
    let keyword = words.next_if(|word| ["export", "readonly", "unset"].contains(word));
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let mut found = Vec::new();
    for word in words {
        match word.split_once('=') {
            // Joining has turned `A= B=1` into one word.
            Some((name, value)) if is_name(name) && !value.contains('=') => {
                found.push((name.to_owned(), value.trim_matches(['"', '\'']).to_owned()));
            }
            None if keyword == Some("unset") => found.push((word.to_owned(), String::new())),
            None if keyword.is_some() && word.starts_with(PREFIX) => {}
            _ => return None,
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "DELTACONTROL_X";

    fn last(text: &str) -> Result<Option<String>, usize> {
        let profile = parse(&text.replace('@', NAME), &[NAME]).map_err(|(line, _)| line)?;
        Ok(profile.assignments.last().map(|(_, _, value)| value.clone()))
    }

    #[test]
    fn plain_assignments_are_read() {
        for (text, value) in [
            ("@=YES", Some("YES")),
            ("\u{feff}export @=\"YES\"  # DR site; really\r\n", Some("YES")),
            ("A=1\r  @ = 'NO';\r", Some("NO")),
            ("@=NO\n@=YES; export @\n", Some("YES")),
            ("export A=1 @=YES", Some("YES")),
            ("@=YES\nunset @", Some("")),
            ("if [ -d \"$A\" ]; then\n B=1\nfi\nf() {\n :\n}\n@=YES", Some("YES")),
            ("# @=YES\n@_Y=YES\necho \"$@\"\nA=\"x; y\"", None),
        ] {
            assert_eq!(last(text), Ok(value.map(str::to_owned)), "{text}");
        }
    }

    #[test]
    fn assignments_that_need_a_shell_are_refused_with_their_line() {
        for (text, line) in [
            ("if [ $H = dr ]; then\n  export @=YES\nfi", 2),
            ("\n[ $H = dr ] && @=YES", 2),
            ("if true; then @=YES; fi", 1),
            (": ${@:=YES}", 1),
            ("setenv @ YES", 1),
            ("export A= @=YES", 1),
            ("export @ YES", 1),
        ] {
            assert_eq!(last(text), Err(line), "{text}");
        }
    }

    #[test]
    fn other_variables_of_delta_control_are_listed_once() {
        let profile = parse("PATH=/bin\nDELTACONTROL_Y=1\nDELTACONTROL_Y=2", &[NAME]).unwrap();
        assert_eq!(profile.ignored, ["DELTACONTROL_Y"]);
    }
}
