//! A login that asks for the service's schema instead of a stream.
//!
//! The client sends the notice `schema` before its login. The node answers with unsequenced packets,
//! then repeats the notice, and closes the connection.

use super::notice::{Notice, SCHEMA_NOTICE};
use super::soup::{PAYLOAD_BYTES_MAX, Packet};
use quorate_base::limits::SCHEMA_BYTES_MAX;
use quorate_base::text::escape;

/// The bytes that a client sends.
#[must_use]
pub fn request(user: &[u8], password: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    Packet::Debug(SCHEMA_NOTICE.as_bytes()).append(&mut bytes);
    Packet::Login { user, password, session: &[], next: 0 }.append(&mut bytes);
    bytes
}

/// Collects a node's answer.
#[derive(Default)]
pub struct SchemaReader {
    input: Vec<u8>,
    json: Vec<u8>,
}

impl SchemaReader {
    /// Takes bytes from the node. Once they are complete, returns the schema's JSON, which is empty
    /// if the service has none.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.input.extend_from_slice(bytes);
        while let Some((packet, length)) =
            Packet::read(&self.input, PAYLOAD_BYTES_MAX).map_err(|error| error.to_string())?
        {
            match packet {
                Packet::Unsequenced(part) if self.json.len() + part.len() > SCHEMA_BYTES_MAX => {
                    return Err(format!("its schema exceeds {SCHEMA_BYTES_MAX} bytes"));
                }
                Packet::Unsequenced(part) => self.json.extend_from_slice(part),
                Packet::Debug(text) if text == SCHEMA_NOTICE.as_bytes() => {
                    return Ok(Some(core::mem::take(&mut self.json)));
                }
                Packet::Debug(text) => {
                    if let Some(Notice::Refused(refusal)) = Notice::parse(text) {
                        return Err(escape::text(&refusal.text).into_owned());
                    }
                }
                _ => return Err("it does not serve the schema at this port; upgrade it".to_owned()),
            }
            self.input.drain(..length);
        }
        Ok(None)
    }
}
