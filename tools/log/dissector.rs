//! Generates the Wireshark dissector for the traffic between nodes and clients.
//!
//! The tables of offsets, sizes, numbers and names are derived from the Rust types. `dissector.lua`
//! holds the code that uses them.

use core::fmt::{Debug, Write};
use core::mem::offset_of;

use quorate::control::admission::GroupConstants;
use quorate::control::datagram::Datagram;
use quorate::control::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram};
use quorate::frame::locations::RecordHead;
use quorate::frame::members::{ListedMember, MemberAddress};
use quorate::frame::payload::{
    CommandPrefix, EventCursor, GroupSetting, SessionClose, SessionOpen, TermStart, TimerFired,
};
use quorate::frame::{FRAME_VERSION, FrameHeader, Kind, MIXED_RUN_VERSION};
use quorate::limits::{
    FRAME_ALIGNMENT, FRAME_BYTES_MAX, LANE_MESSAGE_ALIGNMENT, LANE_MESSAGE_BYTES_MAX,
};
use quorate::service::CloseReason;
use quorate::stream::auth::authenticator::ControlMac;
use quorate::stream::auth::keys::TAG_BYTES;
use quorate::stream::channel::local_read::{
    CommitAnswer, CommitQuestion, LocalAnswerBody, LocalOutcome, LocalQueryBody,
};
use quorate::stream::channel::message::{
    AnswerHeader, AnswerKind, REQUEST_RECALL, RequestHeader, RequestKind,
};
use quorate::stream::channel::{deadline, gateway, packed};
use quorate::stream::transport::datagram::{
    ChannelHeader, DATAGRAM_MAGIC, DATAGRAM_VERSION, DatagramHeader, DatagramKind, FLAG_LANE,
    HelloBody, MatchAnswer, MatchRequest, NODE_NONE, NakRange, REFUSE_LOW_EPOCH, REFUSE_REPLACED,
    RefuseBody, RefuseReason, StatusBody, WelcomeBody,
};
use quorate::types::GroupId;
use zerocopy::{FromZeros, IntoBytes};

/// The fields that are shown in hexadecimal, as in Quorate's other output.
const IN_DIGITS: [&str; 10] =
    ["magic", "group", "generation", "nonce", "crc", "chain", "epoch", "instance", "flags", "tag"];

/// The layout of a wire type.
struct Layout {
    /// Its name in the dissector.
    key: &'static str,
    /// Its Rust name and its size in bytes.
    of: (&'static str, usize),
    /// Names and offsets of its fields.
    fields: Vec<(&'static str, usize)>,
}

macro_rules! layout {
    ($key:literal $type:ident: $($field:ident)*) => {
        Layout {
            key: $key,
            of: (stringify!($type), size_of::<$type>()),
            fields: vec![$((stringify!($field), offset_of!($type, $field))),*],
        }
    };
}

fn layouts() -> Vec<Layout> {
    vec![
        layout!("datagram" DatagramHeader: magic version kind flags key_id node group generation
                term incarnation position commit stamp counter),
        layout!("lane" ChannelHeader: session epoch),
        layout!("nak" NakRange: from to),
        layout!("status" StatusBody: received verified durable promised window_end echo held flags
                reserved),
        layout!("match_request" MatchRequest: request end generation term chain),
        layout!("match_answer" MatchAnswer: request position generation term chain agreed reserved),
        layout!("hello" HelloBody: nonce session epoch timeout),
        layout!("welcome" WelcomeBody: nonce session epoch last_client_sequence command_bytes_max
                in_flight_max),
        layout!("refuse" RefuseBody: nonce reason reserved),
        layout!("local_query" LocalQueryBody: nonce number within at_least wait),
        layout!("local_answer" LocalAnswerBody: nonce number outcome reserved code length term
                reserved_term applied sequence lag heard),
        layout!("commit_question" CommitQuestion: number),
        layout!("commit_answer" CommitAnswer: number commit),
        layout!("request" RequestHeader: length kind flags reserved client_sequence
                received_through),
        layout!("answer" AnswerHeader: length outcome flags code client_sequence sequence),
        layout!("control" ControlDatagram: magic version kind node flags group generation term
                last_term first second instance round constants),
        layout!("control_tag" ControlMac: magic node key_id reserved counter tag),
        layout!("frame" FrameHeader: length crc term kind flags version sequence timestamp),
        layout!("term_start" TermStart: generation base service_version leader reserved),
        layout!("session_open" SessionOpen: nonce timeout),
        layout!("session_close" SessionClose: session reason reserved),
        layout!("command" CommandPrefix: session client_sequence received_through),
        layout!("timer" TimerFired: id schedule),
        layout!("event_cursor" EventCursor: through),
        layout!("member" ListedMember: node role priority name_length solo solo_wait data control
                catch_up name),
        layout!("address" MemberAddress: ip scope port reserved),
        layout!("group_setting" GroupSetting: key reserved value),
        layout!("location" RecordHead: kind version removes reserved after order by id),
    ]
}

impl Layout {
    /// The name, offset and size of each field.
    fn rows(&self) -> impl Iterator<Item = (&'static str, usize, usize)> + '_ {
        let ends = self.fields.iter().skip(1).map(|(_, at)| *at).chain([self.of.1]);
        self.fields.iter().zip(ends).map(|((name, at), end)| (*name, *at, end - at))
    }
}

/// A field's key, and the names of its numeric values.
type Names = (&'static str, Vec<(u32, String)>);

fn names() -> Vec<Names> {
    let requests = [
        (packed::REQUEST_RUN, "Run"),
        (gateway::REQUEST_ENVELOPE, "Envelope"),
        (gateway::REQUEST_HELLO, "Hello"),
        (REQUEST_RECALL, "Recall"),
        (deadline::REQUEST_DEADLINE, "Deadline"),
    ];
    let refusals = [(REFUSE_REPLACED as u8, "Replaced"), (REFUSE_LOW_EPOCH as u8, "LowEpoch")];
    let answers = [
        (packed::ANSWER_RUN, "Run"),
        (gateway::ANSWER_ENVELOPE, "Envelope"),
        (gateway::ANSWER_HANDSHAKE, "Handshake"),
        (gateway::ANSWER_DETACHED, "Detached"),
    ];
    let with = |mut names: Vec<(u32, String)>, more: &[(u8, &str)]| {
        names.extend(more.iter().map(|&(number, name)| (number.into(), name.to_owned())));
        names
    };
    vec![
        ("datagram.kind", named(|number| DatagramKind::from_u8(number as u8))),
        ("request.kind", with(named(|number| RequestKind::from_u8(number as u8)), &requests)),
        ("answer.outcome", with(named(|number| AnswerKind::from_u8(number as u8)), &answers)),
        ("local_answer.outcome", named(|number| LocalOutcome::from_u8(number as u8))),
        ("refuse.reason", with(named(RefuseReason::from_u32), &refusals)),
        ("session_close.reason", named(|number| CloseReason::from_u8(number as u8))),
        ("control.kind", named(control_kind)),
        ("frame.kind", Kind::ALL.map(|kind| (kind as u32, kind.name().to_owned())).to_vec()),
    ]
}

/// The values from 0 to 255 that `of` accepts, each with the name of its variant.
fn named<T: Debug>(of: impl Fn(u32) -> Option<T>) -> Vec<(u32, String)> {
    let name = |number| {
        let text = format!("{:?}", of(number)?);
        let end = text.find(|letter: char| !letter.is_alphanumeric()).unwrap_or(text.len());
        Some((number, text[..end].to_owned()))
    };
    (0..=u8::MAX.into()).filter_map(name).collect()
}

/// Decodes a sample control datagram of this kind, to get its message variant.
fn control_kind(number: u32) -> Option<Box<dyn Debug>> {
    let mut wire = ControlDatagram::new_zeroed();
    (wire.magic, wire.version, wire.kind) = (CONTROL_MAGIC.into(), CONTROL_VERSION, number as u8);
    // Some kinds fail to decode if these fields are zero.
    (wire.first, wire.second, wire.instance) = (1.into(), 1.into(), 1.into());
    Some(match Datagram::decode(wire.as_bytes(), GroupId(0)).ok()? {
        Datagram::Election(envelope, _) => Box::new(envelope.message),
        Datagram::Skip(_, message) => Box::new(message),
        other => Box::new(other),
    })
}

pub(crate) fn text() -> String {
    let mut text = format!(
        "-- Wireshark's dissector for Quorate {}, generated by `quorate-log plugin wireshark`.\n\n",
        env!("CARGO_PKG_VERSION")
    );
    tables(&mut text).expect("a string takes everything");
    text + include_str!("dissector.lua")
}

fn tables(text: &mut String) -> core::fmt::Result {
    let names = names();
    writeln!(text, "local names = {{")?;
    for (key, all) in &names {
        write!(text, "  [\"{key}\"] = {{")?;
        all.iter().try_for_each(|(number, name)| write!(text, " [{number}] = \"{name}\","))?;
        writeln!(text, " }},")?;
    }
    writeln!(
        text,
        "}}\n\n-- Each field: name, offset, bytes, how it is shown.\nlocal layouts = {{"
    )?;
    for layout in layouts() {
        writeln!(text, "  {} = {{ bytes = {},", layout.key, layout.of.1)?;
        for (name, at, bytes) in layout.rows() {
            let key = format!("{}.{name}", layout.key);
            let form = match names.iter().any(|(named, _)| *named == key) {
                true => &*key,
                false if IN_DIGITS.contains(&name) => "hex",
                false => "dec",
            };
            writeln!(text, "    {{ \"{name}\", {at}, {bytes}, \"{form}\" }},")?;
        }
        writeln!(text, "  }},")?;
    }
    writeln!(text, "}}\nfor _, layout in pairs(layouts) do")?;
    writeln!(text, "  for _, row in ipairs(layout) do layout[row[1]] = row end\nend\n")?;
    writeln!(text, "local constants = {{")?;
    for (name, value) in constants() {
        writeln!(text, "  {name} = {value},")?;
    }
    writeln!(text, "}}")
}

fn constants() -> [(&'static str, String); 14] {
    let letters = |magic: u16| format!("{:?}", String::from_utf8_lossy(&magic.to_le_bytes()));
    [
        ("datagram_magic", letters(DATAGRAM_MAGIC)),
        ("datagram_version", DATAGRAM_VERSION.to_string()),
        ("control_magic", letters(CONTROL_MAGIC)),
        ("control_version", CONTROL_VERSION.to_string()),
        ("node_none", NODE_NONE.to_string()),
        ("tag_bytes", TAG_BYTES.to_string()),
        ("flag_lane", FLAG_LANE.to_string()),
        ("frame_version", FRAME_VERSION.to_string()),
        ("mixed_run_version", MIXED_RUN_VERSION.to_string()),
        ("frame_alignment", FRAME_ALIGNMENT.to_string()),
        ("frame_bytes_max", FRAME_BYTES_MAX.to_string()),
        ("lane_alignment", LANE_MESSAGE_ALIGNMENT.to_string()),
        ("lane_message_bytes_max", LANE_MESSAGE_BYTES_MAX.to_string()),
        ("control_constants", GroupConstants::COUNT.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name, offset and size in each table row under a heading of `formats.md`.
    fn told(heading: &str) -> Vec<(String, usize, usize)> {
        let page = include_str!("../../docs/internals/formats.md");
        let section = page.split(&format!("\n### `{heading}`\n")).nth(1).unwrap();
        let rows =
            section.split("\n#").next().unwrap().lines().filter(|line| line.starts_with("| "));
        let row = |line: &str| {
            let cells: Vec<_> = line.split('|').map(str::trim).collect();
            let name = cells[3].trim_matches('`').to_owned();
            Some((name, cells[1].parse().ok()?, cells[2].parse().ok()?))
        };
        rows.filter_map(row).collect()
    }

    #[test]
    fn fields_lie_where_the_page_of_formats_says() {
        for layout in layouts() {
            let rows: Vec<_> =
                layout.rows().map(|(name, at, bytes)| (name.to_owned(), at, bytes)).collect();
            assert_eq!(rows, told(layout.of.0), "{}", layout.key);
        }
    }

    #[test]
    fn every_number_that_means_something_has_its_name() {
        let names = names();
        let of = |key: &str| {
            let found = names.iter().find(|(name, _)| *name == key);
            let names = found.unwrap().1.iter().map(|(_, name)| name.as_str());
            names.collect::<Vec<_>>()
        };
        assert_eq!(of("datagram.kind").len(), 15);
        assert_eq!(of("control.kind")[..3], ["Announce", "Lead", "Following"]);
        assert_eq!(of("control.kind").len(), 24, "{:?}", of("control.kind"));
        assert_eq!(of("frame.kind").len(), Kind::ALL.len());
        assert_eq!(of("refuse.reason")[0], "NoQuorum");
    }
}
