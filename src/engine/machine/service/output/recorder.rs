//! Collects what a service publishes when it is called without an engine.

use core::cell::RefCell;

use super::Output;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Generation, Sequence};

/// A message that an [`OutputRecorder`] has collected.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Published {
    /// The stream.
    pub stream: StreamName,
    /// The message's number in its stream, from 1.
    pub number: u64,
    /// What the service published.
    pub bytes: Vec<u8>,
}

/// Output streams for a unit test, with the engine's numbering and limits.
///
/// Attach the recorder with [`Context::with_output`](crate::service::Context::with_output), call
/// the service, and end the transaction with [`keep`](Self::keep) or
/// [`roll_back`](Self::roll_back).
///
/// ```
/// use quorate::service::{Context, OutputRecorder, Reply, Sequencer, Service};
/// use quorate::types::{ClientSequence, Sequence, SessionId, Timestamp};
///
/// let output = OutputRecorder::new();
/// let context = Context::alone(Sequence(1), Timestamp(0), SessionId(1), ClientSequence(1));
/// let context = context.with_output(&output);
/// Sequencer::new().apply(&context, b"hello", &mut Reply::new(&mut [0; 8]))?;
/// let published = output.keep();
/// assert_eq!((published[0].stream.as_str(), published[0].number), ("commands", 1));
/// assert_eq!(published[0].bytes, b"hello");
/// # Ok::<(), quorate::service::Rejection>(())
/// ```
#[derive(Clone, Debug)]
pub struct OutputRecorder(pub(in crate::service) RefCell<Output>);

impl Default for OutputRecorder {
    fn default() -> Self {
        let mut output = Output::default();
        output.start(Sequence(1), Generation::default());
        Self(RefCell::new(output))
    }
}

impl OutputRecorder {
    /// Creates a recorder in which every stream is empty.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Commits the current transaction, and returns its messages in order.
    #[allow(clippy::must_use_candidate)] // a test may only want to end the transaction
    pub fn keep(&self) -> Vec<Published> {
        let mut output = self.0.borrow_mut();
        let published = output.messages().map(|message| Published {
            stream: message.stream,
            number: message.number,
            bytes: message.bytes.to_vec(),
        });
        let published = published.collect();
        output.start_entry();
        published
    }

    /// Rolls the current transaction back, and returns the messages that were passed to
    /// [`Context::publish_rejection`](crate::service::Context::publish_rejection).
    #[allow(clippy::must_use_candidate)] // a test may only want to end the transaction
    pub fn roll_back(&self) -> Vec<Published> {
        self.0.borrow_mut().roll_back();
        self.keep()
    }
}
