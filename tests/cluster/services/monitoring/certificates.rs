//! The expiry of whole chains, replacements of `http.certificate`, and unsupported algorithms.

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use quorate::runtime::write_certificates;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, date_time_ymd,
};

use super::{eventually, exchange, wait_for, wait_for_metric};
use crate::group::{Group, err, out};
use crate::programs::installed;

type Ca = CertifiedIssuer<'static, KeyPair>;

const DAY_SECONDS: f64 = 86_400.0;

fn in_days(days: i32) -> f64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs_f64() + f64::from(days) * DAY_SECONDS
}

/// Valid for 400 days, of which `days` are left.
fn params(name: &str, days: i32) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    [params.not_before, params.not_after] = [days - 400, days]
        .map(|days| date_time_ymd(1970, 1, 1) + Duration::from_secs_f64(in_days(days)));
    params
}

fn authority(name: &str, days: i32, parent: Option<&Ca>) -> Ca {
    let (mut params, key) = (params(name, days), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match parent {
        Some(parent) => Ca::signed_by(params, key, parent).unwrap(),
        None => Ca::self_signed(params, key).unwrap(),
    }
}

fn file(leaf: &CertificateParams, issuer: &Ca, listed: &[&Ca]) -> String {
    let key = KeyPair::generate().unwrap();
    let own = leaf.signed_by(&key, issuer).unwrap().pem() + &key.serialize_pem();
    listed.iter().fold(own, |text, authority| text + &authority.pem())
}

fn node_name(group: &Group) -> String {
    format!("node-0.{:016x}.quorate", group.nodes[0].settings.group.id.0)
}

fn wait_for_expiry(address: &str, certificate: &str, days: i32) {
    let series =
        format!("quorate_certificate_expiry_timestamp_seconds{{certificate=\"{certificate}\"}}");
    wait_for_metric(address, &series, |at| (at - in_days(days)).abs() < DAY_SECONDS / 2.0);
}

fn wait_for_text(group: &Group, text: &str) {
    eventually(text, || {
        let events = group.events(0);
        if events.contains(text) { Ok(()) } else { Err(events) }
    });
}

#[test]
fn expiry_is_the_earliest_on_the_path_to_the_root() {
    let mut group = Group::found(1, "echo", &[]);
    let (address, leaf) = (group.free_address(), params(&node_name(&group), 100));
    let path = group.nodes[0].settings.keys.certificate.clone().unwrap();
    group.start_node_with(0, &[&format!("http.listen={address}")]);
    wait_for(&address, "/readyz", 200);
    let reload = |listed: &[&Ca]| {
        write_certificates(&path, &file(&leaf, listed[0], listed)).unwrap();
        group.run(0, "key reload", &[])
    };
    // The roots share a name, as while one replaces another.
    let [long, short, expired] = [300, 9, -1].map(|days| authority("root", days, None));
    let middle = authority("middle", 2, Some(&long));
    for (listed, days, text) in [
        ([&middle, &long], 2, "an intermediate certificate of this node expires"),
        ([&short, &long], 9, "the root certificate of this node expires"),
        ([&long, &expired], 100, "reloaded"),
    ] {
        assert_eq!(err(&reload(&listed)), "");
        wait_for_expiry(&address, "node", days);
        wait_for_text(&group, text);
    }
    assert!(err(&reload(&[&expired, &long])).contains("the root certificate of this node expired"));
    assert!(err(&group.run(0, "config check", &[])).contains("the root certificate expired"));
    wait_for_expiry(&address, "node", 100);
}

#[test]
fn invalid_http_certificate_never_replaces_a_valid_one() {
    let mut group = Group::found(1, "echo", &[]);
    let (address, path) = (group.free_address(), group.path().join("web.pem"));
    let set = format!("http.certificate={}", path.display());
    let (root, leaf) = (authority("root", 300, None), |days| params("web.test", days));
    let [middle, expired] = [20, -1].map(|days| authority("middle", days, Some(&root)));
    write_certificates(&path, &file(&leaf(100), &middle, &[&middle])).unwrap();
    group.start_node_with(0, &[&format!("http.listen={address}"), &set]);
    let check = || group.run(0, "config check", &["--set", &set]);
    let warning = "http.certificate: an intermediate certificate expires";
    assert!(out(&check()).contains(warning));
    wait_for_text(&group, warning);
    let console = exchange(&address, "GET / HTTP/1.0\r\nHost: Web.Test.:443\r\n\r\n");
    assert_eq!(console.unwrap().0, 200, "the certificate's name is the node's own");

    let mut for_clients = leaf(100);
    for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    for (text, cause) in [
        (file(&leaf(-1), &root, &[]), "the certificate expired"),
        (file(&leaf(402), &root, &[]), "is not valid before"),
        (file(&leaf(100), &expired, &[&expired]), "an intermediate certificate expired"),
        (file(&leaf(100), &middle, &[&root]), "has issued the first one"),
        (file(&for_clients, &root, &[]), "serverAuth"),
        (other_key + &file(&leaf(100), &root, &[]), "does not match"),
        (root.pem(), "no usable private key"),
    ] {
        write_certificates(&path, &text).unwrap();
        assert!(err(&check()).contains(cause), "{cause}: {:?}", check());
        wait_for(&address, "/metrics", 200);
        wait_for_text(&group, cause);
        wait_for_expiry(&address, "http", 20);
    }
    write_certificates(&path, &file(&leaf(100), &root, &[])).unwrap();
    wait_for_expiry(&address, "http", 100);
}

#[test]
fn errors_name_an_unsupported_algorithm() {
    if !installed("openssl") {
        return;
    }
    let group = Group::found(1, "echo", &[]);
    let (name, path) =
        (node_name(&group), group.nodes[0].settings.keys.certificate.clone().unwrap());
    let [p256, p521] =
        ["P-256", "P-521"].map(|curve| format!("ec -pkeyopt ec_paramgen_curve:{curve}"));
    for (authority_key, node_key, flags, cause) in [
        (&*p256, &*p256, "-nodes -sha512", "ECDSA with SHA-512"),
        (&p521, &p256, "-nodes", "P-521"),
        (&p256, &p521, "-nodes", "key has an unsupported algorithm (P-521)"),
        (&p256, "ed448", "-nodes", "Ed448"),
        ("rsa:1024", &p256, "-nodes", "RSA of 1024 bits"),
        (&p256, &p256, "-passout pass:secret", "the private key is encrypted"),
    ] {
        let script = format!(
            "openssl req -x509 -newkey {authority_key} -nodes -subj /CN=ca -keyout ca.key -out ca.crt
             openssl req -x509 -newkey {node_key} {flags} -subj /CN=node -CA ca.crt -CAkey ca.key \
                 -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name} -keyout own.key
             cat own.key ca.crt"
        );
        let made =
            Command::new("sh").args(["-ec", &script]).current_dir(group.path()).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        write_certificates(&path, &out(&made)).unwrap();
        let error = err(&group.run(0, "config check", &[]));
        assert!(error.contains(cause) && error.len() < 500, "{cause}: {error}");
    }
}
