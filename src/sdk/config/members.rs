//! Member lists such as `failover.csv`: one `host,port` per node, in order of leader priority. An
//! observer has a third field. A header row may add a column of sites.

use core::fmt::Write;
use std::path::Path;

use super::error::{ConfigError, ConfigErrors, Origin, Rule};
use crate::names::{BadEndpoint, Endpoint};
use quorate_base::limits::NODES_MAX;
use quorate_base::text::escape::{excerpt, quoted};
use quorate_base::text::table::{Column, TITLE_ROWS_MAX, Table, clean, plain_number};

/// One member in the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberLine {
    /// Line number, from 1.
    pub line: usize,
    /// An IP address or a DNS name.
    pub host: String,
    /// Port of the data address. The control address has the next port.
    pub port: u16,
    /// Whether the member is a non-voting observer.
    pub observer: bool,
}

/// The third field of an observer's line.
const OBSERVER: &str = "observer";

const COLUMNS: &[Column] = &[
    &["host", "hostname", "address", "addr", "ip", "ipaddress", "server"],
    &["port", "dataport"],
    &["role", "type", "kind", OBSERVER],
    &["site", "sitename"],
];
const SITE_COLUMN: usize = 3;

/// What is wrong with a line of a member list.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberLineError {
    /// A line has two fields, or three for an observer.
    #[error("expected `host,port` or `host,port,{OBSERVER}`; found {count} field{}",
        if *.count == 1 { "" } else { "s" })]
    Fields {
        /// The number of fields found.
        count: usize,
    },
    /// The role is not known.
    #[error(
        "the role must be `{OBSERVER}`, `voter` or empty; a column of sites needs the header row `host,port,site`"
    )]
    Third,
    /// The host is empty or has an invalid character.
    #[error("expected an IP address or a DNS name as the host")]
    Host,
    /// The host is malformed or ambiguous.
    #[error(transparent)]
    Address(BadEndpoint),
    /// The port is invalid, or leaves no room for the control port.
    #[error("expected a port from 1 to 65534 (the control port is the next one)")]
    Port,
    /// Two members would share a port.
    #[error("the ports overlap those of line {line}; a node uses its port and the next one")]
    Twice {
        /// The line of the other member.
        line: usize,
    },
    /// The list has more members than a group can.
    #[error("a cluster has at most {NODES_MAX} nodes")]
    TooMany,
    /// The list has no members.
    #[error("no members found; expected one `host,port` per line")]
    Empty,
    /// A DNS name does not resolve.
    #[error("cannot resolve the host: {host}")]
    Unresolved {
        /// The resolver's message.
        host: String,
    },
    /// The quoting or the layout of the table is invalid.
    #[error("{0}")]
    Syntax(String),
}

/// All that a member list says.
#[derive(Debug)]
pub struct MemberList {
    /// In the order of the file.
    pub members: Vec<MemberLine>,
    /// Each member's site, as it is written.
    pub sites: Vec<Option<String>>,
    /// The columns that had no effect.
    pub others: Vec<OtherColumn>,
}

/// A column whose name is empty or not known.
#[derive(Debug)]
pub struct OtherColumn {
    /// The line of the header row.
    pub line: usize,
    /// As it is written.
    pub name: String,
    /// The value of each voter below that row.
    pub of_voters: Vec<String>,
    at: usize,
}

/// Parses a member list in any of the forms of `docs/reference/input-files.md`. `path` is only used
/// in errors. Calls `note` with a line number and a message for text that is ignored.
///
/// # Errors
/// The first invalid line.
pub fn read_member_list(
    path: &Path,
    text: &str,
    mut note: impl FnMut(usize, String),
) -> Result<MemberList, ConfigErrors> {
    let text = text.replace("\r\n", "\n");
    let lines = || (1..).zip(text.split(['\n', '\r']));
    let header = lines().take(TITLE_ROWS_MAX + 1).find(|(_, content)| is_header(content));
    let header_line = header.map_or(0, |(line, _)| line);
    let mut table = Table::new(COLUMNS, 2);
    let mut members: Vec<MemberLine> = Vec::new();
    let mut sites = Vec::new();
    let mut others: Vec<OtherColumn> = Vec::new();
    for (line, content) in lines() {
        let wrong = |error| line_error(path, line, content.trim(), error);
        let syntax = |error| wrong(MemberLineError::Syntax(format!("{error}")));
        let mut fields = table.split(&clean(content)).map_err(syntax)?;
        if fields.is_empty() {
            continue;
        }
        if let Some(unknown) = table.read_header(&fields).map_err(syntax)? {
            let columns = fields.into_iter().enumerate();
            let columns = columns.filter(|(_, name)| unknown.contains(name));
            others.extend(columns.map(|(at, name)| OtherColumn {
                line,
                name,
                of_voters: Vec::new(),
                at,
            }));
            continue;
        }
        let site = table.take(SITE_COLUMN, &mut fields);
        let member = parse_member(line, &table.arrange(&fields));
        if line < header_line && member.is_ok() {
            let why = format!("a member above the header row in line {header_line}; move it down");
            return Err(wrong(MemberLineError::Syntax(why)));
        }
        if member.is_err() && members.is_empty() && is_title(&fields, line < header_line) {
            note(line, format!("skipping the title {}", quoted(content.trim())));
            continue;
        }
        let mut member = member.map_err(wrong)?;
        // The role may be in a column whose name is not known.
        let is_role = |field: &String| *field != member.host && is_word(field, OBSERVER);
        if !member.observer
            && let Some(at) = fields.iter().position(is_role)
        {
            member.observer = true;
            let columns = others.extract_if(.., |column| column.at == at);
            for OtherColumn { line, name, .. } in columns.filter(|it| !it.name.is_empty()) {
                note(line, format!("reading the roles from the column {}", quoted(&name)));
            }
        }
        let overlaps = |other: &&MemberLine| {
            is_word(&other.host, &member.host) && other.port.abs_diff(member.port) < 2
        };
        if let Some(other) = members.iter().find(overlaps) {
            return Err(wrong(MemberLineError::Twice { line: other.line }));
        }
        if members.len() == NODES_MAX {
            return Err(wrong(MemberLineError::TooMany));
        }
        for column in others.iter_mut().filter(|_| !member.observer) {
            column.of_voters.push(fields.get(column.at).cloned().unwrap_or_default());
        }
        members.push(member);
        sites.push(site);
    }
    for column in others.iter().filter(|column| !column.name.is_empty()) {
        note(column.line, format!("ignoring the column {}", quoted(&column.name)));
    }
    if members.is_empty() {
        Err(line_error(path, 0, "", MemberLineError::Empty))
    } else {
        Ok(MemberList { members, sites, others })
    }
}

fn is_word(field: &str, word: &str) -> bool {
    field.eq_ignore_ascii_case(word)
}

fn is_header(line: &str) -> bool {
    let mut table = Table::new(COLUMNS, 2);
    let fields = table.split(&clean(line));
    fields.and_then(|fields| table.read_header(&fields)).is_ok_and(|header| header.is_some())
}

/// Whether an invalid first row cannot be a mistyped member. Without a header below it, only a
/// phrase qualifies: a single word could be a host without its port.
fn is_title(fields: &[String], above_header: bool) -> bool {
    let mut words = fields[0].split_whitespace();
    let first = words.next().unwrap_or_default();
    let second_is_word = words.next().is_some_and(|word| word.starts_with(char::is_alphabetic));
    !looks_like_host(first) && (above_header || (fields.len() == 1 && second_is_word))
}

fn looks_like_host(word: &str) -> bool {
    let word = word.trim_end_matches([':', '.']);
    word == "localhost" || word.contains(|it: char| it.is_ascii_digit() || ".:".contains(it))
}

fn parse_member(line: usize, row: &[&str]) -> Result<MemberLine, MemberLineError> {
    let mut row = row.to_vec();
    if let [only] = row[..]
        && only.split(' ').next().is_some_and(looks_like_host)
    {
        row = only.split_whitespace().collect();
    }
    // `host:port`. An IPv6 address needs brackets there, and is a whole field otherwise.
    if let Some((host, port)) = row.first().and_then(|first| first.rsplit_once(':')) {
        if !host.contains(':') || host.ends_with(']') {
            row.splice(..1, [host, port]);
        } else if row.len() == 1 {
            return Err(MemberLineError::Address(BadEndpoint::Ipv6));
        }
    }
    let (host, port, observer) = match row[..] {
        [host, port] => (host, port, false),
        [host, port, role] if is_word(role, "voter") => (host, port, false),
        [host, port, role] if is_word(role, OBSERVER) => (host, port, true),
        [_, _, _] => return Err(MemberLineError::Third),
        _ => return Err(MemberLineError::Fields { count: row.len() }),
    };
    if ["total", "totals", "sum"].iter().any(|label| is_word(host, label)) {
        let why = "this looks like a spreadsheet's total row; remove it";
        return Err(MemberLineError::Syntax(why.into()));
    }
    let plain = |c: char| c.is_ascii_alphanumeric() || "-.:_%[]".contains(c);
    if host.is_empty() || !host.chars().all(plain) {
        return Err(MemberLineError::Host);
    }
    let port = plain_number(port).parse().ok().filter(|port| (1..u16::MAX).contains(port));
    let port: u16 = port.ok_or(MemberLineError::Port)?;
    Endpoint::from_host_port(host, port).map_err(MemberLineError::Address)?;
    Ok(MemberLine { line, host: host.trim_matches(['[', ']']).into(), port, observer })
}

/// Builds the error for one line of a member list. It quotes an excerpt of `content`.
#[must_use]
pub fn line_error(path: &Path, line: usize, content: &str, error: MemberLineError) -> ConfigErrors {
    ConfigErrors(vec![ConfigError {
        origin: Origin::File { path: path.into(), line },
        key: String::new(),
        found: (!content.is_empty()).then(|| excerpt(content)),
        rule: Rule::MemberLine(error),
    }])
}

/// Writes a member list that [`read_member_list`] reads.
#[must_use]
pub fn write_members<'a>(members: impl IntoIterator<Item = (&'a str, u16, bool)>) -> String {
    let mut text = String::from("# host,port of each node, in order of leader priority\n");
    for (host, port, observer) in members {
        let third = if observer { format!(",{OBSERVER}") } else { String::new() };
        writeln!(text, "{host},{port}{third}").expect("writes to text");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<MemberLine>, String> {
        let list = read_member_list(Path::new("failover.csv"), text, |_, _| {});
        list.map(|list| list.members).map_err(|error| error.to_string())
    }

    #[test]
    fn a_bad_line_is_refused_with_its_number_and_cause() {
        let cases = [
            ("a,1\nb,2\n\nc\n", "4: `c`: expected `host,port` or", "found 1 field"),
            ("c\na,1\n", "1: `c`", "found 1 field"),
            ("a,1\nb,2,3\n", "2: `b,2,3`", "the role must be"),
            ("a,1\nb,2,observer,3\n", "2: `b,2,observer,3`", "found 4 fields"),
            ("a,1\n,2\n", "2: `,2`", "an IP address or a DNS name"),
            ("a b,1\n", "1: `a b,1`", "an IP address or a DNS name"),
            ("a,1\r#N/A,2\r", "2: `#N/A,2`", "an IP address or a DNS name"),
            ("a,1,#REF!\n", "1: `a,1,#REF!`", "the role must be"),
            ("# x\na,0\n", "2: `a,0`", "expected a port"),
            ("a,65535\n", "1: `a,65535`", "expected a port"),
            ("a;5.000\n", "1: `a;5.000`", "expected a port"),
            ("a,7000\nb,7000\nA,7001\n", "3: `A,7001`", "overlap those of line 1"),
            ("010.006.000.001,7000\n", "1: `010.006.000.001,7000`", "leading zeros"),
            ("1,7000\n", "1: `1,7000`", "four decimal numbers"),
            ("10.0.1,7000\n", "1: `10.0.1,7000`", "four decimal numbers"),
            ("fd00::1:7000\n", "1: `fd00::1:7000`", "brackets"),
            ("a,\"1\n", "1: `a,\"1`", "quote is not closed"),
            ("Members 2026\na,1\n", "1: `Members 2026`", "found 1 field"),
            ("Year,2026\nhost,port\na,1\n", "1: `Year,2026`", "above the header row"),
            ("a,1\nb,1\nTotal,2\n", "3: `Total,2`", "total row"),
            ("# nobody\n", " no members found", ""),
        ];
        for (text, place, cause) in cases {
            let error = read(text).expect_err(text);
            let named =
                error.starts_with(&format!("failover.csv:{place}")) && error.contains(cause);
            assert!(named, "{text:?} gave {error}");
        }
        assert!(read(&"x".repeat(10_000)).unwrap_err().len() < 200, "only an excerpt is quoted");
    }

    #[test]
    fn every_form_of_a_list_gives_the_same_members() {
        for text in [
            "\u{FEFF}10.0.0.1,7000,\r\nfd00::2,7002,observer\r\n,,\r\n",
            "10.0.0.1;7000;Voter\rfd00::2;7002;Observer\r",
            "10.0.0.1\t7000 # primary\n[fd00::2]\t7002.0\tOBSERVER",
            "10.0.0.1:7000\n[fd00::2]:7002,observer",
            "10.0.0.1 7000\nfd00::2  7002  observer",
            "Our cluster\n\"10.0.0.1\",\"7000\"\n\"fd00::2\", \"7002\", \"observer\"",
            "Node, Port\n10.0.0.1, 7000\nfd00::2, 7002, observer",
            "Members\nOwner,ops\n\nRole,Port,IP address\n,7000,10.0.0.1\nobserver,7002,fd00::2",
            "name,hostname,port,duty\na,10.0.0.1,7000,\nb,fd00::2,7002,observer",
        ] {
            let members = read(text).expect(text);
            let found: Vec<_> =
                members.iter().map(|it| (&*it.host, it.port, it.observer)).collect();
            assert_eq!(found, [("10.0.0.1", 7000, false), ("fd00::2", 7002, true)], "{text}");
        }
    }

    #[test]
    fn ignored_titles_and_columns_are_reported() {
        let (text, mut notes) = ("Members\nhost,port,rack\na,1,r7\n", Vec::new());
        let note = |line, text| notes.push(format!("{line}: {text}"));
        read_member_list(Path::new("list"), text, note).unwrap();
        assert_eq!(notes, ["1: skipping the title \"Members\"", "2: ignoring the column \"rack\""]);
    }

    #[test]
    fn column_of_sites_is_read_in_any_place() {
        for text in [
            "host,port,site\na,1,london\nb,1,paris,",
            "Rechner,port,Site name\na,1,london\nb,1,paris",
            "Site;Role;Host;Port\nlondon;;a;1\n paris ;voter;b;1",
            "host,port,role,site\na,1,,london\nb,1,,paris",
        ] {
            let MemberList { members, sites, .. } =
                read_member_list(Path::new("list"), text, |_, _| {}).expect(text);
            assert_eq!(sites, ["london", "paris"].map(|site| Some(site.to_owned())), "{text}");
            assert!(
                members.iter().map(|it| (&*it.host, it.port)).eq([("a", 1), ("b", 1)]),
                "{text}"
            );
        }
        assert!(read("a,1,london").unwrap_err().contains("needs the header row"));
    }

    #[test]
    fn what_is_written_is_read() {
        let text = write_members([
            ("10.0.0.1", 7000, false),
            ("fe80::1", 7000, false),
            ("b.example", 9, true),
        ]);
        let members = read(&text).unwrap();
        let second = MemberLine { line: 3, host: "fe80::1".into(), port: 7000, observer: false };
        assert_eq!(members[1], second);
        assert!(members[2].observer && members[2].host == "b.example");
        assert_eq!(members.len(), 3);
        assert_eq!(read("host,port\r\n10.0.0.1, 7000\r\n").unwrap()[0].line, 2);
    }

    #[test]
    fn one_more_than_a_group_holds_is_refused() {
        let lines: Vec<_> = (0..=NODES_MAX).map(|n| format!("h{n},7000")).collect();
        assert!(
            read(&lines.join("\n"))
                .unwrap_err()
                .contains(&format!("failover.csv:{}", NODES_MAX + 1))
        );
    }
}
