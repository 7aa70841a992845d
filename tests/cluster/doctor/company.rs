//! A group whose members have DNS names, and certificates for those names from a company's authority.

use std::fs;

use quorate::runtime::write_certificates;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};

use crate::doctor::lab::{Lab, host_name, in_lab, succeed, until};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str, parent: Option<&Authority>) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    match parent {
        Some(parent) => Authority::signed_by(params, key, parent).unwrap(),
        None => Authority::self_signed(params, key).unwrap(),
    }
}

/// Gives a node a certificate for `name`, from an issuing authority that no other node has.
fn issue(
    lab: &Lab<'_>,
    node: u16,
    name: &str,
    root: &Authority,
    change: fn(&mut CertificateParams),
) {
    let issuer = authority(&format!("site {node}"), Some(root));
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.extended_key_usages = vec![ServerAuth, ClientAuth];
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    let own = params.signed_by(&key, &issuer).unwrap();
    let text = [own.pem(), key.serialize_pem(), issuer.pem(), root.pem()].concat();
    write_certificates(&lab.path(&format!("g/node-{node}.pem")), &text).unwrap();
}

/// Has a follower pass a command to the leader. That takes a catch-up connection on which each
/// side has identified the other.
fn relay(lab: &Lab<'_>, follower: u16, start_wait_s: u32) {
    let line = format!("quorate set start-wait {start_wait_s}s");
    until("the leader accepts a relayed command", || {
        lab.at(follower, &line).output().unwrap().status.success()
    });
}

#[test]
fn dns_names_identify_members_through_reloads_and_member_changes() {
    in_lab(|lab| {
        let root = authority("root", None);
        lab.init(host_name);
        (0..3).for_each(|node| issue(lab, node, &host_name(node), &root, |_| ()));
        lab.start_group();
        relay(lab, 1, 11);
        lab.doctor(2).finds(&[]).says("0 certificate", "good: ");

        let add = format!("quorate member add --data {}:9000 --dir g", host_name(3));
        succeed(&mut lab.at(0, &add));
        issue(lab, 3, &host_name(3), &root, |_| ());
        lab.start(3);
        until("node 3 follows", || lab.status(3)["leader"] == 0);
        relay(lab, 3, 12);

        // Node 0's configuration file does not have node 3.
        issue(lab, 0, &host_name(0), &root, |_| ());
        succeed(&mut lab.at(0, "quorate key reload"));
        relay(lab, 3, 13);
        lab.doctor(0).finds(&[]).says("3 certificate", "good: ");
        succeed(&mut lab.at(0, "quorate cert trust --to trust.pem"));
        let trust = fs::read_to_string(lab.path("trust.pem")).unwrap();
        assert!(trust.contains(&format!("\nmember 3 {}\n", host_name(3))), "{trust}");
        assert!((0..4).all(|node| !lab.events(node).contains("Q-1196")));
    });
}

#[test]
fn config_check_explains_why_peers_would_reject_a_certificate() {
    in_lab(|lab| {
        let (root, own) = (authority("root", None), host_name(0));
        lab.init(host_name);
        let rejected = |name: &str, change: fn(&mut CertificateParams), words: &str| {
            issue(lab, 0, name, &root, change);
            let output = lab.at(0, "quorate config check --json").output().unwrap();
            assert_eq!(output.status.code(), Some(1), "{output:?}");
            for text in [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap()) {
                assert!(text.contains("node-0.pem") && text.contains(words), "{text}");
            }
        };
        rejected(&own, |it| it.extended_key_usages = vec![ServerAuth], "for servers only");
        rejected(&own, |it| it.extended_key_usages = vec![ClientAuth], "not for servers");
        rejected(
            &own,
            |it| it.not_before = date_time_ymd(3000, 1, 2),
            "not valid before 3000-01-02",
        );
        rejected(&own, |it| it.not_after = date_time_ymd(2001, 2, 3), "expired at 2001-02-03");
        rejected("*.example.test", |_| (), "a wildcard does not identify one member");
        issue(lab, 0, &own, &root, |_| ());
        succeed(&mut lab.at(0, "quorate config check"));
    });
}

#[test]
fn node_with_a_server_only_certificate_starts_and_warns() {
    in_lab(|lab| {
        lab.init(host_name);
        let root = authority("root", None);
        issue(lab, 0, &host_name(0), &root, |it| it.extended_key_usages = vec![ServerAuth]);
        lab.start(0);
        until("node 0 warns", || lab.events(0).contains("for servers only"));
        until("node 0 answers", || !lab.status(0).is_null());
        let reload = lab.at(0, "quorate key reload").output().unwrap();
        assert!(String::from_utf8_lossy(&reload.stderr).contains("for servers only"), "{reload:?}");
    });
}

#[test]
fn doctor_reports_a_name_that_does_not_resolve() {
    in_lab(|lab| {
        lab.init(
            |node| if node == 2 { "missing.example.test".to_owned() } else { host_name(node) },
        );
        lab.doctor(0).finds(&["1 peer", "2 peer"]).says("2 peer", "does not resolve");
    });
}
