//! What the engine needs to know about the schema of a typed service. To the engine it is bytes.

use core::fmt::Debug;
use core::panic::RefUnwindSafe;

use super::{Rejection, Service};

/// The query for a node's schema. It starts with an invalid number, so a typed service of an
/// earlier release rejects it.
pub(crate) const SCHEMA_QUERY: &[u8] =
    b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFquorate schema 1?";
/// What precedes the JSON in the answer.
pub(crate) const SCHEMA_ANSWER: &[u8] = b"quorate schema 1\n";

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

/// Why no new cluster may run `service`: the types that it can write but not read.
///
/// A service that only forwards `text_form` is not refused, because it may encode in its own way.
pub(crate) fn unreadable_types(service: &impl Service) -> Option<String> {
    let unreadable = schema_of(service)?.faults().unreadable;
    (!unreadable.is_empty() && service.faults_in_use().is_some()).then(|| unreadable.join("; "))
}
