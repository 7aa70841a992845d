//! Runs the product's MoldUDP64 feed without a socket.

use std::collections::VecDeque;
use std::io;

use super::super::reader;
use super::requests::Requests;
use crate::host::machine::Machine;
use crate::workload::ledger::Ledger;
use quorate_base::types::Nanos;
use quorate_journal::output::OutputReader;
use quorate_subscription::feed::Feed;

pub(super) struct Publisher {
    pub(super) life: u64,
    pub(super) requests: Requests,
    feed: Feed,
}

fn output_of(machine: &mut Machine) -> &mut OutputReader {
    let output = machine.process.as_mut().and_then(|process| process.output.as_mut());
    &mut output.expect("the node has a server").reader
}

impl Publisher {
    pub(super) fn new(machine: &Machine, datagram_bytes: usize, requests_per_second: u64) -> Self {
        Self {
            life: machine.life,
            requests: Requests::new(requests_per_second),
            feed: Feed::new(Ledger::ALL, reader(machine), datagram_bytes),
        }
    }

    /// The datagrams that are due: new messages or a heartbeat, and the end of the previous session.
    pub(super) fn publish(
        &mut self,
        machine: &mut Machine,
        is_current: bool,
        now: Nanos,
    ) -> Vec<Vec<u8>> {
        let output = output_of(machine);
        let mut batch = VecDeque::new();
        // A node only counts such a failure. The receiver must get every message all the same.
        let _ = self.feed.fill(output, &mut batch, is_current, now);
        if !batch.is_empty() {
            self.feed.note_sent(now);
        }
        let end = self.feed.end_of_session(now).map(|header| header.to_bytes().to_vec());
        end.into_iter().chain(batch.iter().map(|datagram| datagram.bytes().to_vec())).collect()
    }

    pub(super) fn answer(
        &mut self,
        machine: &mut Machine,
        request: &[u8],
    ) -> io::Result<Option<Vec<u8>>> {
        let answer = self.feed.answer(request, output_of(machine))?;
        if let Some(answer) = &answer {
            self.requests.charge(self.feed.surcharge(answer));
        }
        Ok(answer)
    }
}
