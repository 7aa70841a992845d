//! Arbitrary bytes as a text file: nothing panics, limits hold, and errors are short and printable.
//! The first byte chooses orders, queries, members or admin requests, because each CSV parser is slow to build.
#![no_main]

use std::io::{self, Read};
use std::path::Path;

use libfuzzer_sys::fuzz_target;
use quorate::service::built_in::book::command::Command;
use quorate::service::built_in::book::file::{OrderFile, Row};
use quorate::text::{Lines, escape, read_to_string};
use quorate_admin::protocol::Request;
use quorate_sdk::config::{read_member_list, write_members};

const LINE_BYTES_MAX: usize = 512;

/// Delivers one byte at a time.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(target)
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((kind, data)) = input.split_first() else { return };
    let opaque = all(Lines::opaque(data, LINE_BYTES_MAX));
    assert_eq!(opaque, all(Lines::opaque(Trickle(data), LINE_BYTES_MAX)));
    let lines = all(Lines::text(data, LINE_BYTES_MAX));
    assert_eq!(lines, all(Lines::text(Trickle(data), LINE_BYTES_MAX)));
    let text = read_to_string(data, 4096).unwrap_or_default();
    match kind {
        b'o' => check_orders(&lines),
        b'q' => check_queries(&lines),
        b'm' => check_members(&text),
        _ => text.lines().for_each(check_admin_request),
    }
});

fn check_orders(lines: &[Vec<u8>]) {
    let mut orders = OrderFile::new(true);
    for (number, line) in (1..).zip(lines) {
        let mut command = Vec::new();
        match orders.command(number, line, &mut command) {
            Ok(Row::Request) => assert!(Command::parse(&command).is_ok()),
            Ok(_) => assert!(command.is_empty()),
            Err(error) => check_message(&error.to_string(), &format!("line {number}")),
        }
    }
}

fn check_queries(lines: &[Vec<u8>]) {
    let mut queries = OrderFile::new(false);
    for (number, line) in (1..).zip(lines) {
        if let Err(error) = queries.query(number, line, &mut Vec::new()) {
            check_message(&error.to_string(), &format!("line {number}"));
        }
    }
}

/// The lines up to the end or the first error.
fn all(mut lines: Lines<impl Read>) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    while let Ok(Some((_, line))) = lines.next_line() {
        assert!(line.len() <= LINE_BYTES_MAX && !line.contains(&b'\n'));
        all.push(line.to_vec());
    }
    all
}

fn check_members(text: &str) {
    let read = |text: &str| {
        let members = read_member_list(Path::new("list"), text, |_, _| {})?.members;
        Ok(write_members(members.iter().map(|it| (it.host.as_str(), it.port, it.observer))))
    };
    let written: Result<_, quorate_sdk::config::ConfigErrors> = read(text);
    match written {
        Ok(written) => assert_eq!(read(&written).as_ref(), Ok(&written)),
        Err(error) => check_message(&error.to_string(), "list"),
    }
}

/// A follower forwards a request as text, which the leader must understand in the same way.
fn check_admin_request(line: &str) {
    let Ok(request) = line.parse::<Request>() else { return };
    let written = request.to_string();
    assert_eq!(written.parse::<Request>().expect("its own text").to_string(), written);
}

fn check_message(message: &str, start: &str) {
    assert!(message.starts_with(start) && message.len() < 1000, "{message}");
    assert!(escape::printable(message).is_some(), "{message:?}");
}
