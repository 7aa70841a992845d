//! Delivers the events of a custom service to the program's handler, or to the stdout of `node`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;

use quorate_admin::terminal::complain;
use quorate_base::link::{EventReceiver, EventSender, ServiceEvent, outlet};
use quorate_base::text::escape;
use quorate_io::process::unread::{check_reader, unread_bytes};
use quorate_machine::service::{MessageKind, Service};
use quorate_runtime::calls::handle_in_order;
use quorate_runtime::erased::AnyService;
use quorate_sdk::client::file::ClientConfig;

const IDLE: Duration = Duration::from_secs(60);
/// How often the reader's progress is checked while it has lines to read.
const READ_CHECK: Duration = Duration::from_millis(5);
/// The same while no more lines may be written.
const FULL_CHECK: Duration = Duration::from_millis(1);
/// The most lines that are written between two such checks.
const LINES_MAX: usize = 256;
/// The bounds on the number of unread lines. Lines in a pipe cannot be withdrawn when the node stops
/// leading, so their number follows the reader's pace.
const WINDOW: (usize, usize) = (2, 64 * 1024);
/// A line that stays unread for longer than this shrinks the window.
const READ_DELAY: Duration = Duration::from_millis(200);

/// A drill keeps this many of the newest calls open for `calls answer`. More would slow its clients.
const DRILL_CALLS_MAX: u64 = 8192;

pub struct NewHandler {
    /// Starts the program's threads that consume the events, given the configuration for a client.
    pub start: Box<dyn FnOnce(ClientConfig, EventReceiver) -> io::Result<()>>,
    /// The service expects an outcome for each event.
    pub makes_calls: bool,
}

/// Starts the consumer of the events. In a drill, it only appends them to `drill_file`. `service`
/// supplies the text form, and `has_keys` starts each line with the key in place of the number.
pub fn start(
    (service, has_keys): (AnyService, bool),
    handler: Option<(NewHandler, ClientConfig)>,
    drill_file: Option<File>,
) -> io::Result<EventSender> {
    let (outlet, event_receiver) = outlet();
    let line = move |event: &ServiceEvent| line_of(&service, event, has_keys);
    if let Some(mut file) = drill_file {
        let mut record = move |event: &ServiceEvent| {
            file.write_all(line(event).as_bytes()).map_err(|error| error.to_string())
        };
        if handler.is_some_and(|(handler, _)| handler.makes_calls) {
            let run = move || {
                note_calls(&event_receiver, &mut |event| {
                    if let Err(why) = record(event) {
                        complain(&format!("cannot write service event {}: {why}", event.number()));
                    }
                });
            };
            std::thread::Builder::new().name("service-events".to_owned()).spawn(run)?;
        } else {
            handle_in_order(record, event_receiver)?;
        }
    } else if let Some((handler, config)) = handler {
        (handler.start)(config, event_receiver)?;
    } else {
        std::thread::Builder::new().name("service-events".to_owned()).spawn(move || {
            if let Err(error) = print(&line, &event_receiver) {
                event_receiver.finish_within(Duration::ZERO);
                complain(&format!(
                    "cannot write service events to stdout: {error}; they stay queued"
                ));
            }
        })?;
    }
    Ok(outlet)
}

/// Passes each event of a drill to `note`, and leaves the newest ones unfinished.
fn note_calls(events: &EventReceiver, note: &mut dyn FnMut(&ServiceEvent)) {
    let mut noted = 0;
    loop {
        match events.receive(IDLE) {
            Ok((_, event)) if event.number() > noted => {
                note(&event);
                noted = event.number();
                events.taken_through(noted.saturating_sub(DRILL_CALLS_MAX));
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// An event as `NUMBER TEXT` or `KEY TEXT`, with a line end.
fn line_of(service: &dyn Service, event: &ServiceEvent, has_key: bool) -> String {
    let text =
        service.text_form().and_then(|form| form.describe(MessageKind::Event, event.bytes()));
    let text = text.as_ref().map_or(event.bytes(), String::as_bytes);
    let label = if has_key { event.key().to_string() } else { event.number().to_string() };
    format!("{label} {}\n", escape::text(text))
}

/// Prints each event, and acknowledges it once the whole line has been read.
fn print(
    line_of: &dyn Fn(&ServiceEvent) -> String,
    event_receiver: &EventReceiver,
) -> io::Result<()> {
    let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    // The end of each unread line, and when it was written.
    let (mut written, mut unread, mut window) = (0_u64, VecDeque::new(), WINDOW.0);
    loop {
        let mut timeout = if unread.is_empty() { IDLE } else { READ_CHECK };
        let room = window.saturating_sub(unread.len());
        if room == 0 {
            std::thread::sleep(FULL_CHECK);
        }
        for _ in 0..room.min(LINES_MAX) {
            let (delivery, event) = match event_receiver.take(std::mem::take(&mut timeout)) {
                Ok(received) => received,
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            let line = line_of(&event);
            io::stdout().write_all(line.as_bytes())?;
            written += line.len() as u64;
            unread.push_back((written, delivery, Instant::now()));
        }
        let Some(&(.., oldest)) = unread.front() else { continue };
        io::stdout().flush()?;
        let is_late = oldest.elapsed() > READ_DELAY;
        let read = written.saturating_sub(unread_bytes(&out)?);
        let lines = unread.partition_point(|(end, ..)| *end <= read);
        if is_late && lines == 0 {
            check_reader(&out)?;
        }
        if is_late {
            window = window.saturating_sub(lines).min(unread.len()).max(WINDOW.0);
        } else if unread.len() >= window {
            window = (window + lines).min(WINDOW.1);
        }
        unread.drain(..lines).for_each(|(_, delivery, _)| event_receiver.acknowledge(delivery));
    }
}
