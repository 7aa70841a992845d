//! A typed service tells FIX input apart by its message type.

use std::collections::BTreeSet;

use super::{Command, Desk};
use crate::fix::{Dictionary, Input};
use crate::service::{COMMAND_START_BYTES, Service};
use crate::typed::Message;

const XML: &str = include_str!("../../../../../../tools/examples/exchange/fix.xml");

fn kind_of(command: &Command) -> u32 {
    let mut start = Vec::new();
    command.encode(&mut start).unwrap();
    start.resize(COMMAND_START_BYTES, 0);
    Desk::default().command_kind(&start)
}

fn input(message_type: &str, order: &str) -> Command {
    let body = format!("35={message_type}|34=1|49=A|52=20260102-03:04:05|56=B|11={order}|");
    let dictionary = Dictionary::parse(XML).unwrap();
    Command::Fix(Input::parse(&dictionary, body.replace('|', "\x01").as_bytes()).unwrap())
}

#[test]
fn each_message_type_is_one_kind() {
    let types = ["D", "F", "A", "AE", "AF"];
    let kinds = types.map(|message_type| kind_of(&input(message_type, "a")));
    assert_eq!(types.map(|message_type| kind_of(&input(message_type, &"b".repeat(300)))), kinds);
    let all: BTreeSet<_> = kinds.into_iter().chain([kind_of(&Command::Fill)]).collect();
    assert_eq!(all.len(), 6);
}
