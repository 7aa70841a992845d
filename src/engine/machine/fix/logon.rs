//! The Logon that a gateway is about to send, as a program sees it.

use std::collections::BTreeMap;

use super::{tag, value};
use quorate_base::types::Timestamp;

/// Why a program cannot complete a Logon. Its text appears in the gateway's events.
pub type LogonError = Box<dyn core::error::Error + Send + Sync>;

/// The argument of [`Application::complete_logon`](super::Application::complete_logon).
pub struct Logon {
    fields: BTreeMap<u32, String>,
    secret: Option<String>,
    pub(super) added: BTreeMap<u32, String>,
}

impl Logon {
    /// Makes a Logon with these tags and values. Use it to test a signature against a venue's example.
    pub fn new<'a>(fields: impl IntoIterator<Item = (u32, &'a str)>, secret: Option<&str>) -> Self {
        Self {
            fields: fields.into_iter().map(|(tag, value)| (tag, value.to_owned())).collect(),
            secret: secret.map(str::to_owned),
            added: BTreeMap::new(),
        }
    }

    /// Returns a field exactly as it will be sent. That includes the header, such as `MsgSeqNum` and
    /// `SendingTime`, and the fields from the gateway file.
    #[must_use]
    pub fn get(&self, tag: u32) -> Option<&str> {
        self.added.get(&tag).or(self.fields.get(&tag)).map(String::as_str)
    }

    /// Returns `SendingTime`, which has whole milliseconds. A gateway's Logon always has it.
    #[must_use]
    pub fn time(&self) -> Option<Timestamp> {
        value::timestamp(self.get(tag::SENDING_TIME)?.as_bytes())
    }

    /// Returns the counterparty's `logon_secret` from the gateway file, which is never sent.
    #[must_use]
    pub fn secret(&self) -> Option<&str> {
        self.secret.as_deref()
    }

    /// Adds a field, or replaces one from the gateway file. The gateway adds the length of a data field.
    ///
    /// The attempt fails if the session layer writes this tag itself, or if the value is empty, is
    /// longer than 4,096 bytes or has a control character.
    pub fn set(&mut self, tag: u32, value: impl Into<String>) -> &mut Self {
        self.added.insert(tag, value.into());
        self
    }
}
