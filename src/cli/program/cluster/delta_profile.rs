//! Reads Delta Control's variables from `delta.profile`. The file is a shell script, but is never
//! run: a variable that is set in a way that only a shell could evaluate is an error.

use quorate_base::text::escape;

use super::shell::{Command, commands};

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
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace(['\u{feff}', '\u{200b}'], "");
    let refuse = |line: usize, name: &str| {
        let found = escape::quoted(text.lines().nth(line - 1).unwrap_or_default().trim());
        let why = format!(
            "this file is not run by a shell; write {name}=YES or {name}=NO on a line of its own, \
             outside any condition, before any return or exit, and with all quotes and blocks of \
             the file closed; found {found}"
        );
        Err((line, why))
    };
    let (mut profile, mut read_only) = (Profile::default(), Vec::new());
    for Command { words, is_certain } in commands(&text) {
        let Some(plain) = assignments(&words).filter(|_| is_certain) else {
            for (line, word) in &words {
                let is_named = |name: &str| unquoted(word).eq_ignore_ascii_case(name);
                if let Some(name) = names.iter().find(|name| is_named(name) || assigns(word, name))
                {
                    return refuse(*line, name);
                }
            }
            continue;
        };
        for (line, name, value) in plain {
            let text = value.as_deref().unwrap_or_default();
            if let Some(hidden) = names.iter().find(|name| assigns(text, name)) {
                return refuse(line, hidden);
            }
            match names.iter().find(|known| known.eq_ignore_ascii_case(&name)) {
                Some(name) if value.is_some() && read_only.contains(name) => {
                    return refuse(line, name);
                }
                Some(name) => {
                    if words[0].1 == "readonly" && !read_only.contains(name) {
                        read_only.push(*name);
                    }
                    profile
                        .assignments
                        .extend(value.map(|value| (line, (*name).to_owned(), value)));
                }
                None if name.starts_with(PREFIX) && !profile.ignored.contains(&name) => {
                    profile.ignored.push(name);
                }
                None => {}
            }
        }
    }
    Ok(profile)
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Whether `text` contains something like an assignment to `name`.
fn assigns(text: &str, name: &str) -> bool {
    let text = text.to_ascii_uppercase().replace(['"', '\''], "");
    text.match_indices(name).any(|(at, _)| {
        let after = &text[at + name.len()..];
        !text[..at].ends_with(is_name_char)
            && ["=", ":=", "+=", "["].iter().any(|sign| after.starts_with(sign))
    })
}

fn unquoted(text: &str) -> &str {
    ['"', '\'']
        .iter()
        .find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote))
        .unwrap_or(text)
}

/// The lines, names and values of a command that only assigns, exports or unsets variables.
fn assignments(words: &[(usize, String)]) -> Option<Vec<(usize, String, Option<String>)>> {
    let keyword = ["export", "readonly", "unset"].into_iter().find(|it| words[0].1 == *it);
    let mut words = words[usize::from(keyword.is_some())..].iter().peekable();
    let mut found = Vec::new();
    while let Some((line, word)) = words.next() {
        // Blanks around the equals sign are tolerated.
        let mut word = word.clone();
        while let Some((_, next)) =
            words.next_if(|(_, next)| word.ends_with('=') || next.starts_with('='))
        {
            word.push_str(next);
        }
        let (name, value) = match (word.split_once('='), keyword) {
            (None, Some("unset")) => (word.as_str(), Some("")),
            (None, Some(_)) if !["YES", "NO"].contains(&&*word.to_ascii_uppercase()) => {
                (word.as_str(), None)
            }
            (Some((name, value)), _) if keyword != Some("unset") => (name, Some(unquoted(value))),
            _ => return None,
        };
        if name.is_empty() || !name.chars().all(is_name_char) {
            return None;
        }
        found.push((*line, name.to_owned(), value.map(str::to_owned)));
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
            ("f() { [ -d a ] || return; }\nexec 2>&1\ncat <<-E\nit's\n\tE\n@=YES", Some("YES")),
            ("case $A in\n a|b) B=$(x \"$(y)\");;\nesac\nexport \\\n @=YES\nreturn", Some("YES")),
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
            ("a && \\\n export @=YES", 2),
            ("a ||\n\n# why\n @=YES", 4),
            ("a || return 0\n@=YES", 2),
            ("if a; then exit; fi\n@=YES", 2),
            ("a && if b; then\n@=YES\nfi", 2),
            ("a && { b\n@=YES\n}", 2),
            ("function f\n{\n@=YES\n}", 3),
            (": <<'OFF'\n@=YES\nOFF", 2),
            (": '\n@=YES\n'", 1),
            ("A=$(\n@=YES\n)", 1),
            ("(\n@=YES\n)", 2),
            ("echo \\\n@=YES", 2),
            ("@=YES \\\n run", 1),
            ("@=YES &", 1),
            ("@=YES | cat", 1),
            ("@=\"YES", 1),
            ("@=YES\n@+=X", 2),
            ("@=YES\na && unset @", 2),
            ("readonly @=NO\n@=YES", 2),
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
