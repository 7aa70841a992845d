//! Decides whether the names in a certificate identify one particular member.
//!
//! A certificate identifies a member by its node name, `node-N.GROUP.quorate`, or by the DNS name
//! under which the member is listed. A DNS name counts only if it cannot stand for another member.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use webpki::EndEntityCert;

use quorate_base::limits::NODES_MAX;
use quorate_base::types::{GroupId, NodeId};

/// The end of every node name.
const NODE_NAME_SUFFIX: &str = ".quorate";
/// The most names of a certificate that an error message lists.
const NAMES_SHOWN_MAX: usize = 8;

/// The DNS name of each member that is listed by name.
pub type MemberHosts = Vec<(NodeId, String)>;

/// The node name of a member.
pub(super) fn node_name(group: GroupId, node: NodeId) -> String {
    format!("node-{node}.{:016x}{NODE_NAME_SUFFIX}", group.0)
}

/// Why a certificate does not identify the expected member.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NameMismatch(String);

/// The names of a group's members. Open connections share it, so they see member list changes.
#[derive(Debug)]
pub(super) struct MemberNames {
    pub(super) group: GroupId,
    hosts: RwLock<MemberHosts>,
}

impl MemberNames {
    pub(super) fn new(group: GroupId, hosts: MemberHosts) -> Arc<Self> {
        Arc::new(Self { group, hosts: RwLock::new(hosts) })
    }

    pub(super) fn hosts(&self) -> MemberHosts {
        self.hosts.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_hosts(&self, hosts: MemberHosts) {
        *self.hosts.write().unwrap_or_else(PoisonError::into_inner) = hosts;
    }

    /// The name to dial a member by. [`MemberVerifier`] maps it back to the member.
    pub(super) fn server_name(&self, node: NodeId) -> ServerName<'static> {
        ServerName::try_from(node_name(self.group, node)).expect("a node name is a DNS name")
    }

    /// Checks that `certificate` identifies `node`. Does not check who issued it.
    pub(super) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        node: NodeId,
    ) -> Result<(), NameMismatch> {
        let parsed = ParsedCertificate::try_from(certificate);
        if parsed.is_ok_and(|parsed| verify_server_name(&parsed, &self.server_name(node)).is_ok()) {
            return Ok(());
        }
        let parsed = EndEntityCert::try_from(certificate);
        let parsed = parsed
            .map_err(|error| NameMismatch(format!("the certificate is malformed: {error}")))?;
        let presented: Vec<_> = parsed.valid_dns_names().collect();
        check_host(&presented, &self.hosts(), node).map_err(|reason| {
            let shown = match presented.len() {
                0 => "no DNS name (it has none in subjectAltName)".to_owned(),
                1..=NAMES_SHOWN_MAX => presented.join(", "),
                _ => presented[..NAMES_SHOWN_MAX].join(", ") + " and others",
            };
            let expected = node_name(self.group, node);
            NameMismatch(format!("the certificate is issued to {shown}, not to {expected}{reason}"))
        })
    }
}

/// Checks that the `presented` names identify `node` by its DNS name. The error continues the
/// sentence "the certificate is issued to X, not to the node name".
fn check_host(presented: &[&str], hosts: &MemberHosts, node: NodeId) -> Result<(), String> {
    let Some((_, host)) = hosts.iter().find(|(member, _)| *member == node) else {
        return Err(String::new());
    };
    let lists = |host: &str| presented.iter().any(|name| same_name(name, host));
    if !lists(host) {
        let wildcard = presented.iter().any(|name| name.starts_with('*'));
        let hint = if wildcard { "; a wildcard does not identify one member" } else { "" };
        return Err(format!(" or {host}{hint}"));
    }
    let unusable = |why: String| Err(format!("; {host} does not identify node {node}, as {why}"));
    if presented.iter().any(|name| name.to_ascii_lowercase().ends_with(NODE_NAME_SUFFIX)) {
        return unusable("the certificate has the node name of another node".to_owned());
    }
    match hosts.iter().find(|(member, other)| *member != node && lists(other)) {
        Some((other, name)) if same_name(name, host) => {
            unusable(format!("node {other} has the same DNS name"))
        }
        Some((other, _)) => unusable(format!("the certificate also names node {other}")),
        None => Ok(()),
    }
}

fn same_name(one: &str, other: &str) -> bool {
    one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
}

/// Accepts a server whose certificate has a trusted issuer and identifies the dialled member. A host that
/// is dialled by its address may be any member.
#[derive(Debug)]
pub(super) struct MemberVerifier {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) names: Arc<MemberNames>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialled: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Self { roots, names, algorithms } = self;
        let parsed = ParsedCertificate::try_from(certificate)?;
        let all = algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        let mut nodes = (0..NODES_MAX as u16).map(NodeId);
        if !dialled.to_str().ends_with(NODE_NAME_SUFFIX) {
            if !nodes.any(|node| names.check(certificate, node).is_ok()) {
                verify_server_name(&parsed, dialled)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        let node = nodes.find(|node| names.server_name(*node) == *dialled);
        let checked = names.check(certificate, node.ok_or(CertificateError::NotValidForName)?);
        checked.map_err(|mismatch| CertificateError::Other(OtherError(Arc::new(mismatch))))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::ApplicationVerificationFailure.into()) // only TLS 1.3 is enabled
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
