//! Judges an edge's certificate for panels. The edge knows neither the name that panels use nor the
//! authorities that they trust, so it goes by their handshakes.

use std::net::IpAddr;
use std::time::SystemTime;

use quorate_handoff::CertificateProblem;
use quorate_sdk::security::certificates::WebCertificate;

/// The best end of any handshake with one certificate. A stranger's rejection thus cannot outweigh a panel that works.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Acceptance {
    #[default]
    Untried,
    Rejected,
    /// Some clients check the name only after the handshake.
    Completed,
    /// The client has also asked for a DNS name that the certificate has.
    Named,
}

impl Acceptance {
    /// `address` is where the edge serves its location.
    pub(super) fn problem(
        self,
        certificate: &WebCertificate,
        address: IpAddr,
        now: SystemTime,
    ) -> Option<CertificateProblem> {
        if let Err(why) = certificate.check(now) {
            return Some(CertificateProblem::new(true, &why.to_string()));
        }
        let is_named = self == Self::Named || certificate.covers(&address.to_string());
        let names = (!is_named).then(|| {
            format!(
                "it is not valid for {address}, and its DNS names are {:?}",
                certificate.dns_names()
            )
        });
        if self == Self::Rejected {
            let cause = names.as_deref().unwrap_or("they may not trust its authority");
            return Some(CertificateProblem::new(
                true,
                &format!("all clients have rejected it; {cause}"),
            ));
        }
        certificate.expiry.warning(now).or(names).map(|text| CertificateProblem::new(false, &text))
    }
}
