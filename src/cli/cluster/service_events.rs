//! Delivers the events of a custom service to the stdout of `node`.

use std::io::{self, Write};
use std::time::Duration;

use crate::link::{Inlet, Outlet, outlet};
use crate::runtime::terminal::complain;
use crate::service::{MessageKind, Service};
use crate::text::escape;

/// Starts a thread that prints each event as `NUMBER TEXT` for the rest of the process's life.
/// `service` only supplies the text form.
pub(super) fn print(service: impl Service + 'static) -> io::Result<Outlet> {
    let (outlet, inlet) = outlet();
    std::thread::Builder::new().name("service-events".to_owned()).spawn(move || {
        if let Err(error) = deliver(&service, &inlet) {
            complain(&format!("cannot write service events to stdout: {error}; they stay queued"));
        }
    })?;
    Ok(outlet)
}

/// An event is acknowledged only after it is written, so the next leader repeats the others.
fn deliver(service: &impl Service, inlet: &Inlet) -> io::Result<()> {
    loop {
        let Some(event) = inlet.next(Duration::from_secs(60)) else { continue };
        let text =
            service.text_form().and_then(|form| form.describe(MessageKind::Event, event.bytes()));
        let text = text.as_ref().map_or(event.bytes(), String::as_bytes);
        let mut out = io::stdout().lock();
        writeln!(out, "{} {}", event.number(), escape::text(text))?;
        out.flush()?;
        inlet.taken_through(event.number());
    }
}
