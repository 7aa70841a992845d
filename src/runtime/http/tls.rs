//! Chooses the certificate for a TLS connection, and reloads `http.certificate` when the file changes.

use std::cell::RefCell;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ClientHello;
use rustls::version::TLS13;

use super::bridge::Bridge;
use crate::runtime::admin::commands::NODE_PROTOCOL;
use crate::runtime::security::certificates::{CertificateFileError, expiry, provider};
use crate::runtime::security::key_file::read_secret;

/// The inode and the time of its last change.
type Version = Option<(u64, i64, i64)>;

#[derive(Clone)]
struct Content {
    config: Arc<ServerConfig>,
    until: SystemTime,
}

/// The version that was read last, and the last usable content.
type Loaded = (Version, Content);

pub(super) struct Certificates {
    /// The file `http.certificate`.
    own: Option<(PathBuf, RefCell<Loaded>)>,
}

impl Certificates {
    pub(super) fn open(path: Option<&Path>) -> Result<Self, CertificateFileError> {
        let Some(path) = path else { return Ok(Self { own: None }) };
        let loaded = (version(path), read(path)?);
        Ok(Self { own: Some((path.to_owned(), RefCell::new(loaded))) })
    }

    /// `None` if the node has no certificate.
    pub(super) fn choose(
        &self,
        hello: &ClientHello<'_>,
        bridge: &Bridge,
    ) -> Option<Arc<ServerConfig>> {
        let wants_node = hello.alpn().is_some_and(|mut all| all.any(|one| one == NODE_PROTOCOL));
        let own = if wants_node { None } else { self.current(bridge) };
        own.map(|content| content.config).or_else(|| bridge.node_tls())
    }

    /// When `http.certificate` expires, if it is set.
    pub(super) fn expiry(&self, bridge: &Bridge) -> Option<SystemTime> {
        self.current(bridge).map(|content| content.until)
    }

    fn current(&self, bridge: &Bridge) -> Option<Content> {
        let (path, loaded) = self.own.as_ref()?;
        let (mut loaded, current) = (loaded.borrow_mut(), version(path));
        if loaded.0 != current {
            loaded.0 = current;
            match read(path) {
                Ok(content) => loaded.1 = content,
                Err(error) => bridge.report_certificate(error.to_string()),
            }
        }
        Some(loaded.1.clone())
    }
}

fn version(path: &Path) -> Version {
    std::fs::metadata(path).ok().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))
}

fn read(path: &Path) -> Result<Content, CertificateFileError> {
    let text = read_secret(path).map_err(CertificateFileError::File)?;
    let invalid = |what: String| CertificateFileError::Content { path: path.to_owned(), what };
    // The parser's errors would quote the file, which holds the private key.
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or_else(|| invalid("the file has no valid PEM certificate".into()))?;
    let until = expiry(&chain[0]);
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|_| invalid("the file has no unencrypted private key".into()))?;
    let config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key));
    let mismatch = |error| invalid(format!("the key does not fit the first certificate: {error}"));
    Ok(Content { config: Arc::new(config.map_err(mismatch)?), until })
}
