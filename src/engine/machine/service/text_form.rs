//! The text form of a service's messages, for the command line.

/// Converts a service's messages to and from single lines of text. See
/// [`Service::text_form`](super::Service::text_form).
pub trait TextForm {
    /// Encodes one input line as a [`MessageKind::Command`] or a [`MessageKind::Query`].
    ///
    /// # Errors
    /// What is wrong with the line. The caller adds the file name and line number.
    fn parse(&self, kind: MessageKind, line: &str) -> Result<Vec<u8>, String>;

    /// Describes a message in one line. Returns `None` if the bytes are not such a message; they
    /// are then printed as opaque bytes. The caller escapes control characters.
    fn describe(&self, kind: MessageKind, message: &[u8]) -> Option<String>;

    /// Describes a message of an output stream in one line. With `None`, the default, it is
    /// printed as opaque bytes. The caller escapes control characters.
    fn message_text(&self, _stream: super::StreamName, _message: &[u8]) -> Option<String> {
        None
    }

    /// Declares the ids by which `trace` follows an order. With `None`, the default, it guesses them.
    fn id_fields(&self) -> Option<&'static [IdFields]> {
        None
    }

    /// Whether the text of a command may have values that its schema does not give.
    #[doc(hidden)]
    fn has_own_command_text(&self) -> bool {
        true
    }

    /// The schema of a typed service.
    #[doc(hidden)]
    fn schema(&self) -> Option<&'static dyn super::schema::BuildSchema> {
        None
    }
}

/// The names of the fields that hold one kind of id, as the text form prints them.
///
/// The first name is the field in which a command or its reply gives its own id. The others refer
/// to such an id, as in `IdFields::Global(&["order_id", "maker", "taker"])`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum IdFields {
    /// A value means the same for all senders.
    Global(&'static [&'static str]),
    /// Two identities may use the same value for different things.
    PerSender(&'static [&'static str]),
}

impl IdFields {
    /// Returns the names in their declared order.
    #[must_use]
    pub const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Global(names) | Self::PerSender(names) => names,
        }
    }
}

/// The kinds of messages that a client and a service exchange.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum MessageKind {
    /// A command.
    Command,
    /// The reply to a command.
    Reply,
    /// A query.
    Query,
    /// The answer to a query.
    Answer,
    /// An event that the service emitted.
    Event,
    /// The payload of a rejection with this code; often empty.
    Rejection(super::Rejection),
}
