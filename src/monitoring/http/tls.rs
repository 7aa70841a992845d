//! Chooses the certificate for a TLS connection, and reloads `http.certificate` when the file changes.

use std::cell::{Ref, RefCell};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::server::ClientHello;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use super::bridge::{Bridge, Report};
use quorate_admin::protocol::NODE_PROTOCOL;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_sdk::security::certificates::{
    CertificateFileError, WebCertificate, WebCertificateError,
};

/// How long after the start of a read requests wait for it. Then they use the previous certificate.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The inode and the time of its last change.
type Version = Option<(u64, i64, i64)>;

/// The file's content, unless it is the one in use.
type Change = Option<(Version, Result<WebCertificate, WebCertificateError>)>;

pub(super) struct Certificates(Option<(RefCell<WebCertificate>, Mutex<Watch>)>);

/// Follows the file `http.certificate`.
struct Watch {
    path: PathBuf,
    in_use: Version,
    /// The version that was last reported as unusable. It is read again, because it may become valid.
    refused: Version,
    /// The read under way, and its deadline.
    reading: Option<(JoinHandle<Change>, Instant)>,
    remind_at: Instant,
}

impl Certificates {
    pub(super) fn open(path: Option<&Path>) -> Result<Self, CertificateFileError> {
        let Some(path) = path else { return Ok(Self(None)) };
        let (in_use, remind_at) = (version(path), Instant::now());
        let watch = Watch { path: path.into(), in_use, refused: in_use, reading: None, remind_at };
        Ok(Self(Some((RefCell::new(WebCertificate::read(path)?), Mutex::new(watch)))))
    }

    /// `None` if the node has no certificate.
    pub(super) fn choose(
        &self,
        hello: &ClientHello<'_>,
        bridge: &Bridge,
    ) -> Option<Arc<ServerConfig>> {
        let wants_node = hello.alpn().is_some_and(|mut all| all.any(|one| one == NODE_PROTOCOL));
        let own = self.current().filter(|_| !wants_node).map(|own| Arc::clone(&own.config));
        own.or_else(|| Some(Arc::clone(&bridge.credentials()?.edges)))
    }

    /// The `http.certificate` in use, if the key is set.
    pub(super) fn current(&self) -> Option<Ref<'_, WebCertificate>> {
        self.0.as_ref().map(|(current, _)| current.borrow())
    }

    /// Adopts a changed file if it is valid, and reports problems.
    pub(super) async fn refresh(&self, setting: &str, report: impl Fn(Report, String)) {
        let Some((current, watch)) = &self.0 else { return };
        let mut watch = watch.lock().await;
        match watch.change().await {
            Some((version, Ok(certificate))) => {
                current.replace(certificate);
                (watch.in_use, watch.refused, watch.remind_at) = (version, version, Instant::now());
            }
            Some((version, Err(why))) if version != watch.refused => {
                watch.refused = version;
                let text = format!("cannot reload {setting}, so the old one stays in use: {why}");
                report(EventSink::http_certificate_unusable, text);
            }
            _ => {}
        }
        if Instant::now() >= watch.remind_at {
            watch.remind_at = Instant::now() + REMINDER_INTERVAL;
            let (current, now) = (current.borrow(), SystemTime::now());
            let invalid = current.check(now).err().map(|error| error.to_string());
            if let Some(why) = invalid.or_else(|| current.expiry.warning(now)) {
                let text = format!("{setting}: {why}");
                report(EventSink::http_certificate_problem, text);
            }
        }
    }
}

impl Watch {
    /// Reads on another thread, one read at a time, so a hung disk does not stall the server.
    async fn change(&mut self) -> Change {
        let (task, deadline) = self.reading.get_or_insert_with(|| {
            let (path, in_use) = (self.path.clone(), self.in_use);
            let read = move || {
                let found = version(&path);
                (found != in_use).then(|| (found, WebCertificate::read_valid(&path)))
            };
            (spawn_blocking(read), Instant::now() + READ_TIMEOUT)
        });
        let finished = timeout_at(*deadline, task).await.ok()?;
        self.reading = None;
        finished.ok()?
    }
}

fn version(path: &Path) -> Version {
    std::fs::metadata(path).ok().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))
}
