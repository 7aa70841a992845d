//! Holds back a session's requests while it fetches the leader's schema: to compare it with a typed
//! client's, or to convert JSON.

use std::task::{Poll, ready};

use super::carrier::{Carrier, LineId};
use super::json::{self, Decoder, Fetched};
use super::operation::Operation;
use super::pending::ClientError;
use quorate_client::{Answer, Outcome, Refusal, Request};
use quorate_machine::typed::Schema;

#[derive(Default)]
pub(super) struct SchemaGate {
    asked: Option<Request>,
    /// The leader's answer, until it is used. It is empty if the leader has no schema.
    answer: Option<Vec<u8>>,
    comparison: Option<Result<(), String>>,
    /// The schema for JSON, and the channel that it came over. Another leader may have a newer one.
    schema: Option<(Fetched, Option<u64>)>,
    is_typed: bool,
}

impl SchemaGate {
    /// Whether the client knows that the service is a typed one.
    pub(super) fn is_typed(&self) -> bool {
        self.is_typed
    }

    /// Compares the client's schema with the leader's, once.
    pub(super) fn compare(
        &mut self,
        carrier: &mut dyn Carrier,
        line: LineId,
        own: &Schema,
    ) -> Poll<Result<(), ClientError>> {
        let comparison = if let Some(comparison) = &self.comparison {
            comparison
        } else {
            let answer = ready!(self.fetch(carrier, line));
            self.comparison.insert(own.check_answer(&answer))
        };
        Poll::Ready(comparison.clone().map_err(ClientError::Incompatible))
    }

    /// Converts a request. Only a schema that was just fetched can refuse it.
    pub(super) fn encode(
        &mut self,
        carrier: &mut dyn Carrier,
        line: LineId,
        operation: &Operation,
    ) -> Poll<Result<(Operation, Decoder), ClientError>> {
        if let Some((schema, channel)) = &self.schema
            && carrier.channel().is_none_or(|open| *channel == Some(open))
            && let Ok(encoded) = json::encode(schema, operation)
        {
            return Poll::Ready(Ok(encoded));
        }
        self.schema = None;
        let schema = json::fetched(&ready!(self.fetch(carrier, line)));
        Poll::Ready(json::encode(&self.schema.insert((schema, carrier.channel())).0, operation))
    }

    /// Makes the next JSON request fetch the schema again.
    pub(super) fn forget_schema(&mut self) {
        self.schema = None;
    }

    fn fetch(&mut self, carrier: &mut dyn Carrier, line: LineId) -> Poll<Vec<u8>> {
        if self.asked.is_none() && self.answer.is_none() {
            match carrier.query(line, Schema::QUERY) {
                Err(Refusal::TooLong { .. }) => return Poll::Ready(Vec::new()),
                sent => self.asked = sent.ok(),
            }
        }
        self.answer.take().map_or(Poll::Pending, Poll::Ready)
    }

    pub(super) fn hear(&mut self, answer: &Answer<'_>) {
        if self.asked.take_if(|asked| *asked == answer.request).is_some() {
            self.answer = match answer.outcome {
                Outcome::Applied => Some(answer.reply.to_vec()),
                Outcome::Rejected { .. } | Outcome::TooLong => Some(Vec::new()),
                Outcome::Forgotten | Outcome::Unknown => None,
            };
            let schema = self.answer.as_deref().map(Schema::from_answer);
            self.is_typed |= matches!(schema, Some(Ok(Some(_))));
        }
    }
}
