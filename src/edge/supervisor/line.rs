//! Parses the lines that a module prints for the supervisor.

use super::message::{Answer, CallRequest};
use super::output_buffer::cut;

/// The prefix of an output line that is meant for the supervisor.
pub(super) const WORD: &str = "quorate: ";

/// A line from a module to the supervisor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ProtocolLine {
    /// The module has finished starting.
    Ready,
    /// The module's status text.
    Status(String),
    /// The state of the module's device, which should be JSON.
    State(String),
    /// The result of the task with this number.
    Ended(u64, Answer),
    /// A call to another module, with the caller's own number for it.
    Call(u64, Result<CallRequest, String>),
}

/// Parses a line for the supervisor. Returns `None` for ordinary output.
pub(super) fn word(bytes: &[u8]) -> Option<ProtocolLine> {
    // A device may answer in another encoding, and a long line may be split within a character.
    let line = String::from_utf8_lossy(bytes);
    let line = line.trim_end();
    match line.strip_prefix(WORD)?.split_once(' ') {
        None if line == "quorate: ready" => Some(ProtocolLine::Ready),
        Some(("status", text)) if !text.chars().any(char::is_control) => {
            Some(ProtocolLine::Status(text.trim().to_owned()))
        }
        Some(("state", text)) => Some(ProtocolLine::State(text.to_owned())),
        Some(("call", rest)) => {
            let (number, call) = rest.split_once(' ').unwrap_or((rest, ""));
            let call = match core::str::from_utf8(bytes) {
                Ok(_) => serde_json::from_str(call).map_err(|why| format!("invalid call: {why}")),
                // An altered argument must not reach a device.
                Err(why) => Err(format!("invalid call: {why}")),
            };
            Some(ProtocolLine::Call(number.parse().ok()?, call))
        }
        Some((how @ ("done" | "failed"), rest)) => {
            let (number, text) = rest.split_once(' ').unwrap_or((rest, ""));
            let text = cut(text, text.len());
            let end = if how == "done" { Answer::Done(text) } else { Answer::Failed(text) };
            Some(ProtocolLine::Ended(number.parse().ok()?, end))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_lines_are_for_who_runs_the_module() {
        assert_eq!(word(b"quorate: ready\n"), Some(ProtocolLine::Ready));
        let done = Answer::Done("it is on".into());
        assert_eq!(word(b"quorate: done 7 it is\ton\n"), Some(ProtocolLine::Ended(7, done)));
        let failed = Answer::Failed(String::new());
        assert_eq!(word(b"quorate: failed 7\n"), Some(ProtocolLine::Ended(7, failed)));
        assert_eq!(
            word(b"quorate: status lamp is hot\n"),
            Some(ProtocolLine::Status("lamp is hot".into()))
        );
        let call = br#"quorate: call 3 {"system": "room", "name": "Lamp 2", "method": "dim"}"#;
        let Some(ProtocolLine::Call(3, Ok(call))) = word(call) else { panic!("it is a call") };
        let call = call.read().expect("it can be");
        assert_eq!((call.name.as_str(), call.index, call.within_ms), ("Lamp 2", 1, 10_000));
        assert!(matches!(word(b"quorate: call 3 dim"), Some(ProtocolLine::Call(3, Err(_)))));
        for line in [&b"ready\n"[..], b"quorate: ready now\n", b"quorate:\n", b"quorate: \xFF\n"] {
            assert_eq!(word(line), None);
        }
    }

    fn reply(text: &[u8]) -> Answer {
        match word(&[b"quorate: done 7 ", text].concat()) {
            Some(ProtocolLine::Ended(7, answer)) => answer,
            other => panic!("not a reply: {other:?}"),
        }
    }

    #[test]
    fn long_reply_fails_or_is_marked() {
        assert_eq!(reply(&[b'x'; 2048]).whole(), Answer::Done("x".repeat(2048)));
        let long = reply(&[b'x'; 2049]);
        assert!(matches!(long.clone().whole(), Answer::Failed(why) if why.contains("method ran")));
        assert_eq!(long.fitted(), Answer::Done("x".repeat(2027) + " [cut at 2,048 bytes]"));
    }

    #[test]
    fn line_that_is_not_utf8_is_answered() {
        assert_eq!(reply(b"21 \xB0C\n"), Answer::Done("21 \u{FFFD}C".into()));
        let call = b"quorate: call 3 {\"system\": \"a\", \"name\": \"\xB0\", \"method\": \"b\"}";
        assert!(matches!(word(call), Some(ProtocolLine::Call(3, Err(_)))));
    }
}
