//! Expands `~` and environment variables in configured paths.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::error::Rule;
use quorate_base::text::escape;

/// Expands a leading `~`, `$NAME`, `${NAME}` and `$$`, and resolves the result against `base`.
///
/// Earlier releases took these characters literally, so a node may keep its data in a directory
/// named `~`. A path is not expanded if it exists as written, or if its directory does and that
/// is more than a stray `~`: a socket in such a data directory does not exist before the start.
pub fn resolve(
    base: &Path,
    text: &str,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<PathBuf, Rule> {
    let as_written = base.join(text);
    let is_plain = |name: &std::ffi::OsStr| !name.to_string_lossy().contains(['~', '$']);
    let in_literal_directory = Path::new(text).parent().is_some_and(|directory| {
        !is_plain(directory.as_os_str())
            && directory.file_name().is_some_and(is_plain)
            && base.join(directory).is_dir()
    });
    if in_literal_directory || as_written.symlink_metadata().is_ok() {
        return Ok(as_written);
    }
    expand(text, variable).map(|path| base.join(path))
}

fn expand(text: &str, variable: impl Fn(&str) -> Option<OsString>) -> Result<String, Rule> {
    let text = match text.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => format!("${{HOME}}{rest}"),
        Some(_) => return Err(Rule::PathSyntax),
        None => text.to_owned(),
    };
    // The library takes `${ROOT` literally, and also the `~` in `${ROOT:-~/data}`.
    let is_name = |name: &str| !name.is_empty() && name_length(name) == name.len();
    let mut braced = text.split("$$").flat_map(|part| part.split("${").skip(1));
    if !braced.all(|rest| rest.split_once('}').is_some_and(|(name, _)| is_name(name))) {
        return Err(Rule::PathSyntax);
    }
    let expanded = shellexpand::env_with_context(&text, |word| {
        let (name, rest) = word.split_at(name_length(word));
        if name.is_empty() {
            return Ok(None);
        }
        // An empty value would silently turn `${ROOT}/data` into `/data`.
        let value = variable(name).filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| Rule::UnsetVariable { name: escape::excerpt(name) })?;
        Ok(Some(value.into_string().map_err(|_| Rule::Utf8)? + rest))
    });
    expanded.map(Into::into).map_err(|error| error.cause)
}

/// The length of the variable name at the start of `text`; 0 if there is none.
fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// The text that [`resolve`] reads as `path`.
pub(super) fn literal(path: &Path) -> String {
    let text = path.to_string_lossy().replace('$', "$$");
    if text.starts_with('~') { format!("./{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(base: &Path, text: &str) -> Result<PathBuf, Rule> {
        let set = [("HOME", "/home/q"), ("ROOT", "/srv"), ("SUB", "a$b"), ("EMPTY", "")];
        let variable =
            |name: &str| set.iter().find(|pair| pair.0 == name).map(|pair| pair.1.into());
        resolve(base, text, variable)
    }

    #[test]
    fn home_and_variables_are_expanded() {
        for (text, path) in [
            ("~", "/home/q"),
            ("~/data", "/home/q/data"),
            ("${ROOT}/q", "/srv/q"),
            ("$ROOT/q-${SUB}1", "/srv/q-a$b1"),
            ("$SUB", "/base/a$b"),
            ("$ROOTé/$é/$${x", "/srvé/$é/${x"),
            ("a/~/c$/$1/$$ROOT", "/base/a/~/c$/$1/$ROOT"),
        ] {
            assert_eq!(resolved("/base".as_ref(), text), Ok(path.into()), "{text}");
        }
    }

    #[test]
    fn unset_variables_and_other_shell_syntax_are_refused() {
        for name in ["UNSET", "EMPTY"] {
            let error = resolved("/base".as_ref(), &format!("${{{name}}}/data"));
            assert_eq!(error, Err(Rule::UnsetVariable { name: name.into() }));
        }
        for text in ["~ann/data", "${ROOT", "${}", "${ROOT:-/srv}", "$$${ROOT"] {
            assert_eq!(resolved("/base".as_ref(), text), Err(Rule::PathSyntax), "{text}");
        }
    }

    #[test]
    fn a_directory_that_has_the_literal_name_stays_in_use() {
        let base = tempfile::tempdir().unwrap();
        for name in ["~", "${UNSET}"] {
            let text = format!("{name}/data");
            std::fs::create_dir_all(base.path().join(&text)).unwrap();
            for text in [format!("{text}/admin.sock"), text] {
                assert_eq!(resolved(base.path(), &text), Ok(base.path().join(text)));
            }
        }
        assert_eq!(resolved(base.path(), "~/other"), Ok("/home/q/other".into()));
    }

    #[test]
    fn a_literal_path_reads_back_unchanged() {
        for path in ["/a/$ROOT/${x", "/$$", "~/a"].map(Path::new) {
            assert_eq!(
                resolved("/base".as_ref(), &literal(path)),
                Ok(Path::new("/base").join(path))
            );
        }
    }
}
