//! `quorate readdress`: moves a stopped node to new member addresses.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::counted;
use quorate_data::flags::ConfigFlags;
use quorate_io::disk::links;
use quorate_io::disk::ownership::Owner;
use quorate_runtime::node::readdress;
use quorate_sdk::config::{ConfigBuilder, Origin, Settings};

use super::member_file::{self, MemberFileError};
use crate::failure::{Failure, Outcome};

/// Change the addresses of all members while the cluster is stopped
///
/// Run it for every node, with the same addresses, and then start the nodes. Each uses the addresses
/// in its configuration file instead of the logged ones, until the new leader has logged them. To
/// move one member of a running cluster, use `quorate member address`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Write these addresses to the configuration file first: `host,port` per line, in the order of
    /// its members [default: the file is already edited]
    #[arg(long, value_name = "FILE")]
    members: Option<PathBuf>,
}

/// A configuration file with new addresses.
struct Edit {
    path: PathBuf,
    text: String,
    settings: Settings,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let mut settings = args.config.settings()?;
    let edit = args.members.as_ref().map(|list| edit(&args.config, &settings, list));
    let edit = edit.transpose().map_err(|why| Failure::usage(why + "; nothing was changed"))?;
    let write = || edit.as_ref().map_or(Ok(()), |edit| replace(&edit.path, &edit.text));
    readdress(&settings, write).map_err(Failure::failed)?;
    settings = edit.map_or(settings, |edit| edit.settings);
    Ok(with_stdout(|out| {
        writeln!(out, "From its next start, node {} uses these addresses:", settings.node.id)?;
        for member in &settings.members {
            let [data, control, catch_up] = settings.endpoints(member);
            writeln!(
                out,
                "{:>4}  data {data}  control {control}  catch-up {catch_up}",
                member.id.0
            )?;
        }
        Ok(EXIT_DONE)
    }))
}

/// Replaces each member address on its own line, which keeps the file's comments and layout.
fn edit(config: &ConfigFlags, settings: &Settings, list: &Path) -> Result<Edit, String> {
    let nodes = member_file::read(list).map_err(|error| match error {
        MemberFileError::Unreadable(error) => format!("{}: {error}", list.display()),
        MemberFileError::Invalid(errors) => errors.to_string(),
    })?;
    let (found, expected) = (nodes.len(), settings.members.len());
    if found != expected {
        return Err(format!(
            "{}: {}, but the configuration has {expected}",
            list.display(),
            counted(found, "member")
        ));
    }
    let old: ConfigBuilder = config.layers().map_err(|errors| errors.to_string())?;
    let mut new = config.layers().map_err(|errors| errors.to_string())?;
    let mut file: Option<(PathBuf, Vec<String>)> = None;
    for (place, node) in nodes.iter().enumerate() {
        for (field, address) in node.addresses() {
            let key = format!("members.{place}.{field}");
            let Some(assigned) = old.get(&key) else { continue };
            let by_hand = || {
                let origin = &assigned.origin;
                format!("{origin}: cannot rewrite {key}; edit it, and run without --members")
            };
            let Origin::File { path, line } = &assigned.origin else { return Err(by_hand()) };
            if file.is_none() {
                let text =
                    editable_text(path).map_err(|error| format!("{}: {error}", path.display()))?;
                file =
                    Some((path.clone(), text.split_inclusive('\n').map(str::to_owned).collect()));
            }
            let line = file.as_mut().and_then(|(_, lines)| lines.get_mut(line.checked_sub(1)?));
            let line = line.ok_or_else(by_hand)?;
            *line = with_value(line, field, &address.to_string()).ok_or_else(by_hand)?;
            new = new.flag("--members", &key, &address.to_string());
        }
    }
    let settings = new.check().map_err(|errors| errors.to_string())?;
    let (path, lines) = file.ok_or("the configuration has no members")?;
    Ok(Edit { path, text: lines.concat(), settings })
}

/// The text of a valid configuration file. UTF-8 with LF or CRLF stays byte-exact; anything else is
/// converted to UTF-8 with LF.
fn editable_text(path: &Path) -> io::Result<String> {
    let bytes = fs::read(links::target(path)?)?;
    let decoded = quorate_base::text::read_to_string(&bytes[..], bytes.len())?;
    let same_lines = |raw: &String| raw.lines().count() == decoded.lines().count();
    Ok(String::from_utf8(bytes).ok().filter(same_lines).unwrap_or(decoded))
}

/// A line `field = "…"` with another string between the quotes.
fn with_value(line: &str, field: &str, value: &str) -> Option<String> {
    let (key, rest) = line.split_once('=')?;
    let start = rest.find(['"', '\''])? + 1;
    let end = start + rest[start..].find(['"', '\''])?;
    let plain = key.trim() == field && end > start;
    plain.then(|| format!("{key}={}{value}{}", &rest[..start], &rest[end..]))
}

/// Replaces a file atomically, keeping its owner and mode.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    Owner::default().replace(&path.with_extension("toml.new"), &path, 0o666, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::{editable_text, with_value};

    #[test]
    fn crlf_is_kept_and_other_encodings_are_converted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let cases: [(&[u8], &str); 3] =
            [(b"a\r\nb\r\n", "a\r\nb\r\n"), (b"a\rb\r", "a\nb\n"), (b"\xff\xfea\0\n\0", "a\n")];
        for (bytes, text) in cases {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(editable_text(file.path()).unwrap(), text);
        }
    }

    #[test]
    fn only_the_value_of_a_plain_assignment_is_replaced() {
        let line = with_value("  data = 'a:1' # \"old\"\r\n", "data", "b:2");
        assert_eq!(line.as_deref(), Some("  data = 'b:2' # \"old\"\r\n"));
        assert_eq!(with_value("members = [{ data = \"a:1\" }]", "data", "b:2"), None);
    }
}
