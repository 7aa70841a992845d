//! The schema of a [`Machine`], and the engine's view of it.

use core::any::TypeId;
use std::sync::Arc;

use super::cache::Cache;
use super::limits::Limits;
use super::streams::Declared;
use super::{InvalidSchema, Schema, Shape, Types};
use crate::service::schema::{
    BuildSchema, Difference, RecordedLimits, SCHEMA_ANSWER, SCHEMA_QUERY, Severity, TypeFaults,
};
use crate::service::{MessageKind, Rejection, StreamName};
use crate::typed::{Limit, MACHINE_ERROR, Machine, Message, UNKNOWN_MESSAGE};
use quorate_base::limits::SCHEMA_BYTES_MAX;

/// Returns the schema of `M`. The parts that cannot be derived are listed in
/// [`Schema::unchecked`]. It is derived once in each process.
#[must_use]
pub fn schema<M: Machine>() -> &'static Schema {
    &Build::of::<M>().schema
}

impl Types {
    pub(super) fn message<T: Message>(&mut self, place: &str) -> Shape {
        place.clone_into(&mut self.place);
        T::message_shape(self)
    }

    /// Traces the state. It goes first, because only stored types must not skip fields. With `used`,
    /// it leaves out the collections that are empty there.
    fn of_state<M: Machine>(used: Option<&M>) -> Self {
        let mut declared = Self::default();
        M::declare(&mut declared);
        let mut types = declared.restart("state");
        types.schema.state = M::state_shape(&mut types, used);
        types
    }
}

impl Schema {
    /// The query that a node of a typed service answers with its schema, over a session or as a
    /// local read. Pass the answer to [`Schema::from_answer`].
    pub const QUERY: &[u8] = SCHEMA_QUERY;

    /// Parses the answer to [`Schema::QUERY`]. Returns `None` if the node has no schema.
    ///
    /// # Errors
    /// As [`Schema::from_json`].
    pub fn from_answer(answer: &[u8]) -> Result<Option<Self>, InvalidSchema> {
        answer.strip_prefix(SCHEMA_ANSWER).map(Self::from_json).transpose()
    }

    /// Checks a client with this schema against the answer to [`Schema::QUERY`].
    #[doc(hidden)]
    pub fn check_answer(&self, answer: &[u8]) -> Result<(), String> {
        let cluster = Self::from_answer(answer).map_err(|error| error.to_string())?;
        cluster
            .map_or(Ok(()), |cluster| self.can_call(&cluster))
            .map_err(|change| format!("this client's types differ from the cluster's: {change}"))
    }

    /// Encodes a command or a query, unless the service could not decode it.
    #[doc(hidden)]
    pub fn encode_request<T: Message>(&self, request: &T) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let encoded = request.encode(&mut bytes);
        if !self.unreadable.is_empty() && (encoded.is_err() || T::decode(&bytes).is_none()) {
            let mut types = Types::default();
            types.message::<T>("message");
            let causes = types.schema.unreadable.join("; ");
            return Err(format!("the encoding cannot carry this message: {causes}"));
        }
        if encoded.is_ok() && !request.is_read_back(!self.unchecked.is_empty()) {
            return Err("the service would misread this message; look in its type for a skipped \
                        variant, #[serde(skip_serializing_if)], or a conversion that rejects the value"
                .to_owned());
        }
        encoded.map(|()| bytes).map_err(|error| format!("cannot encode the message: {error}"))
    }

    fn faults(&self) -> TypeFaults {
        TypeFaults {
            unreadable: self.unreadable.clone(),
            incomplete: self.incomplete.clone(),
            unchecked: self.unchecked.clone(),
            unordered: Vec::new(),
        }
    }
}

/// The faults of the types in the collections of `machine` that are not empty.
pub(crate) fn faults_in_use<M: Machine>(machine: &M) -> TypeFaults {
    let all = schema::<M>();
    if all.unreadable.is_empty() && all.incomplete.is_empty() {
        return TypeFaults::default();
    }
    let types = Types::of_state(Some(machine));
    TypeFaults { unordered: types.unordered, ..types.schema.faults() }
}

#[derive(Debug)]
pub(crate) struct Build {
    pub(super) schema: Schema,
    json: String,
    pub(super) streams: Vec<Declared>,
    /// The stored types whose values need no trial decoding.
    pub(crate) trusted: Vec<TypeId>,
    overflow_probe: Option<fn(u8) -> u8>,
    /// The schema knows the text form of every type.
    knows_texts: bool,
}

impl Build {
    pub(crate) fn of<M: Machine>() -> &'static Self {
        static BUILDS: Cache<TypeId, Build> = Cache::new();
        BUILDS.get(TypeId::of::<M>(), Self::derive::<M>)
    }

    fn derive<M: Machine>() -> Self {
        let mut types = Types::of_state::<M>(None);
        M::declare(&mut types);
        M::NAME.clone_into(&mut types.schema.service);
        types.schema.version = *M::VERSIONS.end();
        types.schema.command = types.message::<M::Command>("command");
        types.schema.reply = types.message::<M::Reply>("reply");
        types.schema.error = types.message::<M::Error>("error");
        types.schema.query = types.message::<M::Query>("query");
        types.schema.answer = types.message::<M::Answer>("answer");
        types.schema.event = types.message::<M::Event>("event");
        types.check_added_versions();
        types.schema.limits = M::LIMITS.iter().map(Limit::start).collect();
        Self {
            overflow_probe: M::overflow_probe().filter(|_| !M::WRAPS),
            ..Self::from_types(types)
        }
    }

    /// The JSON that every other program prints for a message, unless the types may have a text form of their own.
    pub(crate) fn json_of(&self, kind: MessageKind, message: &[u8]) -> Option<String> {
        let shape = match kind {
            MessageKind::Reply => &self.schema.reply,
            MessageKind::Answer => &self.schema.answer,
            MessageKind::Event => &self.schema.event,
            MessageKind::Rejection(MACHINE_ERROR) => &self.schema.error,
            // A type may refuse a request that fits its layout.
            MessageKind::Command | MessageKind::Query | MessageKind::Rejection(_) => return None,
        };
        self.knows_texts.then(|| self.schema.decode(shape, message).ok())?.map(|it| it.to_string())
    }

    fn from_types(types: Types) -> Self {
        let has_own_text = types.has_found_own_text();
        let mut schema = types.schema;
        if schema.to_json().len() > SCHEMA_BYTES_MAX {
            schema.types.values_mut().for_each(|shape| *shape = Shape::Unknown);
            let why = format!("all named types: the schema exceeds {SCHEMA_BYTES_MAX} bytes");
            schema.unchecked = vec![why];
        }
        let streams = Declared::in_order(types.streams);
        Self {
            json: schema.to_json(),
            knows_texts: !has_own_text && schema.unchecked.is_empty(),
            schema,
            streams,
            trusted: types.trusted,
            overflow_probe: None,
        }
    }
}

impl BuildSchema for Build {
    fn json(&self) -> &[u8] {
        self.json.as_bytes()
    }

    fn faults(&self) -> TypeFaults {
        self.schema.faults()
    }

    fn difference(&self, recorded: &[u8]) -> Option<Difference> {
        if recorded == self.json() {
            return None;
        }
        match Schema::from_json(recorded) {
            Ok(recorded) => self.schema.difference(&recorded),
            Err(error) => {
                Some(Difference { severity: Severity::Conflict, text: error.to_string() })
            }
        }
    }

    fn lacks(&self, recorded: &[u8], version: u32, command: &[u8], rejection: Rejection) -> bool {
        let decodes = |schema: &Schema| schema.decode(&schema.command, command).is_ok();
        // Under an earlier version, the other build may have rejected its own new command.
        rejection == UNKNOWN_MESSAGE
            && !decodes(&self.schema)
            && Schema::from_json(recorded).is_ok_and(|it| it.version <= version && decodes(&it))
    }

    fn limits(&self, recorded: &[u8]) -> Option<Arc<dyn RecordedLimits>> {
        if recorded == self.json() {
            return None;
        }
        let recorded = Schema::from_json(recorded).ok()?;
        Some(Arc::new(Limits::new(recorded, self.schema.clone())))
    }

    fn overflow_probe(&self) -> Option<fn(u8) -> u8> {
        self.overflow_probe
    }

    fn newly_incomplete(&self, recorded: &[u8]) -> Vec<String> {
        let Ok(recorded) = Schema::from_json(recorded) else { return Vec::new() };
        self.schema
            .incomplete
            .iter()
            .filter(|it| !recorded.incomplete.contains(it))
            .cloned()
            .collect()
    }

    fn message_json(&self, stream: StreamName, message: &[u8]) -> Option<String> {
        let shape = self.schema.stream(stream.as_str())?;
        Some(self.schema.decode(shape, message).ok()?.to_string())
    }
}
