//! Service events are acknowledged only after their consumer has them.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use crate::group::polling::eventually;
use crate::group::{Group, SMALL};
use crate::services::example::{Example, LEDGER};

fn wait_for_word(group: &mut Group, word: &str, value: u64) {
    group.wait_until(word, |all| all.iter().all(|status| status["words"][word] == value));
}

#[test]
fn handler_is_retried_until_it_succeeds_even_across_a_crash() {
    let credit = Example("credit");
    let mut group = credit.start(1, SMALL);
    let requests = r#"{"Request":{"id":1,"amount":5}}
{"Request":{"id":2,"amount":50}}"#;
    credit.ok(&group, 0, &["send"], requests);
    group.kill(0);
    let (mut node, bank) = (credit.command(), group.path().join("bank"));
    node.env("CREDIT_LIMIT_FILE", &bank);
    group.start_node_as(0, node, &[]);
    group.wait_for_event(0, "Q-1502");
    assert!(group.told(0).contains("cannot handle service event 1: No such file"));
    fs::write(bank, "10").unwrap();
    wait_for_word(&mut group, "events_acknowledged", 2);
    assert_eq!(credit.ok(&group, 0, &["query"], "1\n2\n"), "true\nfalse\n");
}

#[test]
fn flag_for_printed_events_is_refused_beside_a_handler() {
    let credit = Example("credit");
    let mut group = credit.start(1, SMALL);
    group.stop(0);
    let mut node = Command::new("sh");
    node.args(["-c", r#"exec "$0" "$@" --event-keys"#]).arg(credit.path());
    group.start_node_as(0, node, &[]);
    assert_eq!(group.wait_end(0).code(), Some(2));
    assert!(group.told(0).contains("on_keyed_event"), "{}", group.told(0));
}

#[test]
fn lines_that_the_reader_of_stdout_has_not_read_are_printed_again() {
    let mut group = LEDGER.start(1, SMALL);
    LEDGER.ok(&group, 0, &["send"], r#"{"Open":{"account":7,"balance":1}}"#);
    let hold = concat!(r#"{"Hold":{"account":7,"amount":0,"millis":0}}"#, "\n");
    // Each consumer reads one line and a byte of the next, and dies.
    for number in 1..=3 {
        group.stop(0);
        let (reader, writer): (OwnedFd, OwnedFd) = if number == 2 {
            UnixStream::pair().map(|(reader, writer)| (reader.into(), writer.into())).unwrap()
        } else {
            std::io::pipe().map(|(reader, writer)| (reader.into(), writer.into())).unwrap()
        };
        let mut node = Command::new("sh");
        node.args(["-c", r#"exec "$0" "$@" >&0"#]).arg(LEDGER.path()).stdin(writer);
        group.start_node_as(0, node, &[]);
        LEDGER.ok(&group, 0, &["send", "--timeout", "40"], &hold.repeat(2));
        if number == 2 {
            // A line that is read before the next one is written would be acknowledged.
            eventually("a second line", || {
                let bytes = socket2::SockRef::from(&reader).peek(&mut [MaybeUninit::uninit(); 8]);
                (bytes.unwrap() == 8).then_some(()).ok_or_else(String::new)
            });
        }
        let (mut reader, mut text) = (fs::File::from(reader), [0; 5]);
        reader.read_exact(&mut text).unwrap();
        // A socket's count of unread bytes includes overhead, so its line is repeated too.
        let first = u64::min(number, 2);
        assert_eq!(text, format!("{first} 7\n{}", first + 1).as_bytes());
        wait_for_word(&mut group, "events_acknowledged", if number == 3 { 2 } else { 1 });
    }
}

#[test]
fn handler_and_stdout_get_a_key_that_a_crash_keeps_and_another_cluster_does_not_share() {
    let credit = Example("credit");
    let keys = [0, 1].map(|_| {
        let mut group = credit.start(1, SMALL);
        credit.ok(&group, 0, &["send"], r#"{"Request":{"id":1,"amount":5}}"#);
        let asked = |group: &Group| {
            let said = group.told(0);
            said.split("with the key ").nth(1)?.get(..32).map(str::to_owned)
        };
        let key = eventually("a call", || asked(&group).ok_or_else(|| group.told(0)));
        group.kill(0);
        group.start_node_as(0, credit.command(), &[]);
        let before = group.told(0).matches(&key).count();
        eventually("its repeat", || {
            (group.told(0).matches(&key).count() > before)
                .then_some(())
                .ok_or_else(|| group.told(0))
        });
        key
    });
    assert!(keys[0] != keys[1] && keys[0].ends_with("0000000000000001"), "{keys:?}");

    let mut group = LEDGER.start(1, SMALL);
    LEDGER.ok(&group, 0, &["send"], r#"{"Open":{"account":7,"balance":1}}"#);
    group.stop(0);
    let ((reader, writer), mut node) = (std::io::pipe().unwrap(), Command::new("sh"));
    node.args(["-c", r#"exec "$0" "$@" --event-keys >&0"#]).arg(LEDGER.path()).stdin(writer);
    group.start_node_as(0, node, &[]);
    LEDGER.ok(
        &group,
        0,
        &["send", "--timeout", "40"],
        r#"{"Hold":{"account":7,"amount":0,"millis":0}}"#,
    );
    let line = BufReader::new(reader).lines().next().unwrap().unwrap();
    assert_eq!(line.get(16..), Some("0000000000000001 7"), "{line}");
    assert_ne!(&line[..16], "0000000000000000");
}
