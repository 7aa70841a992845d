//! Which stream the session field of a login names.
//!
//! The field has ten characters, so `@trader012` is both the stream of the identity `trader012`
//! and a session of `trader0` with the tag `12`. A login never gets one if it may mean the other.
//! Generations that begin at feature level 4 avoid this: they name that session `+trader012`.

use super::history::{
    Claim, NAME_BYTES, OWN_STREAM, PRIVATE_SESSION, session_name, split_session, tag_digits,
};
use super::notice::Refusal;
use super::server::{Connection, Request};
use super::soup::SESSION_BYTES;
use quorate_base::frame::lineage::Lineage;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::text::escape;
use quorate_base::types::Generation;

/// What the node knows about a login and the other identities.
pub trait Reader {
    /// The identity that has logged in; `None` for the holder of a key.
    fn identity(&self) -> Option<IdentityName>;
    fn may_read(&self, stream: StreamName) -> bool;
    /// Whether the stream has messages, or some identity's name starts with its owner's name.
    fn is_in_use(&self, stream: StreamName) -> bool;
    /// Whether `name` is or was a session name of the stream.
    fn had_session(&self, stream: StreamName, name: &[u8]) -> bool;
}

/// The stream and the claim that a login names.
pub fn requested(
    connection: &Connection,
    request: &Request,
    reader: &impl Reader,
) -> Result<(StreamName, Claim), Refusal> {
    match connection.session_field() {
        Some(field) => resolve(field, reader),
        None if request.stream == StreamName::ALL.as_str().as_bytes() => {
            Ok((StreamName::ALL, request.claim))
        }
        None => Ok((named_stream(&request.stream, reader)?, request.claim)),
    }
}

/// The stream that `name` stands for: a stream's name, or the reader's own stream.
fn named_stream(name: &[u8], reader: &impl Reader) -> Result<StreamName, Refusal> {
    match (reader.identity(), name) {
        (Some(identity), b"" | OWN_STREAM) => Ok(StreamName::private(identity)),
        _ => StreamName::parse(name).map_err(|error| {
            let name = escape::quoted(name);
            Refusal::unavailable(format!("the session {name} names no stream: {error}"))
        }),
    }
}

/// The stream and the claim in the session field of a standard client.
fn resolve(field: &[u8], reader: &impl Reader) -> Result<(StreamName, Claim), Refusal> {
    let (name, claim) = split_session(field);
    let stream = named_stream(&name, reader)?;
    let whole = StreamName::parse(&field.to_ascii_lowercase()).ok();
    let Some(whole) = whole.filter(|&whole| whole != stream) else { return Ok((stream, claim)) };
    if !reader.had_session(stream, whole.as_str().as_bytes()) || !reader.may_read(stream) {
        return Ok((whole, Claim::Unstated));
    }
    let is_own = stream.owner() == reader.identity();
    if !reader.is_in_use(whole) || is_own && !reader.may_read(whole) {
        return Ok((stream, claim));
    }
    Err(Refusal::unavailable(format!(
        "{whole} is both a stream and a session of {stream}; use the `subscribe` notice"
    )))
}

/// The session name of a stream in one of the generations of `lineage`, or in an earlier one.
#[must_use]
pub fn name(stream: StreamName, generation: Generation, lineage: &Lineage) -> [u8; SESSION_BYTES] {
    let mut name = session_name(stream, generation);
    if let Some(fork) = lineage.start_of(generation) {
        name[NAME_BYTES..].copy_from_slice(&tag_digits(fork.tag));
        if StreamName::parse(&name).is_ok() {
            name[0] = PRIVATE_SESSION;
        }
    }
    name
}

/// The session `name` of `stream`, if it leads `reader` back there. Another identity's long name does not.
pub(crate) fn resumable_name(
    stream: StreamName,
    name: [u8; SESSION_BYTES],
    reader: Option<IdentityName>,
) -> Option<[u8; SESSION_BYTES]> {
    (split_session(&name).0 != OWN_STREAM || stream.owner() == reader).then_some(name)
}

/// The session name of a stream that has no [`resumable_name`]. No login accepts it.
pub(crate) const UNNAMED: [u8; SESSION_BYTES] = *b"?:::::::::";

#[cfg(test)]
mod tests {
    use super::*;

    /// An identity, whether it may read all streams, and the identities that exist.
    struct Login(&'static str, bool, &'static [&'static str]);

    impl Reader for Login {
        fn identity(&self) -> Option<IdentityName> {
            self.0.parse().ok()
        }
        fn may_read(&self, stream: StreamName) -> bool {
            self.1 || stream.owner() == self.identity()
        }
        fn is_in_use(&self, stream: StreamName) -> bool {
            self.2.contains(&stream.as_str())
        }
        fn had_session(&self, _: StreamName, name: &[u8]) -> bool {
            name.ends_with(b"1k")
        }
    }

    #[test]
    fn session_field_never_resolves_to_another_identitys_stream() {
        let (none, both): (&[_], &[_]) = (&[], &["@trader012", "@trader01k"]);
        for (login, field, expected) in [
            (Login("risk", true, both), "@trader012", Some("@trader012")),
            (Login("risk", true, none), "@TRADER012", Some("@trader012")),
            (Login("risk", true, none), "@trader01k", Some("@trader0")),
            (Login("risk", true, both), "@trader01k", None),
            (Login("trader0", false, both), "@trader01k", Some("@trader0")),
            (Login("trader0", false, none), "@trader09z", Some("@trader09z")),
            (Login("risk", true, both), "+trader012", Some("@trader0")),
            (Login("trader0", true, both), "@trader01k", None),
            (Login("trader01k", false, both), "@trader01k", Some("@trader01k")),
            (Login("risk", true, both), "@:::::::1k", Some("@risk")),
            (Login("risk", true, both), "commands1k", Some("commands")),
            (Login("risk", true, both), "?:::::::::", None),
        ] {
            let found = resolve(field.as_bytes(), &login).ok().map(|(stream, _)| stream);
            assert_eq!(found.as_ref().map(StreamName::as_str), expected, "{}: {field}", login.0);
        }
    }

    #[test]
    fn only_the_owner_gets_a_session_name_for_a_long_name() {
        let name = |stream: &str, reader: &str| {
            let stream = stream.parse().unwrap();
            resumable_name(stream, session_name(stream, Generation::default()), reader.parse().ok())
        };
        assert_eq!(name("@trader0", "risk"), Some(*b"@trader000"));
        assert_eq!(name("@trader01", "trader01"), Some(*b"@:::::::00"));
        assert_eq!(name("@trader01", "risk"), None);
    }
}
