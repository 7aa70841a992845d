//! The gateway's connections: TLS with counterparties, and subscriptions at nodes.

use std::fs;
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::super::EXCHANGE;
use super::peer::{Peer, connect};
use super::venue::{Gateway, PATIENT, Venue, wait_until};
use super::{LOGON, order};
use crate::group::{STEADY, err};

type Authority = CertifiedIssuer<'static, KeyPair>;

pub(super) struct Identity {
    pub(super) certificate: rcgen::Certificate,
    pub(super) key: KeyPair,
}

pub(super) fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Authority::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

pub(super) fn issue(authority: &Authority, name: &str, last_year: i32) -> Identity {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let key = KeyPair::generate().unwrap();
    Identity { certificate: params.signed_by(&key, authority).unwrap(), key }
}

/// A venue whose gateways can use `tls.pem`, which `authority.pem` has issued.
struct Secure {
    venue: Venue,
    authority: Authority,
}

impl Secure {
    fn open() -> Self {
        Self::around(Venue::open(1, &[]))
    }

    fn around(venue: Venue) -> Self {
        let secure = Self { venue, authority: authority("Venue") };
        let own = issue(&secure.authority, "localhost", 4000);
        secure.write("tls.pem", &(own.certificate.pem() + &own.key.serialize_pem()));
        secure.write("authority.pem", &secure.authority.pem());
        secure
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.venue.group.path().join(name);
        fs::write(&file, text).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn log_on(
        &self,
        gateway: &Gateway,
        name: &'static str,
        version: &'static rustls::SupportedProtocolVersion,
        identity: Option<&Identity>,
    ) -> Peer<StreamOwned<ClientConnection, TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::clone(self.authority.der())).unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let provider = rustls::crypto::ring::default_provider();
        let builder = ClientConfig::builder_with_provider(provider.into());
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        let builder = builder.with_root_certificates(roots);
        let config = match identity {
            Some(Identity { certificate, key }) => {
                let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
                builder.with_client_auth_cert(vec![certificate.der().clone()], key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        let mut peer = Peer::new(StreamOwned::new(tls, connect(&gateway.address)), name, 1);
        peer.send("A", &format!("{LOGON}|141=Y|554=secret"));
        peer
    }

    #[track_caller]
    fn expect_refusal(&self, mut peer: Peer<impl Read + std::io::Write>, reason: &str) {
        let mut answer = Vec::new();
        let _ = peer.stream.read_to_end(&mut answer);
        assert_eq!(String::from_utf8_lossy(&answer), "");
        self.venue.wait_for_event("Q-1542", reason);
    }
}

#[test]
fn pinned_certificate_and_tls_1_2_are_accepted_only_as_configured() {
    let secure = Secure::open();
    let [own, other, expired] =
        [4000, 4000, 2001].map(|year| issue(&secure.authority, "alice.example", year));
    secure.write("alice.pem", &(expired.certificate.pem() + &own.certificate.pem()));
    secure.write("broken.pem", "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n");
    let (tls, pin) =
        (format!("{PATIENT}\ncertificate = 'tls.pem'"), "client_certificate = 'alice.pem'");
    for (general, alice, reason) in [
        ("allow_tls12 = true", "", "allow_tls12: the gateway has no certificate"),
        ("", pin, "ALICE: a client certificate is required"),
        (tls.as_str(), "client_authority = 'authority.pem'", "client_authority and client_name"),
        (tls.as_str(), "client_certificate = 'fix.xml'", "the file has no certificate"),
        (tls.as_str(), "client_certificate = 'broken.pem'", "broken.pem: "),
    ] {
        let output = secure.venue.command(general, alice).output().unwrap();
        assert!(!output.status.success() && err(&output).contains(reason), "{}", err(&output));
    }
    let gateway = secure.venue.gateway(&tls, pin);
    for (version, identity, reason) in [
        (&TLS12, Some(&own), "allow_tls12"),
        (&TLS13, None, "none was presented"),
        (&TLS13, Some(&other), "not in the file client_certificate"),
        (&TLS13, Some(&expired), "expired at 2001"),
    ] {
        secure.expect_refusal(secure.log_on(&gateway, "ALICE", version, identity), reason);
    }
    secure.log_on(&gateway, "BOB", &TLS13, None).expect(&["35=A"]);
    secure.log_on(&gateway, "ALICE", &TLS13, Some(&own)).expect(&["35=A"]);
}

#[test]
fn issued_certificate_must_name_the_counterparty_that_logs_on() {
    let secure = Secure::open();
    let gateway = secure.venue.gateway(
        &format!("{PATIENT}\ncertificate = 'tls.pem'\nallow_tls12 = true"),
        "client_authority = 'authority.pem'\nclient_name = 'alice.firm.example'",
    );
    for (identity, reason) in [
        (issue(&secure.authority, "bob.firm.example", 4000), "bob.firm.example"),
        (issue(&secure.authority, "*.firm.example", 4000), "*.firm.example"),
        (issue(&secure.authority, "alice.firm.example", 2001), "expired at 2001"),
        (issue(&authority("Other"), "alice.firm.example", 4000), "has not issued it"),
    ] {
        secure.expect_refusal(secure.log_on(&gateway, "ALICE", &TLS12, Some(&identity)), reason);
    }
    let own = issue(&secure.authority, "alice.firm.example", 4000);
    secure.log_on(&gateway, "ALICE", &TLS12, Some(&own)).expect(&["35=A"]);
}

/// `QUORATE_FIX_SESSIONS` sets their number, up to 500. Issuing that many credentials is slow.
#[test]
fn many_sessions_over_tls_trade_through_a_failover_without_further_threads() {
    let sessions = std::env::var("QUORATE_FIX_SESSIONS").map_or(100, |it| it.parse().unwrap());
    let mut secure =
        Secure::around(Venue::open(3, &[STEADY, &["group.sessions_max=600"]].concat()));
    let names: Vec<&str> = (0..sessions).map(|number| &*format!("t{number}").leak()).collect();
    let folder = secure.venue.group.path().to_str().unwrap().to_owned();
    // One command has 10 seconds for all its names.
    for names in names.chunks(4) {
        let issue = [&["identity", "issue", "--replace", "--dir", &folder][..], names].concat();
        let run = || EXCHANGE.run(&secure.venue.group, 0, &issue, "");
        wait_until("credentials", || run().status.success());
    }
    let table = |name| {
        format!(
            "[[counterparty]]\ncomp_id = '{name}'\ncredential = '{name}.credential'\npassword = 'secret'"
        )
    };
    let tables = names.iter().map(table).collect::<Vec<_>>().join("\n");
    // The failure takes both the channel and the subscriptions.
    let is_leader = |status: &serde_json::Value| status["role"] == "leader";
    let statuses = secure.venue.group.wait_until("a leader", |all| all.iter().any(is_leader));
    let leader = statuses.iter().position(is_leader).unwrap();
    let general = format!("{PATIENT}\ncertificate = 'tls.pem'");
    let gateway = secure.venue.gateway_with(&["--node", &leader.to_string()], &general, &tables);

    let mut first = secure.log_on(&gateway, "ALICE", &TLS13, None);
    first.expect(&["35=A"]);
    let threads = gateway.status_of_loop("Threads");
    let mut peers: Vec<_> =
        names.iter().map(|name| secure.log_on(&gateway, name, &TLS13, None)).collect();
    for peer in &mut peers {
        peer.expect(&["35=A"]);
    }
    for round in 0..3 {
        for (number, peer) in peers.iter_mut().enumerate() {
            if round == 1 && number == sessions / 2 {
                secure.venue.group.kill(leader);
            }
            peer.send("D", &order(&round.to_string(), 1, 5, "1"));
        }
        for peer in &mut peers {
            peer.expect_report(&format!("11={round}|150=0"));
        }
    }
    wait_until("few threads", || gateway.status_of_loop("Threads") <= threads);
    wait_until("a connection to each node at most", || {
        (1..=2).contains(&secure.venue.subscribers())
    });
    assert!(!secure.venue.events().contains("Q-1541"));
}

#[test]
fn resends_do_not_try_a_silent_node() {
    const RESENDS: usize = 10;
    let venue = Venue::open(1, &[]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let file = venue.group.path().join("client.toml");
    let first = format!("outputs = [\"9={}\", ", silent.local_addr().unwrap());
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("outputs = [", &first)).unwrap();
    let attempts = || silent.incoming().map_while(Result::ok).count();

    let gateway = venue.gateway(PATIENT, "");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
    assert!(attempts() > 0);
    for _ in 0..RESENDS {
        alice.send("2", "7=2|16=2");
        alice.expect(&["34=2|43=Y|150=0"]);
    }
    // On a busy host, the real node can be silent now and then too.
    assert!(attempts() < RESENDS / 2);
}
