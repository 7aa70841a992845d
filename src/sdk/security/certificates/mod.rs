//! Certificates: how nodes authenticate each other on TCP connections, and how they are issued.
//!
//! A node has one file with its certificate, its private key, and the authorities that it trusts.
//! The names in a certificate must identify one member: see `names`.

mod algorithms;
mod chain;
#[cfg(test)]
mod company_tests;
#[cfg(feature = "fix")]
pub mod counterparty;
#[cfg(feature = "fix")]
pub mod dialled;
mod issuers;
mod names;
pub mod renewal;
#[cfg(feature = "main")]
pub mod rollout;
#[cfg(feature = "http")]
mod web;
mod x509;

use core::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, date_time_ymd,
};
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};

use self::algorithms::SUPPORTED;
pub use self::chain::date;
use self::chain::{Chain, ChainError, UNKNOWN_ISSUER, system_time};
#[cfg(feature = "http")]
pub use self::issuers::ValidityError;
use self::issuers::{Expiry, Issuers};
pub use self::names::MemberHosts;
use self::names::{MemberNames, MemberVerifier, NameMismatch, node_name};
#[cfg(feature = "http")]
pub use self::web::{WebCertificate, WebCertificateError};
use super::key_file::{KeyFileError, read_secret, write_secret};
use crate::config::Settings;
use quorate_base::text;
use quorate_base::types::{GroupId, NodeId};

/// The validity of an authority, in days.
const AUTHORITY_DAYS: u32 = 20 * 365;
/// Certificates are backdated by this much, for hosts whose clocks are behind.
const BEFORE: Duration = Duration::from_secs(24 * 3600);
/// The first and the last line of a PEM certificate.
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// The maximum size of a trust file.
const TRUST_BYTES_MAX: usize = 1 << 20;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long before its expiry a certificate is reported.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);

/// Why a certificate file cannot be used. The message never quotes the file's contents.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateFileError {
    /// The file cannot be read or written, or is world-accessible.
    #[error("certificate: {0}")]
    File(#[source] KeyFileError),
    /// The file lacks a valid certificate, key or authority.
    #[error("certificate {}: {what}", path.display())]
    Content {
        /// The certificate file.
        path: PathBuf,
        what: String,
    },
}

/// A defect in the text of a certificate file or a trust file.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    #[error("the PEM data is corrupt: {0}")]
    Pem(&'static str),
    #[error("the file has no certificate")]
    NoCertificate,
    #[error("no CA certificate follows the node's certificate")]
    OnlyLeaf,
    #[error("the file has no CA certificate")]
    NoAuthority,
    #[error("invalid CA certificate: {0}")]
    InvalidAuthority(#[source] rustls::Error),
    #[error("the file has no usable private key")]
    NoKey,
    #[error("the private key is encrypted; decrypt it with `openssl pkey`")]
    EncryptedKey,
    #[error("the file has no valid PEM certificate")]
    Malformed,
    #[error("{0}")]
    Unsupported(String),
    #[error("the private key does not match the certificate: {0}")]
    WrongKey(#[source] rustls::Error),
    #[error("line 1 is not `group ID`; create the file with `quorate cert trust`")]
    GroupLine,
    #[error("line {0} is not `member ID DNS-NAME`")]
    MemberLine(usize),
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    Name(#[from] NameMismatch),
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    #[error(transparent)]
    Tls(rustls::Error),
}

/// What a node presents on a connection, and what it requires of the other side.
pub struct Credentials {
    names: Arc<MemberNames>,
    chain: Chain,
    /// The certificates of the file, as PEM.
    pem: String,
    issuers: Issuers,
    pub expiry: Expiry,
    pub client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
    /// The server configuration for edges. They present no certificate, and sign a challenge
    /// instead.
    pub edges: Arc<ServerConfig>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials until {:?}", self.until())
    }
}

impl Credentials {
    /// Reads the file `keys.certificate` of the configured node; `None` if the key is not set. The
    /// certificate may have the node name, or the DNS name of the member in `settings`.
    ///
    /// An expired or server-only certificate is read too: see [`Credentials::check`].
    ///
    /// # Errors
    /// The file cannot be read, or is not this node's.
    pub fn configured(settings: &Settings) -> Result<Option<Self>, CertificateFileError> {
        let (group, node) = (settings.group.id, settings.node.id);
        let hosts = settings.hosts().map(|(node, host)| (node, host.to_owned())).collect();
        let path = settings.keys.certificate.as_ref();
        path.map(|path| Self::read_with_hosts(path, group, node, hosts)).transpose()
    }

    /// Reads a file whose certificate has the node name, `node-N.GROUP.quorate`.
    ///
    /// # Errors
    /// The file cannot be read, or is not this node's.
    pub fn read(path: &Path, group: GroupId, node: NodeId) -> Result<Self, CertificateFileError> {
        Self::read_with_hosts(path, group, node, Vec::new())
    }

    pub fn read_with_hosts(
        path: &Path,
        group: GroupId,
        node: NodeId,
        hosts: MemberHosts,
    ) -> Result<Self, CertificateFileError> {
        let text = read_secret(path).map_err(CertificateFileError::File)?;
        Self::parse_with_names(&text, MemberNames::new(group, hosts), node).map_err(|why| {
            CertificateFileError::Content { path: path.to_owned(), what: why.to_string() }
        })
    }

    /// As [`Credentials::read`], from the text of a file.
    ///
    /// # Errors
    /// The text lacks a valid key, certificate or authority for this node.
    pub fn parse(text: &str, group: GroupId, node: NodeId) -> Result<Self, String> {
        Self::parse_with_names(text, MemberNames::new(group, Vec::new()), node)
            .map_err(|error| error.to_string())
    }

    pub fn parse_with_hosts(
        text: &str,
        group: GroupId,
        node: NodeId,
        hosts: MemberHosts,
    ) -> Result<Self, ContentError> {
        Self::parse_with_names(text, MemberNames::new(group, hosts), node)
    }

    fn parse_with_names(
        text: &str,
        names: Arc<MemberNames>,
        node: NodeId,
    ) -> Result<Self, ContentError> {
        let mut authorities = parse_certificates(text)?;
        if authorities.is_empty() {
            return Err(ContentError::NoCertificate);
        }
        let issuers = Issuers::new(&authorities).ok_or(ContentError::Malformed)?;
        let leaf = authorities.remove(0);
        if authorities.is_empty() {
            return Err(ContentError::OnlyLeaf);
        }
        let roots = root_store(&authorities)?;
        let key = private_key(text, &issuers)?;
        let chain = Chain::new(leaf, authorities);
        chain.check_issued(issuers.leaf().not_after).map_err(|error| {
            issuers.unsupported().map_or(ContentError::Chain(error), ContentError::Unsupported)
        })?;
        names.check(&chain.leaf, node)?;

        let wrong = ContentError::WrongKey;
        let client = client_builder(&roots, &names)
            .and_then(|builder| builder.with_client_auth_cert(chain.sent(), key.clone_key()));
        let client = without_resumption(client.map_err(wrong)?);
        let nodes = WebPkiClientVerifier::builder_with_provider(roots, Arc::new(provider()));
        let nodes = nodes.build()?;
        let server = server_config(&chain, &key, nodes).map_err(wrong)?;
        let edges = server_config(&chain, &key, WebPkiClientVerifier::no_client_auth());
        let edges = edges.map_err(wrong)?;
        Ok(Self {
            names,
            expiry: issuers.expiry(),
            issuers,
            chain,
            pem: certificates(text),
            client,
            server,
            edges,
        })
    }

    /// The earliest expiry among the node's certificate, its intermediates and its root.
    #[must_use]
    pub fn until(&self) -> SystemTime {
        self.expiry.at
    }

    #[cfg(feature = "http")]
    #[must_use]
    pub fn dns_names(&self) -> Vec<String> {
        self.chain.dns_names()
    }

    /// Checks that other nodes accept the certificate at `now`, as a server and as a client.
    ///
    /// # Errors
    /// A certificate of the chain is expired, not yet valid, or for one role only. The
    /// text says which, and what to do.
    pub fn check(&self, now: SystemTime) -> Result<(), String> {
        let usable = self.chain.check_usable(now);
        usable.map_err(|error| self.issuers.unsupported().unwrap_or_else(|| error.to_string()))?;
        // Nodes ignore the dates of a root, but other TLS clients do not.
        self.expiry.warning(now).filter(|_| self.expiry.at <= now).map_or(Ok(()), Err)
    }

    /// The name to dial a member by.
    #[must_use]
    pub fn name(&self, node: NodeId) -> ServerName<'static> {
        self.names.server_name(node)
    }

    /// Whether a certificate with a trusted issuer identifies `node`.
    pub(crate) fn is_of(&self, certificate: &CertificateDer<'_>, node: NodeId) -> bool {
        self.names.check(certificate, node).is_ok()
    }

    /// Checks that the node's own certificate identifies `node` among members with these names.
    pub fn check_name(&self, hosts: MemberHosts, node: NodeId) -> Result<(), NameMismatch> {
        let names = MemberNames::new(self.names.group, hosts);
        names.check(&self.chain.leaf, node)
    }

    /// The text of a trust file with this node's authorities.
    #[must_use]
    pub fn trust_text(&self, hosts: &[(NodeId, String)]) -> String {
        Trust::format(&self.pem, self.names.group, hosts)
    }

    /// The DNS names that identify members.
    pub(crate) fn hosts(&self) -> MemberHosts {
        self.names.hosts()
    }

    /// Replaces those names, also for connections that are open.
    pub(crate) fn set_hosts(&self, hosts: MemberHosts) {
        self.names.set_hosts(hosts);
    }
}

/// `ring` builds quickly with any C compiler. It has no post-quantum key exchange.
#[expect(deprecated, reason = "for want of such a key exchange")]
#[must_use]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Starts each section on a line of its own. After `cat chain key`, a byte order mark or the last line of the
/// first file can precede it.
fn unjoined(text: &str) -> String {
    text.replace("-----BEGIN ", "\n-----BEGIN ")
}

/// The file's private key, if it can sign.
fn private_key(text: &str, issuers: &Issuers) -> Result<PrivateKeyDer<'static>, ContentError> {
    let key = PrivateKeyDer::from_pem_slice(unjoined(text).as_bytes()).map_err(|_| {
        if text.contains("ENCRYPTED PRIVATE KEY") {
            ContentError::EncryptedKey
        } else {
            ContentError::NoKey
        }
    })?;
    if provider().key_provider.load_private_key(key.clone_key()).is_ok() {
        return Ok(key);
    }
    let name = issuers.leaf().key_name();
    Err(ContentError::Unsupported(if issuers.leaf().has_supported_key(4096) {
        format!("the private key is not a usable key of the certificate's type, {name}")
    } else {
        format!("the certificate's key has an unsupported algorithm ({name}); {SUPPORTED}")
    }))
}

fn parse_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, ContentError> {
    let all: Result<_, _> = CertificateDer::pem_slice_iter(unjoined(text).as_bytes()).collect();
    all.map_err(|error| {
        // The parser's message would quote a line of the file, which also holds the private key.
        let cause = match error {
            _ if text.contains("Proc-Type: 4,ENCRYPTED") => return ContentError::EncryptedKey,
            pem::Error::MissingSectionEnd { .. } => "an END line is missing",
            pem::Error::IllegalSectionStart { .. } => "a BEGIN line is malformed",
            _ => "a section is not valid base64",
        };
        ContentError::Pem(cause)
    })
}

fn root_store(authorities: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, ContentError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone()).map_err(ContentError::InvalidAuthority)?;
    }
    Ok(Arc::new(roots))
}

/// Explains why the certificate of the other side was rejected.
#[must_use]
pub fn explain(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else { return error.to_string() };
    match error {
        // Another authority with the same name gives a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            UNKNOWN_ISSUER.to_owned()
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the certificate expired at {}", date(system_time(*not_after)))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("the certificate is not valid before {}", date(system_time(*not_before)))
        }
        CertificateError::InvalidPurposeContext { .. } => {
            "the certificate needs both extended key usages, serverAuth and clientAuth".to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: id,
            ..
        }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
            public_key_algorithm_id: id,
            ..
        } => {
            let name = algorithms::name(id);
            format!("the certificate chain has an unsupported algorithm ({name}); {SUPPORTED}")
        }
        CertificateError::Other(error) => error.to_string(),
        error => error.to_string(),
    }
}

/// The start of a configuration for dialling members.
fn client_builder(
    roots: &Arc<RootCertStore>,
    names: &Arc<MemberNames>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let provider = Arc::new(provider());
    let algorithms = provider.signature_verification_algorithms;
    let verifier =
        MemberVerifier { roots: Arc::clone(roots), names: Arc::clone(names), algorithms };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous() // rustls's name for any custom verifier
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Sessions are never resumed, so a peer that a reload no longer trusts cannot come back.
fn without_resumption(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.resumption = Resumption::disabled();
    Arc::new(client)
}

fn server_config(
    chain: &Chain,
    key: &PrivateKeyDer<'static>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut server = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain.sent(), key.clone_key())?;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(Arc::new(server))
}

/// What an edge knows of its group: its id, its authorities and its members' DNS names. It holds no secret.
pub struct Trust {
    names: Arc<MemberNames>,
    pub client: Arc<ClientConfig>,
    /// The fingerprints of the authorities.
    #[doc(hidden)]
    pub authorities: Vec<u64>,
}

impl Trust {
    /// The prefix of the cluster ID, in the first line of a trust file.
    const GROUP: &str = "group ";
    /// The prefix of each later line that has a member's ID and DNS name.
    const MEMBER: &str = "member ";

    /// The text of a trust file with the authorities in a node's file, for nodes whose
    /// certificates have node names.
    ///
    /// # Errors
    /// [`CertificateFileError`].
    pub fn text(path: &Path, group: GroupId) -> Result<String, CertificateFileError> {
        Self::text_with_hosts(path, group, &[])
    }

    /// As [`Trust::text`], with the members' DNS names.
    pub fn text_with_hosts(
        path: &Path,
        group: GroupId,
        hosts: &[(NodeId, String)],
    ) -> Result<String, CertificateFileError> {
        Ok(Self::format(&trusted(path)?, group, hosts))
    }

    fn format(certificates: &str, group: GroupId, hosts: &[(NodeId, String)]) -> String {
        // The first certificate is the node's own.
        let end = certificates.find(END).map_or(0, |at| at + END.len() + 1);
        let mut lines = vec![format!("{}{:016x}", Self::GROUP, group.0)];
        lines.extend(hosts.iter().map(|(node, host)| format!("{}{node} {host}", Self::MEMBER)));
        lines.join("\n") + "\n" + &certificates[end..]
    }

    /// Reads a trust file of at most 1 MiB, as written by `quorate cert trust`.
    ///
    /// # Errors
    /// The file is unreadable or malformed.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = File::open(path).and_then(|file| text::read_to_string(file, TRUST_BYTES_MAX));
        Self::parse(&text.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }

    pub fn parse(text: &str) -> Result<Self, ContentError> {
        let group = text.lines().next().and_then(|line| line.strip_prefix(Self::GROUP));
        let group = group.and_then(|group| u64::from_str_radix(group.trim(), 16).ok());
        let group = GroupId(group.ok_or(ContentError::GroupLine)?);
        let mut hosts = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            let Some(member) = line.strip_prefix(Self::MEMBER) else { continue };
            let host = member.split_once(' ').and_then(|(node, host)| {
                Some((NodeId(node.parse().ok()?), host.trim().to_owned()))
            });
            hosts.push(host.ok_or(ContentError::MemberLine(number))?);
        }
        let authorities = parse_certificates(text)?;
        if authorities.is_empty() {
            return Err(ContentError::NoAuthority);
        }
        let names = MemberNames::new(group, hosts);
        let client = client_builder(&root_store(&authorities)?, &names);
        let client = client.map_err(ContentError::Tls)?.with_no_client_auth();
        let authorities = authorities.iter().map(|der| renewal::fingerprint(der)).collect();
        Ok(Self { names, client: without_resumption(client), authorities })
    }

    /// The name to dial a member by.
    #[must_use]
    pub fn name(&self, node: NodeId) -> ServerName<'static> {
        self.names.server_name(node)
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Trust in {:016x}", self.names.group.0)
    }
}

/// A certificate authority that issues node certificates. Running nodes do not need it.
pub struct Authority {
    group: GroupId,
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authority of {:016x}", self.group.0)
    }
}

impl Authority {
    /// Generates a self-signed authority that is valid for 20 years.
    ///
    /// # Errors
    /// The operating system provides no random numbers.
    pub fn new(group: GroupId) -> Result<Self, String> {
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let params = authority_params(group);
        let certificate = params.self_signed(&key).map_err(|error| error.to_string())?.pem();
        Ok(Self { group, issuer: Issuer::new(params, key), certificate })
    }

    /// Reads an authority that was written with [`Authority::text`].
    ///
    /// # Errors
    /// [`CertificateFileError`].
    pub fn read(path: &Path, group: GroupId) -> Result<Self, CertificateFileError> {
        let text = read_secret(path).map_err(CertificateFileError::File)?;
        let wrong = |what| CertificateFileError::Content { path: path.to_owned(), what };
        let key = KeyPair::from_pem(&text)
            .map_err(|_| wrong("the file has no CA private key".to_owned()))?;
        let certificate = certificates(&text);
        let issuer = Issuer::new(authority_params(group), key);
        let authority = Self { group, issuer, certificate };
        // Another group's authority has another name, so no node would trust its certificates.
        let tried = authority.certify(NodeId(0), SystemTime::now(), 1).map_err(wrong)?;
        Credentials::parse(&tried, group, NodeId(0)).map_err(|_| {
            wrong(format!("not a certificate authority of cluster {:016x}", group.0))
        })?;
        Ok(authority)
    }

    /// Its private key and certificate, for a file.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{}{}", self.issuer.key().serialize_pem(), self.certificate)
    }

    /// Returns the text of a node's certificate file: a new key, a certificate that is valid for
    /// `days` after `from`, and the authority's certificate.
    ///
    /// # Errors
    /// The operating system provides no random numbers.
    pub fn certify(&self, node: NodeId, from: SystemTime, days: u32) -> Result<String, String> {
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let own = self.issue(node, &key, from, days).map_err(|error| error.to_string())?;
        Ok(format!("{own}{}{}", key.serialize_pem(), self.certificate))
    }

    /// A certificate for a node's key, as PEM.
    fn issue(
        &self,
        node: NodeId,
        key: &impl PublicKeyData,
        from: SystemTime,
        days: u32,
    ) -> Result<String, rcgen::Error> {
        let mut params = params(from, days);
        params.subject_alt_names =
            CertificateParams::new(vec![node_name(self.group, node)])?.subject_alt_names;
        params.distinguished_name.push(DnType::CommonName, format!("node {node}"));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// All authorities of a group share one name, because certificates refer to their issuer by name.
fn authority_params(group: GroupId) -> CertificateParams {
    let mut params = params(SystemTime::now(), AUTHORITY_DAYS);
    params.distinguished_name.push(DnType::CommonName, format!("quorate {:016x}", group.0));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn params(from: SystemTime, days: u32) -> CertificateParams {
    let from = from.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = date_time_ymd(1970, 1, 1) + from.saturating_sub(BEFORE);
    params.not_after = date_time_ymd(1970, 1, 1) + (from + days * DAY);
    params
}

/// The certificates in a file of an authority or a node, without keys.
fn certificates(text: &str) -> String {
    let parts = text.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    parts.fold(String::new(), |all, (body, _)| all + BEGIN + body + END + "\n")
}

/// Returns the certificates in a PEM file, without its private key.
///
/// # Errors
/// The file is unreadable or has no certificate.
pub fn trusted(path: &Path) -> Result<String, CertificateFileError> {
    let text = certificates(&read_secret(path).map_err(CertificateFileError::File)?);
    if text.is_empty() {
        let what = "the file has no certificate".to_owned();
        return Err(CertificateFileError::Content { path: path.to_owned(), what });
    }
    Ok(text)
}

/// Writes a PEM file atomically. A new file gets mode 0600.
///
/// # Errors
/// [`CertificateFileError::File`].
pub fn write_certificates(path: &Path, text: &str) -> Result<(), CertificateFileError> {
    write_secret(path, text).map_err(CertificateFileError::File)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(0xabc);
    const YEAR: u32 = 365;

    fn refused(text: &str, group: GroupId, node: u16) -> String {
        Credentials::parse(text, group, NodeId(node)).unwrap_err()
    }

    #[test]
    fn a_certificate_identifies_one_node_and_has_an_expiry() {
        let authority = Authority::new(GROUP).unwrap();
        let text = authority.certify(NodeId(3), SystemTime::now(), 10).unwrap();
        let good = Credentials::parse(&text, GROUP, NodeId(3)).unwrap();
        let left = good.until().duration_since(SystemTime::now()).unwrap();
        assert!(left > 9 * DAY && left <= 10 * DAY, "{left:?}");
        let other = refused(&text, GROUP, 4);
        assert!(other.contains("issued to node-3.") && other.contains("not to node-4."), "{other}");
        assert!(refused(&text, GroupId(1), 3).contains("issued to"));
        let own = CertificateDer::from_pem_slice(text.as_bytes()).unwrap();
        assert!(good.is_of(&own, NodeId(3)) && !good.is_of(&own, NodeId(4)));
        // An expired certificate is still read, so that its node can start and report the expiry.
        let old = SystemTime::now() - YEAR * DAY;
        let text = authority.certify(NodeId(3), old, 10).unwrap();
        assert!(Credentials::parse(&text, GROUP, NodeId(3)).unwrap().until() < SystemTime::now());
    }

    #[test]
    fn incomplete_or_mismatched_files_are_refused() {
        let [one, other] = [(); 2].map(|()| Authority::new(GROUP).unwrap());
        let text = one.certify(NodeId(3), SystemTime::now(), 10).unwrap();
        let all = certificates(&text);
        let own = all.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap();
        assert!(refused("", GROUP, 3).contains("has no certificate"));
        assert!(refused(own, GROUP, 3).contains("no CA certificate"));
        assert!(refused(&all, GROUP, 3).contains("no usable private key"));
        let foreign = format!("{own}{}{}", one.issuer.key().serialize_pem(), other.certificate);
        assert!(refused(&foreign, GROUP, 3).contains("not issued by a trusted authority"));
        let key = format!("{all}{}", other.issuer.key().serialize_pem());
        assert!(refused(&key, GROUP, 3).contains("does not match"));
    }

    #[test]
    fn an_authority_reads_as_it_was_written_and_only_for_its_group() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("authority.pem");
        write_certificates(&path, &Authority::new(GROUP).unwrap().text()).unwrap();
        let read = Authority::read(&path, GROUP).unwrap();
        let text = read.certify(NodeId(1), SystemTime::now(), 1).unwrap();
        Credentials::parse(&text, GROUP, NodeId(1)).unwrap();
        assert_eq!(trusted(&path).unwrap(), read.certificate);
        let other = Authority::read(&path, GroupId(1)).unwrap_err().to_string();
        assert!(
            other.contains("not a certificate authority of cluster 0000000000000001"),
            "{other}"
        );
    }
}
