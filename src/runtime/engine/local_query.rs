//! Queries that the embedded node answers from its own state.

use std::sync::PoisonError;

use super::Engine;
use quorate_client::ReadConsistency;
use quorate_sdk::client::reader::{Read, ReadError, UdpReader};
use quorate_sdk::client::session::ConnectOptions;
use quorate_sdk::environment::Environment;

impl<E: Environment> Engine<E> {
    /// Queries this node's copy of the service, whether or not the node is the leader. `demand`
    /// bounds the staleness, and the result reports it.
    ///
    /// Calls are serialized. Use a [`UdpReader`] to query other nodes or to keep several queries
    /// in flight.
    ///
    /// # Errors
    /// [`ReadError::Unanswered`] if the node cannot meet `demand`, for example because it has no
    /// contact with a leader.
    pub fn query_local(&self, question: &[u8], demand: ReadConsistency) -> Result<Read, ReadError> {
        let mut slot = self.reader.lock().unwrap_or_else(PoisonError::into_inner);
        let mut reader = if let Some(reader) = slot.take() {
            reader
        } else {
            let options = ConnectOptions::of(&self.settings, "engine");
            let reader = UdpReader::new_in(&self.environment, &options);
            let mut reader = reader.map_err(ReadError::Connect)?;
            reader.configure(&self.settings);
            reader
        };
        let answer = reader.ask(self.settings.node.id, question, demand);
        // A new reader reads the key file again, whose keys or encryption mode may have changed.
        *slot = answer.is_ok().then_some(reader);
        answer
    }
}
