//! The ledger's schema, which leaders record in the log. To the engine it is bytes. The second build
//! only adds to the first.
//!
//! # Invariants
//!
//! * `schema`: subscribers are only ever given the whole schema of one build.
//! * `schema`: after the faults, every member has recorded the schema that its leader wants to record.

use std::borrow::Cow;

use crossbeam_channel::Receiver;

use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::world::World;
use quorate_machine::service::schema::{BuildSchema, Difference, TypeFaults};
use quorate_machine::service::{MessageKind, Rejection, TextForm};

/// By build. Each takes three entries, so an election can interrupt the recording.
static SCHEMAS: [Schema; 2] = [Schema(1, &[b'1'; 3100]), Schema(2, &[b'2'; 4000])];

/// A build, and its schema.
#[derive(Debug)]
pub(crate) struct Schema(u32, &'static [u8]);

impl Schema {
    pub(super) fn of_build(build: u32) -> &'static Self {
        &SCHEMAS[usize::from(build > 1)]
    }
}

impl BuildSchema for Schema {
    fn json(&self) -> &[u8] {
        self.1
    }
    fn faults(&self) -> TypeFaults {
        TypeFaults::default()
    }
    fn difference(&self, _recorded: &[u8]) -> Option<Difference> {
        None
    }
    fn lacks(&self, _recorded: &[u8], _version: u32, _command: &[u8], _why: Rejection) -> bool {
        false
    }
}

impl TextForm for Schema {
    fn parse(&self, _kind: MessageKind, _line: &str) -> Result<Vec<u8>, String> {
        Err("the ledger's commands have no text".to_owned())
    }
    fn describe(&self, _kind: MessageKind, _message: &[u8]) -> Option<String> {
        None
    }
    fn schema(&self) -> Option<&'static dyn BuildSchema> {
        Some(Self::of_build(self.0))
    }
}

/// What the thread that serves subscribers knows of the schema.
pub(crate) struct SchemaWatch {
    from_core: Receiver<Cow<'static, [u8]>>,
    latest: Cow<'static, [u8]>,
}

impl SchemaWatch {
    pub(crate) fn new(from_core: Receiver<Cow<'static, [u8]>>) -> Self {
        Self { from_core, latest: Cow::default() }
    }
}

impl World {
    pub(crate) fn watch_schema(&mut self, node: usize) -> Result<(), Violation> {
        let Some(watch) = &mut self.process(node).schema else { return Ok(()) };
        while let Ok(json) = watch.from_core.try_recv() {
            if SCHEMAS.iter().all(|schema| schema.json() != &*json) {
                let text = format!("node {node} has a schema of {} bytes of no build", json.len());
                return Err(Violation::new("schema", text));
            }
            watch.latest = json;
        }
        Ok(())
    }

    pub(crate) fn await_schema(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        if self.leader().is_some_and(|leader| self.has_recorded_schema(leader)) {
            return Ok(true);
        }
        self.keep_waiting(waited_ns > AGREE_NS, "schema", "a member lacks the leader's schema")
    }

    fn has_recorded_schema(&self, leader: usize) -> bool {
        let state = self.machines[leader].process.as_ref().expect("it leads").core.state();
        let Some(wanted) = state.schema_to_record() else { return true };
        self.machines.iter().filter(|machine| self.belongs(machine.node)).all(|machine| {
            machine.process.as_ref().is_some_and(|process| {
                process.core.state().schema().revision() > 0
                    && process.schema.as_ref().is_some_and(|watch| *watch.latest == *wanted)
            })
        })
    }
}
