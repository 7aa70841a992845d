//! The room that a session's commands leave for one query, because they may wait long for an event handler.

/// The part of a session's send buffer that commands do not use.
pub(crate) const QUERY_ROOM_BYTES: usize = 1024;

/// The limit on requests in flight for a new query.
pub(crate) fn query_limit(in_flight_max: usize, has_command: bool) -> usize {
    // A limit of one is how a program asks for one request after the other.
    in_flight_max + usize::from(has_command && in_flight_max > 1)
}
