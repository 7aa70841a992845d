//! Delivers the events of a custom service to the program's handler, or to the stdout of `node`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;

use quorate_base::link::{EventReceiver, EventSender, ServiceEvent, outlet};
use quorate_base::text::escape;
use quorate_io::process::panic_shield::Shield;
use quorate_io::process::unread::unread_bytes;
use quorate_machine::service::{MessageKind, Service};
use quorate_runtime::ClientConfig;
use quorate_runtime::terminal::complain;

const IDLE: Duration = Duration::from_secs(60);
/// How often the reader's progress is checked while it has lines to read.
const READ_CHECK: Duration = Duration::from_millis(5);
/// The most lines that are written between two such checks.
const LINES_MAX: usize = 256;
/// The delay before a failed handler is called again doubles between these bounds.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

pub(crate) type Handler = Box<dyn FnMut(&ServiceEvent) -> Result<(), String> + Send>;
/// Creates the handler, given the configuration for its client.
pub(crate) type NewHandler = Box<dyn FnOnce(ClientConfig) -> io::Result<Handler>>;

/// Starts the thread that consumes the events. `service` only supplies the text form.
pub(super) fn start(
    service: impl Service + 'static,
    handler: Option<Handler>,
) -> io::Result<EventSender> {
    let (outlet, event_receiver) = outlet();
    let thread = std::thread::Builder::new().name("service-events".to_owned());
    if let Some(handler) = handler {
        let shield = Shield::new()?;
        thread.spawn(move || handle(handler, shield, &event_receiver))?;
    } else {
        thread.spawn(move || {
            if let Err(error) = print(&service, &event_receiver) {
                complain(&format!(
                    "cannot write service events to stdout: {error}; they stay queued"
                ));
            }
        })?;
    }
    Ok(outlet)
}

/// Calls the handler for each event until it succeeds, here or on a later leader.
fn handle(mut handler: Handler, mut shield: Shield, event_receiver: &EventReceiver) {
    loop {
        let (delivery, event) = match event_receiver.receive(IDLE) {
            Ok(received) => received,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let mut delay = RETRY.0;
        while event_receiver.is_open(delivery) {
            let mut result = Ok(());
            let ran = shield.run(&mut || result = handler(&event));
            match ran.map_err(|cause| format!("panicked: {cause}")).and(result) {
                Ok(()) => event_receiver.acknowledge(delivery),
                Err(why) => {
                    let (number, why) = (event.number(), escape::text(&why));
                    complain(&format!("cannot handle service event {number}: {why}; retrying"));
                    std::thread::sleep(delay);
                    delay = (2 * delay).min(RETRY.1);
                }
            }
        }
    }
}

/// A handler that only appends each event to `file`. `service` supplies the text form.
pub(super) fn recorder(service: impl Service + 'static, mut file: File) -> Handler {
    Box::new(move |event: &ServiceEvent| {
        file.write_all(line_of(&service, event).as_bytes()).map_err(|error| error.to_string())
    })
}

/// An event as `NUMBER TEXT`, with a line end.
fn line_of(service: &dyn Service, event: &ServiceEvent) -> String {
    let text =
        service.text_form().and_then(|form| form.describe(MessageKind::Event, event.bytes()));
    let text = text.as_ref().map_or(event.bytes(), String::as_bytes);
    format!("{} {}\n", event.number(), escape::text(text))
}

/// Prints each event, and acknowledges it once the whole line has been read.
fn print(service: &dyn Service, event_receiver: &EventReceiver) -> io::Result<()> {
    let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    // The end of each unread line. The capacity of the pipe bounds their number.
    let (mut written, mut unread) = (0_u64, VecDeque::new());
    loop {
        let mut timeout = if unread.is_empty() { IDLE } else { READ_CHECK };
        for _ in 0..LINES_MAX {
            let (delivery, event) = match event_receiver.receive(std::mem::take(&mut timeout)) {
                Ok(received) => received,
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            let line = line_of(service, &event);
            io::stdout().write_all(line.as_bytes())?;
            written += line.len() as u64;
            unread.push_back((written, delivery));
        }
        if unread.is_empty() {
            continue;
        }
        io::stdout().flush()?;
        let read = written.saturating_sub(unread_bytes(&out)?);
        let lines = unread.partition_point(|(end, _)| *end <= read);
        unread.drain(..lines).for_each(|(_, delivery)| event_receiver.acknowledge(delivery));
    }
}
