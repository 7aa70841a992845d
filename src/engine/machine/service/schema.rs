//! What the engine needs to know about the schema of a typed service. To the engine it is bytes.

use core::any::Any;
use core::fmt::Debug;
use core::panic::RefUnwindSafe;
use std::sync::Arc;

use super::{Rejection, Service, StreamName};

/// The query for a node's schema. It starts with an invalid number, so a typed service of an
/// earlier release rejects it.
pub(crate) const SCHEMA_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate schema 1?";
/// What precedes the JSON in the answer.
pub const SCHEMA_ANSWER: &[u8] = b"quorate schema 1\n";

/// The query for the schema that the log has recorded. Releases 0.1.3 and 0.1.4 take it for an
/// [`ADMISSION_QUERY`].
pub const RECORDED_SCHEMA_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFrecorded?";

/// The query for the name of a node's service. Release 0.1.3 takes it for an [`ADMISSION_QUERY`], so its
/// service never sees it.
pub const SERVICE_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFservice?";
/// What precedes the name in the answer.
pub const SERVICE_ANSWER: &[u8] = b"quorate service 1\n";

/// Followed by a command, this asks whether the cluster is at feature level 5 and its recorded
/// schema has the command's variants. A typed service of an earlier release rejects it.
pub const ADMISSION_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?";
/// The answer if so. Otherwise the answer is empty.
pub const ADMISSION_ANSWER: &[u8] = b"quorate admits 1\n";

/// Like [`ADMISSION_QUERY`], for feature level 6. Release 0.1.3 takes it for that query, so its service
/// never sees it.
pub const LEVEL_6_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFlevel 6?";
/// The answer if so.
pub const LEVEL_6_ANSWER: &[u8] = b"quorate level 6\n";

/// The same for feature level 7.
pub const LEVEL_7_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFlevel 7?";
/// The answer if so.
pub const LEVEL_7_ANSWER: &[u8] = b"quorate level 7\n";

/// The same for feature level 8.
pub const LEVEL_8_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFlevel 8?";
/// The answer if so.
pub const LEVEL_8_ANSWER: &[u8] = b"quorate level 8\n";

/// The same for feature level 9.
pub const LEVEL_9_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFlevel 9?";
/// The answer if so.
pub const LEVEL_9_ANSWER: &[u8] = b"quorate level 9\n";

/// The query whether the cluster keeps idempotency keys. Earlier releases take it for an [`ADMISSION_QUERY`].
pub const KEYS_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFkeys?";
/// The answer if so.
pub const KEYS_ANSWER: &[u8] = b"quorate keys 1\n";

/// The query whether the leader refuses commands for lack of disk space. The service never sees it, because it
/// is also an [`ADMISSION_QUERY`].
pub const SPACE_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate admits 1?\xFF\xFF\xFF\xFF\xFF\xFFspace?";
/// The answer if so.
pub const NO_SPACE_ANSWER: &[u8] = b"quorate no space\n";

/// The schema of this build.
pub trait BuildSchema: Debug + Sync + RefUnwindSafe {
    /// The form in which it is recorded.
    fn json(&self) -> &[u8];
    fn faults(&self) -> TypeFaults;
    /// The most severe change since `recorded`. Does not allocate if the two are equal.
    fn difference(&self, recorded: &[u8]) -> Option<Difference>;
    /// Whether this build rejected `command` for lack of a variant that the build with the schema
    /// `recorded` knows under `version`.
    fn lacks(&self, recorded: &[u8], version: u32, command: &[u8], rejection: Rejection) -> bool;
    /// The limits that `recorded` puts on this build. Does not allocate if the two are equal.
    fn limits(&self, _recorded: &[u8]) -> Option<Arc<dyn RecordedLimits>> {
        None
    }
    /// A function that panics on `u8::MAX` if the service was built with overflow checks. `None` if
    /// the service wraps on purpose.
    fn overflow_probe(&self) -> Option<fn(u8) -> u8> {
        None
    }
    /// The types that a restart does not reproduce, and that `recorded` does not have.
    fn newly_incomplete(&self, _recorded: &[u8]) -> Vec<String> {
        Vec::new()
    }
    /// The JSON of a published message, if the stream is declared and the message has its type.
    fn message_json(&self, _stream: StreamName, _message: &[u8]) -> Option<String> {
        None
    }
}

/// Keeps a build from using its additions before the log has recorded them, so that it gives the
/// same results as the build that the log describes.
pub trait RecordedLimits: Any + Debug + Send + Sync + RefUnwindSafe {
    /// False if `command` uses a variant that the recorded schema lacks, while `version` is in force.
    fn admits(&self, version: u32, command: &[u8]) -> bool;
    /// Why the node must stop, once it has published a message of which it cannot tell whether the
    /// recorded build accepts it.
    fn undecided(&self) -> Option<&str>;
}

/// Which checks of a typed service apply at the current entry. It follows from replicated state.
#[derive(Clone, Debug, Default)]
#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) struct TypeRules {
    /// The results must be those of release 0.1.2, which checks neither values nor streams.
    pub(crate) are_relaxed: bool,
    /// Present from feature level 5, if the recorded schema is not this build's.
    pub(crate) limits: Option<Arc<dyn RecordedLimits>>,
    /// The value to which the log has raised each of the service's own limits, or 0.
    pub(crate) raised: [u64; quorate_base::frame::capacity::SERVICE_LIMITS_MAX],
}

/// The schema of a typed service, or of a service that forwards `text_form` to one.
pub fn schema_of(service: &(impl Service + ?Sized)) -> Option<&'static dyn BuildSchema> {
    service.text_form()?.schema()
}

/// The lists of the same names in `typed::Schema`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct TypeFaults {
    pub unreadable: Vec<String>,
    pub incomplete: Vec<String>,
    pub unchecked: Vec<String>,
    /// The elements of `incomplete` that are about the order of a collection. Only `faults_in_use` fills it.
    #[doc(hidden)]
    pub unordered: Vec<String>,
}

/// A change between two schemas that is not an addition.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Difference {
    pub severity: Severity,
    /// The type and the change, safe to print.
    pub text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Severity {
    /// A collection is gone. That is harmless if it is empty.
    MissingCollection,
    /// The last variants of an enum are gone. That is harmless if no data uses them.
    MissingVariant,
    /// The same bytes have another meaning.
    Conflict,
}

/// Whether the checks of values and streams suit `service`. They do not if it is a wrapper that hides
/// its schema, or that must be encoding the unreadable types of that schema in its own way.
pub(crate) fn can_check_types(service: &impl Service) -> bool {
    schema_of(service).is_some_and(|build| {
        build.faults().unreadable.is_empty() || service.faults_in_use().is_some()
    })
}

/// Why no new cluster may run `service`: the types that it can write but not read.
///
/// A service that only forwards `text_form` is not refused, because it may encode in its own way.
pub fn unreadable_types(service: &impl Service) -> Option<String> {
    let unreadable = schema_of(service)?.faults().unreadable;
    (!unreadable.is_empty() && service.faults_in_use().is_some()).then(|| unreadable.join("; "))
}
