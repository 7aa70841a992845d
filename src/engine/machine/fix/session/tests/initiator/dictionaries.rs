//! The register's status requests against QuickFIX's dictionaries. Those are not part of the repository:
//! they are in `fix` under `QUORATE_DATA`, or under `../shared/data`.

use core::fmt::Write;
use std::path::PathBuf;

use super::level_9::line;
use super::{Command, Line};
use crate::fix::dictionary::{Format, Layout, is_framing};
use crate::fix::record::Stored;
use crate::fix::{Dictionary, tag};
use crate::service::fix_acceptor::Action;

const TIME: &str = "20300101-00:00:00";

pub(in crate::fix::session::tests) fn standard(name: &str) -> Option<Dictionary> {
    let folder = std::env::var_os("QUORATE_DATA").map_or_else(
        || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../../shared/data")),
        PathBuf::from,
    );
    let path = folder.join("fix").join(name);
    let Ok(xml) = std::fs::read_to_string(&path) else {
        println!("SKIPPED: {} is missing", path.display());
        return None;
    };
    let dictionary = Dictionary::parse(&xml).unwrap();
    if dictionary.has_session_messages() {
        return Some(dictionary);
    }
    Some(dictionary.with_transport(&standard("FIXT11.xml")?))
}

/// Why a venue would reject this message, which starts with its type and its number.
pub(in crate::fix::session::tests) fn fault(dictionary: &Dictionary, text: &str) -> Option<String> {
    let (kind, fields) = text.split_once('|').unwrap();
    let body = format!("{kind}|49=FIRM|56=VENUE|52={TIME}|{fields}").replace('|', "\x01");
    dictionary.validate(body.as_bytes()).unwrap().0.fault_text()
}

/// How much of a layout a message has.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Extent {
    /// The required fields, and those without which it would name no order.
    Least,
    /// Every field but the data fields and their lengths, and two entries in each outer group.
    Most,
}

fn value(dictionary: &Dictionary, tag: i64) -> String {
    let definition = &dictionary.fields[&tag];
    let listed = definition.values.first().map(|it| str::from_utf8(it).unwrap());
    let value = listed.unwrap_or(match definition.format {
        Format::Boolean => "N",
        Format::Timestamp => TIME,
        Format::Date => "20300101",
        Format::Time => "00:00:00",
        _ => "1",
    });
    match u32::try_from(tag).unwrap() {
        tag::CL_ORD_ID => "c",
        tag::ORIG_CL_ORD_ID => "X",
        tag::ORDER_ID => "V",
        _ => value,
    }
    .to_owned()
}

fn fields(dictionary: &Dictionary, layout: &Layout, extent: Extent, entries: usize) -> String {
    let mut members: Vec<_> = layout.members.iter().collect();
    members.sort_by_key(|(_, member)| member.place);
    let is_data = |at: usize| {
        members.get(at).is_some_and(|(tag, _)| dictionary.fields[*tag].format == Format::Data)
    };
    let mut text = String::new();
    for (at, &(&tag, member)) in members.iter().enumerate() {
        let is_needed = layout.required.contains(&tag) || [11, 41, 55].contains(&tag);
        let is_first_of_entry = at == 0 && entries == 1;
        if is_data(at) || is_data(at + 1) {
            continue;
        }
        if extent == Extent::Least && !is_needed && !is_first_of_entry {
            continue;
        }
        match &member.group {
            Some(group) => {
                let entry = fields(dictionary, group, extent, 1);
                write!(text, "|{tag}={entries}{}", entry.repeat(entries)).unwrap();
            }
            None => write!(text, "|{tag}={}", value(dictionary, tag)).unwrap(),
        }
    }
    text
}

/// A valid request of this type, with all routing fields of the header if `extent` says so.
fn request(dictionary: &Dictionary, kind: &str, extent: Extent) -> Option<String> {
    let layout = dictionary.messages.get(kind.as_bytes())?;
    let mut header = dictionary.header.clone();
    header.members.retain(|&tag, _| {
        extent == Extent::Most
            && !is_framing(tag)
            && matches!(tag, 50 | 57 | 115 | 116 | 128 | 129 | 142..=145)
    });
    let text = fields(dictionary, &header, extent, 2) + &fields(dictionary, layout, extent, 2);
    assert_eq!(fault(dictionary, &format!("35={kind}|34=1{text}|")), None, "{kind}{text}");
    Some(format!("35={kind}{text}"))
}

/// Cancels with `cancel`, and returns the status requests that follow when the venue is silent.
fn status_requests(line: &mut Line, cancel: &str) -> Vec<String> {
    let before = line.cluster.messages().len();
    line.tell(&Command::CancelWith(cancel.into()));
    line.operate(Action::Cancel);
    line.wait(30_000);
    let sent = line.cluster.messages()[before..].iter().filter_map(|it| Stored::read(&it.bytes));
    let text = |it: Stored<'_>| String::from_utf8_lossy(it.fields).replace('\x01', "|");
    sent.filter(|it| it.kind == b"H").map(|it| format!("35=H|34=1|{}", text(it))).collect()
}

/// Each case is the requests that have entered an order, and its cancel.
fn cases(dictionary: &Dictionary, extent: Extent) -> Vec<(Vec<String>, String)> {
    let request = |kind| request(dictionary, kind, extent);
    let cancel = request("F").unwrap();
    let mut cases = vec![(Vec::new(), cancel.clone())];
    let by_order_id = cancel.replace("|37=V", "").replace("|41=X", "|41=NONE|37=V");
    cases.push((Vec::new(), by_order_id));
    cases.extend(request("u").map(|cross| (Vec::new(), cross)));
    for (new, replace) in [("D", "G"), ("AB", "AC")] {
        let Some((new, replace)) = request(new).zip(request(replace)) else { continue };
        let new = new.replace("|11=c", "|11=X");
        let replace = replace.replace("|11=c", "|11=Y");
        cases.push((vec![new.clone()], cancel.clone()));
        cases.push((vec![new, replace.clone()], cancel.clone()));
        // The register knows the order only from its replace request.
        cases.push((vec![replace], "35=F|11=c|41=X|55=1|54=1".to_owned()));
    }
    cases
}

#[test]
fn status_request_after_any_valid_request_is_valid() {
    let mut faults = Vec::new();
    for name in ["FIX42.xml", "FIX44.xml", "FIX50.xml", "FIX50SP2.xml"] {
        let Some(dictionary) = standard(name) else { return };
        for extent in [Extent::Least, Extent::Most] {
            for (earlier, cancel) in cases(&dictionary, extent) {
                let mut line = line(11, None);
                for text in &earlier {
                    line.send(&[text]);
                }
                let requests = status_requests(&mut line, &cancel);
                assert!(!requests.is_empty(), "{name}: {earlier:?} {cancel}");
                for request in requests {
                    let fault = fault(&dictionary, &request);
                    faults.extend(fault.map(|it| format!("{name} {extent:?}: {it}: {request}")));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
