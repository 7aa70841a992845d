//! The commands that a client sends to a guest.
//!
//! Each is padded, so that a few hundred fill several segments and retention deletes some. The guest
//! never sees the padding.

use crate::workload::library::Library;
use quorate_base::frame::Kind;
use quorate_base::frame::keyed::KeyItem;
use quorate_base::frame::payload::batch_items;
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_base::types::ClientSequence;
use quorate_client::Refusal;

/// The most bytes of commands in one request. Simulated segments are small.
pub const COMMAND_BYTES_MAX: usize = 8000;
pub(super) const PADDING_BYTES_MAX: usize = 1200;

/// One client's requests, in order. A request of several commands is a batch, whose last may be a key.
#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) all: Vec<Vec<Vec<u8>>>,
    pub(super) sent: usize,
}

impl Requests {
    /// Sends or resends request `number`, counted from 1. A single command is padded to `length`.
    pub(crate) fn send(
        &mut self,
        client: &mut Library,
        number: usize,
        length: usize,
    ) -> Result<ClientSequence, Refusal> {
        let sequence = match &self.all[number - 1][..] {
            [command] => {
                let mut padded = with_length(command);
                padded.resize(padded.len().max(length), 0);
                client.send(&padded)?
            }
            batch => {
                let item = |command: &Vec<u8>| {
                    let framed = with_length(command);
                    if KeyItem::split(&framed).is_some() { command.clone() } else { framed }
                };
                let batch: Vec<_> = batch.iter().map(item).collect();
                client.send_batch(&batch.iter().map(Vec::as_slice).collect::<Vec<_>>(), None)?
            }
        };
        self.sent = self.sent.max(number);
        Ok(sequence)
    }
}

fn with_length(command: &[u8]) -> Vec<u8> {
    [&(command.len() as u32).to_le_bytes(), command].concat()
}

pub(crate) fn unpadded(command: &[u8]) -> &[u8] {
    batch_items(command).flatten().next().expect("every command starts with its length")
}

/// An entry's payload as it would be without padding.
pub(super) fn unpadded_payload(kind: Option<Kind>, payload: &[u8]) -> Vec<u8> {
    let (prefix, body) = payload.split_at(COMMAND_PREFIX_BYTES.min(payload.len()));
    match kind {
        Some(Kind::Command) => [prefix, unpadded(body)].concat(),
        Some(Kind::CommandBatch) => {
            prefix.iter().chain(batch_items(body).flatten().flatten()).copied().collect()
        }
        _ => payload.to_vec(),
    }
}
