//! Converts a shared client's requests from JSON, and their results to JSON.

use std::sync::Arc;

use super::operation::{Ended, Operation, Response};
use super::pending::ClientError;
use quorate_machine::service::batch_items;
use quorate_machine::typed::schema::Shape;
use quorate_machine::typed::{MACHINE_ERROR, Schema};

/// The schema in a node's answer to [`Schema::QUERY`], or why there is none.
pub(super) type Fetched = Result<Arc<Schema>, String>;

pub(super) fn fetched(answer: &[u8]) -> Fetched {
    let schema = Schema::from_answer(answer).map_err(|error| error.to_string())?;
    schema.map(Arc::new).ok_or_else(|| "the service has no schema, so it takes only bytes".into())
}

/// Converts the result of one request.
pub(super) struct Decoder {
    schema: Arc<Schema>,
    is_query: bool,
    is_batch: bool,
}

pub(super) fn encode(
    schema: &Fetched,
    operation: &Operation,
) -> Result<(Operation, Decoder), ClientError> {
    let schema = schema.clone().map_err(ClientError::Incompatible)?;
    let command = |json| encode_one(&schema, &schema.command, json);
    let query = |json| encode_one(&schema, &schema.query, json);
    let encoded = match operation {
        Operation::Command(json) => Operation::Command(command(json)?),
        Operation::Batch(items) => {
            let items = items.iter().enumerate().map(|(index, json)| {
                command(json).map_err(|mut error| {
                    if let ClientError::Unencodable { message, .. } = &mut error {
                        *message = format!("item {index} of the batch: {message}");
                    }
                    error
                })
            });
            Operation::Batch(items.collect::<Result<_, _>>()?)
        }
        Operation::Query(json) => Operation::Query(query(json)?),
        Operation::LocalQuery(json, demand) => Operation::LocalQuery(query(json)?, *demand),
        other => other.clone(),
    };
    let is_query = matches!(operation, Operation::Query(_) | Operation::LocalQuery(..));
    Ok((encoded, Decoder { schema, is_query, is_batch: matches!(operation, Operation::Batch(_)) }))
}

fn encode_one(schema: &Schema, shape: &Shape, json: &[u8]) -> Result<Vec<u8>, ClientError> {
    let wrong = |path: &str, message| ClientError::Unencodable { path: path.to_owned(), message };
    let json = str::from_utf8(json).map_err(|error| wrong("", format!("invalid JSON: {error}")))?;
    schema.encode(shape, json).map_err(|error| wrong(error.path(), error.to_string()))
}

impl Decoder {
    /// Sets `is_stale` if the result has fields that the schema lacks, which it leaves out.
    pub(super) fn decode(&self, result: Ended, is_stale: &mut bool) -> Ended {
        let schema = &self.schema;
        let mut decode = |shape: &Shape, bytes: &[u8]| {
            schema.decode(shape, bytes).ok().or_else(|| {
                *is_stale = true;
                schema.decode_known(shape, bytes).ok()
            })
        };
        let text = |value: serde_json::Value| value.to_string().into_bytes();
        let response = result.map_err(|error| match error {
            ClientError::Rejected(MACHINE_ERROR, bytes) => {
                // An error of a newer schema is still a rejection, and becomes `null`.
                let error = decode(&schema.error, &bytes).unwrap_or_default();
                ClientError::Rejected(MACHINE_ERROR, text(error))
            }
            other => other,
        })?;
        let shape = if self.is_query { &schema.answer } else { &schema.reply };
        let value = if self.is_batch {
            batch_items(&response.bytes).map(|item| decode(shape, item.ok()?)).collect()
        } else {
            decode(shape, &response.bytes)
        };
        match value {
            Some(value) => Ok(Response { bytes: text(value), ..response }),
            None => Err(ClientError::Undecodable(response.bytes)),
        }
    }
}
