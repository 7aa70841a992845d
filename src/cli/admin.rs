//! The admin client, with its errors as exit codes.

use quorate::runtime::AdminError;
pub(crate) use quorate::runtime::admin::client::AdminClient as Admin;
use quorate::runtime::status::Status;
use serde_json::Value;

use super::failure::Failure;

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Refused(_) | AdminError::TimedOut(_) => Self::refused(error),
            AdminError::Unreachable { .. } | AdminError::Answer(_) => Self::failed(error),
        }
    }
}

/// Decodes the reply to the command `status`.
pub(crate) fn status(reply: Value) -> Result<Status, Failure> {
    serde_json::from_value(reply)
        .map_err(|error| Failure::failed(format!("cannot decode the node's status: {error}")))
}
