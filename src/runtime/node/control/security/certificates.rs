//! The certificate of a running node: reloads it, and reports rejected connections and approaching expiry.

use core::mem::{Discriminant, discriminant};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use rcgen::KeyPair;

use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::{TlsFailure, TlsFault};
use quorate_admin::peers;
use quorate_admin::peers::Peer;
use quorate_admin::protocol::response::Exported;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::MemberList;
use quorate_base::types::{GroupId, Nanos, NodeId};
use quorate_edge::leader::LocationHandler;
use quorate_sdk::config::Settings;
use quorate_sdk::security::certificates::renewal::{self, Holdings, RenewalError};
use quorate_sdk::security::certificates::{
    CertificateFileError, Credentials, EXPIRY_WARNING, MemberHosts, date,
};
use quorate_sdk::security::key_file::{
    NotWritable, behind_links, check_writable, read_secret, write_secret,
};

/// Shortest time between two events about refusals of one kind, ns.
const REPORT_NS: u64 = 60 * Nanos::SECOND;
/// Shortest time between two events about the expiry of the node's own certificate, ns.
const REMIND_NS: u64 = 24 * 3600 * Nanos::SECOND;

/// A TLS failure explains a missing answer for this long, ns. It exceeds the timeout of a forwarded command.
const FAULT_NS: u64 = 5 * Nanos::SECOND;

/// Why a node cannot reload or replace its certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("keys.certificate is not set on this node")]
    NotConfigured,
    #[error(transparent)]
    File(#[from] CertificateFileError),
    #[error(transparent)]
    NotWritable(#[from] NotWritable),
    #[error("{subject} of this node expired at {}", date(*.at))]
    Expired { subject: &'static str, at: SystemTime },
    #[error("other nodes reject the certificate of this node: {0}")]
    Rejected(String),
}

/// Changes the text of a certificate file. The flag says that the result must have a valid certificate
/// from its newest authority.
type Edit<'a> = &'a dyn Fn(&str, &Holdings) -> Result<(String, bool), RenewalError>;

#[derive(Debug)]
pub(crate) struct CertificateHandler {
    /// The setting `keys.certificate`. `None` if connections do not use TLS.
    file: Option<PathBuf>,
    group: GroupId,
    pub(super) node: NodeId,
    /// The members' DNS names, as the catch-up transport has them.
    hosts: MemberHosts,
    /// The certificate in use.
    pub(crate) current: Option<Arc<Credentials>>,
    /// The connections still use an earlier certificate.
    renewed: bool,
    /// The private key for the next certificate. It is stored only with that certificate.
    next_key: Option<KeyPair>,
    remind_at: Nanos,
    report_at: HashMap<Discriminant<TlsFault>, Nanos>,
    /// When and why TLS with each member last failed.
    faults: HashMap<NodeId, (Nanos, TlsFault)>,
}

impl CertificateHandler {
    /// # Errors
    /// The file cannot be used.
    pub(crate) fn open(settings: &Settings) -> Result<Self, CertificateFileError> {
        Ok(Self {
            file: settings.keys.certificate.clone(),
            group: settings.group.id,
            node: settings.node.id,
            hosts: Peer::hosts(&peers::configured(settings)),
            current: Credentials::configured(settings)?.map(Arc::new),
            renewed: false,
            next_key: None,
            remind_at: Nanos(0),
            report_at: HashMap::new(),
            faults: HashMap::new(),
        })
    }

    /// Whether nodes authenticate each other with TLS.
    pub(crate) const fn is_used(&self) -> bool {
        self.file.is_some()
    }

    /// Reads the file again.
    ///
    /// # Errors
    /// Why other nodes would reject its certificate.
    pub(crate) fn fresh(&self) -> Result<Option<Credentials>, CertificateError> {
        let Some(path) = &self.file else { return Ok(None) };
        let read = Credentials::read_with_hosts(path, self.group, self.node, self.hosts.clone())?;
        problem(&read, SystemTime::now()).map_or(Ok(Some(read)), Err)
    }

    /// Uses this certificate for new connections.
    pub(crate) fn use_now(&mut self, fresh: Option<Credentials>) {
        (self.current, self.renewed) = (fresh.map(Arc::new), true);
        self.remind_at = Nanos(0);
    }

    /// Checks that this node can replace its certificate file.
    pub(crate) fn check_writable(&self) -> Result<(), CertificateError> {
        let path = self.file.as_deref().ok_or(CertificateError::NotConfigured)?;
        Ok(check_writable(path, self.node)?)
    }

    /// The admin command `certificate request`: the public key for the next certificate.
    pub(crate) fn request(&mut self) -> Answer {
        let generate = || KeyPair::generate_for(renewal::KEY_ALGORITHM);
        let key = self.next_key.take().map_or_else(generate, Ok);
        let key = self.next_key.insert(key.map_err(Refusal::declined)?);
        Ok(Response::Exported(Exported { text: Some(hex::encode(key.public_key_raw())) }))
    }

    /// The admin command `certificate install`.
    pub(crate) fn install(&mut self, certificate: &str) -> Answer {
        // The node has restarted, or another operator was faster. The caller asks for a key again.
        let no_key = || Refusal::invalid("the node has no key that waits for a certificate");
        let key = self.next_key.take().ok_or_else(no_key)?;
        self.rewrite(&|file, _| {
            let file = renewal::with_certificate(file, &key, certificate)?;
            Ok((file, true))
        })
    }

    /// The admin command `certificate trust`.
    pub(crate) fn trust(&mut self, authority: &str) -> Answer {
        self.rewrite(&|file, own| Ok((renewal::with_authority(file, own, authority)?, false)))
    }

    /// The admin command `certificate prune`.
    pub(crate) fn prune(&mut self, kept: u64) -> Answer {
        self.rewrite(&|file, own| Ok((renewal::with_only(file, own, kept)?, true)))
    }

    /// Replaces the certificate file and uses it, if the result of `edit` is usable.
    fn rewrite(&mut self, edit: Edit<'_>) -> Answer {
        self.check_writable().map_err(Refusal::declined)?;
        let path = self
            .file
            .as_deref()
            .ok_or_else(|| Refusal::declined(CertificateError::NotConfigured))?;
        let parse = |text: &str| {
            Credentials::parse_with_hosts(text, self.group, self.node, self.hosts.clone())
                .map_err(Refusal::declined)
        };
        let before = read_secret(path).map_err(Refusal::declined)?;
        let (text, must_be_newest) =
            edit(&before, &parse(&before)?.holdings()).map_err(Refusal::declined)?;
        let fresh = parse(&text)?;
        if must_be_newest && !fresh.holdings().is_from_newest {
            return Err(Refusal::declined(
                "the certificate is not from the node's newest authority",
            ));
        }
        // A node whose certificate has expired may still learn of the authority that renews it.
        if let Some(why) = problem(&fresh, SystemTime::now()).filter(|_| must_be_newest) {
            return Err(Refusal::declined(why));
        }
        write_secret(&behind_links(path), &text).map_err(Refusal::declined)?;
        self.use_now(Some(fresh));
        Ok(Response::Started)
    }

    /// Makes the DNS names of a new member list the ones that certificates are checked against.
    pub(crate) fn set_members(&mut self, list: &MemberList, catch_up: &CatchUpHandler) {
        let hosts: MemberHosts = list.hosts().map(|(node, host)| (node, host.to_owned())).collect();
        if hosts != self.hosts {
            catch_up.set_hosts(hosts.clone());
            (self.hosts, self.remind_at) = (hosts, Nanos(0));
        }
    }

    /// Passes a reloaded certificate to the listeners, and reports certificate problems.
    pub(crate) fn distribute_and_report(
        &mut self,
        now: Nanos,
        catch_up: &CatchUpHandler,
        locations: &LocationHandler,
        events: &mut EventSink,
    ) {
        if let Some(credentials) = &self.current
            && core::mem::take(&mut self.renewed)
        {
            locations.renew(credentials);
            catch_up.renew(Arc::clone(credentials));
        }
        while let Some(TlsFailure { node, who, fault }) = catch_up.unproven() {
            let report_at = self.report_at.entry(discriminant(&fault)).or_insert(Nanos(0));
            if now >= *report_at {
                *report_at = now.plus(REPORT_NS);
                events.peer_unproven(&who, &fault);
            }
            // A node that is stopping, or renewing its certificate, also hangs up in silence.
            if let Some(node) = node.filter(|_| fault != TlsFault::Silent) {
                self.faults.insert(node, (now, fault));
            }
        }
        if let Some(current) = &self.current
            && now >= self.remind_at
        {
            self.remind_at = now.plus(REMIND_NS);
            let (time, until) = (SystemTime::now(), current.until());
            let text = if let Some(problem) = problem(current, time) {
                problem.to_string()
            } else if let Err(why) = current.check_name(self.hosts.clone(), self.node) {
                format!("the certificate of this node does not match the member list: {why}")
            } else if until <= time + EXPIRY_WARNING {
                format!("{} of this node expires at {}", current.expiry.subject, date(until))
            } else {
                return;
            };
            events.own_certificate_problem(&date(until), &text);
        }
    }

    /// Gives the cause of a member's missing answer, if TLS with it has just failed.
    pub(crate) fn explain(&self, now: Nanos, refusal: Refusal) -> Refusal {
        let Refusal::NoAnswer(node) = refusal else { return refusal };
        match self.faults.get(&node).filter(|(at, _)| now.since(*at) < FAULT_NS) {
            Some((_, fault)) => Refusal::Invalid(format!(
                "TLS between nodes {} and {node} fails: node {node} {fault}. Issue a certificate that \
                 both accept with `quorate cert node`, and run `quorate key reload`",
                self.node
            )),
            None => refusal,
        }
    }

    /// The TLS configuration for clients that present no certificate.
    pub(crate) fn tls(&self) -> Option<Arc<rustls::ServerConfig>> {
        self.current.as_ref().map(|current| Arc::clone(&current.edges))
    }

    /// The text of a trust file for the group, if the node has a certificate.
    pub(crate) fn trust_text(&self) -> Option<String> {
        self.current.as_ref().map(|current| current.trust_text(&self.hosts))
    }

    /// When the node's certificate chain expires, if it has one.
    pub(crate) fn expiry(&self) -> Option<String> {
        self.current.as_ref().map(|current| date(current.until()))
    }
}

/// Why other nodes reject the node's own certificate at `now`, if they do.
fn problem(credentials: &Credentials, now: SystemTime) -> Option<CertificateError> {
    if credentials.until() <= now {
        let (subject, at) = (credentials.expiry.subject, credentials.until());
        return Some(CertificateError::Expired { subject, at });
    }
    credentials.check(now).err().map(CertificateError::Rejected)
}
