//! What a module prints, and what its supervisor and that one's parent say to each other.

#![allow(dead_code)] // the included files also serve the supervisor

#[path = "../../src/edge/supervisor/line.rs"]
mod line;
#[path = "../../src/edge/supervisor/message.rs"]
mod message;
#[path = "../../src/edge/supervisor/output_buffer.rs"]
mod output_buffer;
#[path = "../../src/edge/supervisor/states.rs"]
mod states;

use std::fmt::Debug;
use std::hint::black_box;

use quorate::edge::is_task_text;
use quorate::types::Nanos;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use line::{ProtocolLine, word};
use message::{Answer, CallRequest, SupervisorCommand, SupervisorEvent};
use output_buffer::OutputBuffer;
use states::{ModuleStates, StateCell};

/// Stands in for the private items that `output_buffer.rs` imports.
pub(crate) mod api {
    pub(crate) mod views {
        pub(crate) use quorate_edge::api::views::OutputPage;

        pub(crate) fn to_json(page: &OutputPage) -> serde_json::Value {
            serde_json::json!(page)
        }
    }
}

pub(crate) mod net {
    pub(crate) mod secret {
        pub(crate) fn random_id() -> u64 {
            7 << 16
        }
    }
}

pub(crate) fn check_lines(text: &[u8]) {
    let mut output = OutputBuffer::default();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        match word(line) {
            Some(ProtocolLine::Ready) => {}
            Some(ProtocolLine::Status(text)) => assert!(!text.contains(char::is_control)),
            Some(ProtocolLine::State(text)) => drop(StateCell::default().set(Nanos(1), &text)),
            Some(ProtocolLine::Ended(_, answer)) => check_answer(answer),
            Some(ProtocolLine::Call(_, call)) => call.iter().for_each(check_call),
            None => output.push(line),
        }
        read(line).into_iter().for_each(check_command);
        read(line).into_iter().for_each(check_event);
    }
    // The last line is also a reader's cursor.
    assert!(is_task_text(&output.since(output.last()).to_string()));
}

fn read<T: Serialize + DeserializeOwned + PartialEq + Debug>(line: &[u8]) -> Option<T> {
    let message = serde_json::from_slice(line).ok()?;
    let written = serde_json::to_vec(&message).expect("it was read from JSON");
    assert_eq!(serde_json::from_slice::<T>(&written).expect("its own line"), message);
    Some(message)
}

fn check_command(command: SupervisorCommand) {
    let SupervisorCommand::Want(wanted) = command else { return };
    for module in wanted.modules {
        assert!(!module.data().contains(char::is_control), "an update is one line");
    }
}

fn check_event(event: SupervisorEvent) {
    match event {
        SupervisorEvent::Answered { end, .. } => check_answer(end),
        SupervisorEvent::Call { call, .. } => check_call(&call),
        SupervisorEvent::Starts { modules } => {
            black_box(modules.iter().filter_map(|start| start.read()).count());
        }
        SupervisorEvent::State { publisher, text, .. } => {
            let states = ModuleStates::default();
            let cell = states.register(publisher);
            let is_valid = cell.set(Nanos(1), &text).is_ok();
            let shown = states.of_system(Nanos(2), "site", "room");
            assert!(is_valid || shown.is_empty());
            black_box(Value::from(shown).to_string());
        }
        _ => {}
    }
}

/// The other end of an edge's link refuses a frame with any other text.
fn check_answer(answer: Answer) {
    for sent in [answer.clone().whole(), answer.fitted()] {
        if let Answer::Done(text) | Answer::Failed(text) | Answer::Untaken(text) = sent {
            assert!(is_task_text(&text));
        }
    }
}

fn check_call(request: &CallRequest) {
    if let Ok(call) = request.read() {
        assert_eq!(CallRequest::new(&call), *request);
    }
}
