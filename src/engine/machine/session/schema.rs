//! The schema that the log has recorded, and whether this build can read that log.
//!
//! A conflict stops the node at once. A build that only lacks additions goes on, as the old build
//! must during a rolling upgrade, and stops when it meets data that uses them. From feature level 5,
//! a build that has additions rejects the commands that use them until the log has recorded them.
//! Every build checks published messages against the recorded declarations, and stops if it cannot.

use std::borrow::Cow;
use std::io::{self, Read, Write};
use std::sync::Arc;

use crate::service::image::{read_words, require, write_words};
use crate::service::schema::{
    ADMISSION_ANSWER, ADMISSION_QUERY, BuildSchema, Difference, RECORDED_SCHEMA_QUERY,
    RecordedLimits, SCHEMA_ANSWER, SCHEMA_QUERY, Severity,
};
use crate::service::{Fingerprint, Rejection, Reply};
use quorate_base::frame::Kind;
use quorate_base::frame::payload::batch_items;
use quorate_base::frame::schema::SchemaPart;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::limits::SCHEMA_BYTES_MAX;
use quorate_base::types::Sequence;

#[derive(Clone, Debug)]
pub struct RecordedSchema {
    /// The newest complete schema, or empty.
    pub(super) json: Vec<u8>,
    /// The parts of the next one.
    pub(super) parts: Vec<u8>,
    /// The leader of the current term has recorded `json`. Until it does, it may accept commands
    /// that its own build cannot decode.
    is_current: bool,
    /// The hash of `json` and `parts`, unless both are empty.
    digest: Option<u64>,
    /// Every build decodes by `json`, whichever build recorded it. This holds from feature level 5.
    is_binding: bool,
    /// This and the next fields are local to the node.
    build: Option<&'static dyn BuildSchema>,
    difference: Option<Difference>,
    limits: Option<Arc<dyn RecordedLimits>>,
    /// Rises whenever `json` changes.
    revision: u64,
}

impl RecordedSchema {
    /// Whether a rejection comes from the engine or the typed layer, and not from the service's rules.
    #[cold]
    pub(super) fn is_refusal(&self, why: Rejection) -> bool {
        /// `typed::UNKNOWN_MESSAGE`. A service without a schema has its own meaning for this code.
        const UNKNOWN_MESSAGE: Rejection = Rejection(2);
        why.0 >= Rejection::ENGINE || why == UNKNOWN_MESSAGE && !self.json.is_empty()
    }

    pub(super) fn new(build: Option<&'static dyn BuildSchema>) -> Self {
        let room = || Vec::with_capacity(build.map_or(0, |build| build.json().len()));
        let (json, parts) = (room(), room());
        Self {
            json,
            parts,
            is_current: false,
            digest: None,
            is_binding: false,
            build,
            difference: None,
            limits: None,
            revision: 0,
        }
    }

    pub fn build(&self) -> Option<&'static dyn BuildSchema> {
        self.build
    }

    /// The recorded JSON. It is empty if there is none.
    pub fn json(&self) -> &[u8] {
        &self.json
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.json.is_empty()
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The schema by which readers decode published messages: the recorded one, or this build's while
    /// the log has none. It allocates only if the two differ.
    pub fn for_readers(&self) -> Cow<'static, [u8]> {
        let own = self.build.map_or(&[][..], BuildSchema::json);
        if self.is_empty() || self.json == own { own.into() } else { self.json.clone().into() }
    }

    /// How this build differs from the recorded schema, additions aside.
    pub fn difference(&self) -> Option<&str> {
        self.difference.as_ref().map(|difference| &*difference.text)
    }

    /// Sets whether the schema binds every build, and returns the limits that it then puts on this one.
    pub(super) fn bind(&mut self, is_binding: bool) -> Option<Arc<dyn RecordedLimits>> {
        self.is_binding = is_binding;
        self.limits.clone().filter(|_| is_binding)
    }

    /// Continues with another build, as a restarted node does.
    #[cfg(feature = "typed")]
    pub(super) fn set_build(&mut self, build: Option<&'static dyn BuildSchema>) {
        let before = core::mem::replace(&mut self.build, build);
        if before.map(BuildSchema::json) != build.map(BuildSchema::json) {
            self.compare();
        }
    }

    pub(super) fn start_term(&mut self) {
        self.is_current = false;
    }

    /// Applies a part, which is entry `entry`.
    pub(super) fn apply(&mut self, part: SchemaPart<'_>, entry: Sequence) -> Option<ApplyStop> {
        if part.add_to(&mut self.parts) {
            core::mem::swap(&mut self.json, &mut self.parts);
            if self.json != self.parts {
                self.compare();
            }
            self.parts.clear();
            self.is_current = true;
        }
        self.update_digest();
        self.conflict(entry)
    }

    fn compare(&mut self) {
        self.revision += 1;
        let build = self.build.filter(|_| !self.is_empty());
        self.difference = build.and_then(|build| build.difference(&self.json));
        self.limits = build.and_then(|build| build.limits(&self.json));
    }

    fn update_digest(&mut self) {
        // The parts' contents count once they are complete.
        let digest = Fingerprint::new(self.parts.len() as u64).bytes(&self.json).finish();
        self.digest = (!self.is_empty() || !self.parts.is_empty()).then_some(digest);
    }

    pub(super) fn conflict(&self, entry: Sequence) -> Option<ApplyStop> {
        self.difference.as_ref().filter(|it| it.severity == Severity::Conflict)?;
        self.blame(entry, "")
    }

    /// Explains a failure to restore or replay by the difference, if there is one.
    /// `symptom` continues the sentence.
    pub(super) fn blame(&self, entry: Sequence, symptom: &str) -> Option<ApplyStop> {
        // `ApplyStop` is `Copy`. The node ends, so the text is leaked only once.
        Some(ApplyStop::Schema { entry, change: [self.difference()?, symptom].concat().leak() })
    }

    /// Why the node stops at the command `entry`, for which [`RecordedSchema::lacks`] holds.
    #[cold]
    pub(super) fn blame_command(&self, entry: Sequence) -> Option<ApplyStop> {
        self.undecided(entry).or_else(|| self.blame(entry, ", and a command needs it"))
    }

    /// Why the node stops at `entry`, if it has published a message that it could not check.
    pub(super) fn undecided(&self, entry: Sequence) -> Option<ApplyStop> {
        let change = self.limits.as_ref()?.undecided()?.to_owned().leak();
        Some(ApplyStop::Schema { entry, change })
    }

    /// Whether this build has rejected a command or batch that other builds may apply.
    #[inline(always)]
    pub(super) fn lacks(
        &self,
        kind: Kind,
        bytes: &[u8],
        version: u32,
        rejection: Rejection,
    ) -> bool {
        self.limits.is_some() && self.is_lacking(kind, bytes, version, rejection)
    }

    #[cold]
    fn is_lacking(&self, kind: Kind, bytes: &[u8], version: u32, why: Rejection) -> bool {
        if self.limits.as_ref().is_some_and(|limits| limits.undecided().is_some()) {
            return true;
        }
        let applies = self.difference.is_some() && (self.is_current || self.is_binding);
        let Some(build) = self.build.filter(|_| applies) else { return false };
        let lacks = |command| build.lacks(&self.json, version, command, why);
        if kind == Kind::CommandBatch {
            batch_items(bytes).flatten().any(lacks)
        } else {
            lacks(bytes)
        }
    }

    /// Whether the recorded schema binds every build, and has the variants of `command`.
    pub(super) fn admits(&self, version: u32, command: &[u8]) -> bool {
        self.is_binding && self.limits.as_ref().is_none_or(|limits| limits.admits(version, command))
    }

    /// Answers the query for the schema with that of this build, which decodes the requests here.
    /// Also answers [`RECORDED_SCHEMA_QUERY`], and [`ADMISSION_QUERY`] under the service version `version`.
    pub(super) fn answer(
        &self,
        query: &[u8],
        version: u32,
        reply: &mut Reply<'_>,
    ) -> Option<Result<(), Rejection>> {
        let wants_recorded = query == RECORDED_SCHEMA_QUERY;
        if let Some(command) = query.strip_prefix(ADMISSION_QUERY).filter(|_| !wants_recorded) {
            let admits = self.admits(version, command);
            return Some(if admits { reply.write(ADMISSION_ANSWER) } else { Ok(()) });
        }
        if query != SCHEMA_QUERY && !wants_recorded {
            return None;
        }
        let Some(build) = self.build else { return Some(Ok(())) };
        let schema = if wants_recorded && !self.is_empty() { &self.json } else { build.json() };
        Some(reply.claim(SCHEMA_ANSWER.len() + schema.len()).map(|answer| {
            let (start, json) = answer.split_at_mut(SCHEMA_ANSWER.len());
            start.copy_from_slice(SCHEMA_ANSWER);
            json.copy_from_slice(schema);
        }))
    }

    pub(super) fn add_to_hash(&self, hash: Fingerprint) -> Fingerprint {
        self.digest.map_or(hash, |digest| hash.word(digest).word(self.is_current.into()))
    }

    /// Writes `current u64 | schema length u64 | parts length u64 | schema | parts`.
    pub(super) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        let Self { json, parts, is_current, .. } = self;
        write_words(writer, &[(*is_current).into(), json.len() as u64, parts.len() as u64])?;
        writer.write_all(json)?;
        writer.write_all(parts)
    }

    pub(super) fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [is_current, json, parts] = read_words(reader)?;
        require(is_current <= json.min(1), "schema flag", is_current)?;
        for (bytes, length) in [(&mut self.json, json), (&mut self.parts, parts)] {
            require(length <= SCHEMA_BYTES_MAX as u64, "schema length", length)?;
            bytes.resize(length as usize, 0);
            reader.read_exact(bytes)?;
        }
        self.is_current = is_current == 1;
        self.compare();
        self.update_digest();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_survive_a_snapshot_and_a_new_leader_starts_over() {
        let (abandoned, json) = ([1; 5000], [2; 4000]);
        let (mut schema, mut offset) = (RecordedSchema::new(None), 0);
        schema.apply(SchemaPart::of(&abandoned, 0).unwrap(), Sequence(1));
        while let Some(part) = SchemaPart::of(&json, offset) {
            assert!(schema.is_empty());
            schema.apply(part, Sequence(2));
            offset += part.bytes.len();
            let (mut image, before) = (Vec::new(), (schema.digest, schema.is_current));
            schema.snapshot(&mut image).unwrap();
            schema = RecordedSchema::new(None);
            schema.restore(&mut &image[..]).unwrap();
            assert_eq!((schema.digest, schema.is_current), before);
        }
        assert_eq!(schema.json, json);
    }
}
