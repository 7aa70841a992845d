//! Certificates as a company's authority issues them: with intermediates and DNS names.

use rcgen::CertifiedIssuer;
use rustls::{ClientConnection, Connection, ServerConnection};

use super::*;

const GROUP: GroupId = GroupId(0xabc);
const BOTH_USES: [ExtendedKeyUsagePurpose; 2] =
    [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

type Ca = CertifiedIssuer<'static, KeyPair>;

fn authority_with(name: &str, parent: Option<&Ca>, mut params: CertificateParams) -> Ca {
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    match parent {
        Some(parent) => Ca::signed_by(params, key, parent).unwrap(),
        None => Ca::self_signed(params, key).unwrap(),
    }
}

fn authority(name: &str, parent: Option<&Ca>) -> Ca {
    authority_with(name, parent, current())
}

fn current() -> CertificateParams {
    params(SystemTime::now(), 10)
}

/// A node's file. The first of `authorities` issues the certificate.
fn file_with(names: &[&str], authorities: &[&Ca], mut params: CertificateParams) -> String {
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    params.subject_alt_names = CertificateParams::new(names).unwrap().subject_alt_names;
    let key = KeyPair::generate().unwrap();
    let own = params.signed_by(&key, authorities[0]).unwrap().pem() + &key.serialize_pem();
    authorities.iter().fold(own, |text, authority| text + &authority.pem())
}

fn file(names: &[&str], authorities: &[&Ca]) -> String {
    let mut params = current();
    params.extended_key_usages = BOTH_USES.into();
    file_with(names, authorities, params)
}

fn hosts(names: &[&str]) -> MemberHosts {
    (0..).map(NodeId).zip(names.iter().map(|&name| name.to_owned())).collect()
}

fn load(text: &str, members: &[&str], node: u16) -> Result<Credentials, String> {
    Credentials::parse_with_names(text, MemberNames::new(GROUP, hosts(members)), NodeId(node))
        .map_err(|error| error.to_string())
}

/// Runs a handshake in memory. Returns the server's end.
fn handshake(
    client: &Arc<ClientConfig>,
    dialled: ServerName<'static>,
    server: &Arc<ServerConfig>,
) -> Result<Connection, String> {
    let mut ends: [Connection; 2] = [
        ClientConnection::new(Arc::clone(client), dialled).unwrap().into(),
        ServerConnection::new(Arc::clone(server)).unwrap().into(),
    ];
    for from in [0, 1, 0] {
        let mut bytes = Vec::new();
        while ends[from].wants_write() {
            ends[from].write_tls(&mut bytes).unwrap();
        }
        let (to, mut rest) = (&mut ends[1 - from], bytes.as_slice());
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets().map_err(|error| explain(&error))?;
        }
    }
    let [_, server] = ends;
    assert!(!server.is_handshaking());
    Ok(server)
}

/// `client` dials node `dialled` and reaches `server`. Returns whom the server takes the client for.
fn connect(client: &Credentials, dialled: u16, server: &Credentials) -> Result<Vec<u16>, String> {
    let end = handshake(&client.client, client.name(NodeId(dialled)), &server.server)?;
    let shown = &end.peer_certificates().unwrap()[0];
    Ok((0..4).filter(|node| server.is_of(shown, NodeId(*node))).collect())
}

#[test]
fn nodes_and_edges_accept_a_chain_of_intermediates_that_they_do_not_have() {
    let root = authority("root", None);
    let (east, west) = (authority("east", Some(&root)), authority("west", Some(&root)));
    let rack = authority("rack", Some(&west));
    let [zero, one] = [0, 1].map(|node| node_name(GROUP, NodeId(node)));
    let text = file(&[&zero], &[&east, &root]);
    let zero = load(&text, &[], 0).unwrap();
    let one = load(&file(&[&one], &[&rack, &root, &east, &west]), &[], 1).unwrap();
    assert_eq!(one.chain.sent()[1..], [rack.der().clone(), west.der().clone()]);
    assert_eq!(connect(&zero, 1, &one), Ok(vec![0]));
    assert_eq!(connect(&one, 0, &zero), Ok(vec![1]));
    let edge = Trust::parse(&Trust::format(&certificates(&text), GROUP, &[])).unwrap();
    handshake(&edge.client, edge.name(NodeId(1)), &one.edges).unwrap();
}

#[test]
fn dns_name_identifies_its_member_in_both_directions_and_to_edges() {
    let (root, members) = (authority("root", None), ["a.example.com", "B.example.com."]);
    let text = file(&["a.example.com", "group.example.com"], &[&root]);
    let zero = load(&text, &members, 0).unwrap();
    let one = load(&file(&["b.example.com"], &[&root]), &members, 1).unwrap();
    assert_eq!(connect(&zero, 1, &one), Ok(vec![0]));
    assert_eq!(connect(&one, 0, &zero), Ok(vec![1]));
    let impostor = connect(&one, 1, &zero).unwrap_err();
    assert!(impostor.contains("issued to a.example.com"), "{impostor}");

    let trust = Trust::format(&certificates(&text), GROUP, &hosts(&members));
    let edge = Trust::parse(&trust).unwrap();
    handshake(&edge.client, edge.name(NodeId(1)), &one.edges).unwrap();
    handshake(&edge.client, edge.name(NodeId(0)), &one.edges).unwrap_err();
    let damaged = Trust::parse(&trust.replace("member 1 ", "member one ")).unwrap_err().to_string();
    assert!(damaged.contains("line 3"), "{damaged}");
}

#[test]
fn dns_name_of_an_untrusted_authority_is_rejected() {
    let (root, other) = (authority("root", None), authority("other", None));
    let members = ["a.example.com", "b.example.com"];
    let zero = load(&file(&members[..1], &[&root]), &members, 0).unwrap();
    let one = load(&file(&members[1..], &[&other, &root]), &members, 1).unwrap();
    assert_eq!(connect(&zero, 1, &one).unwrap_err(), UNKNOWN_ISSUER);
    assert_eq!(connect(&one, 0, &zero).unwrap_err(), UNKNOWN_ISSUER);
}

#[test]
fn names_that_could_stand_for_another_member_are_rejected() {
    let root = authority("root", None);
    let (apart, shared) = (["a.example.com", "b.example.com"], ["a.example.com"; 2]);
    let [own, foreign] = [GROUP, GroupId(1)].map(|group| node_name(group, NodeId(0)));
    for (names, members, reason) in [
        (&["*.example.com"][..], apart, "a wildcard does not identify one member"),
        (&apart, apart, "also names node 1"),
        (&apart[..1], shared, "node 1 has the same DNS name"),
        (&["a.example.com", &foreign], apart, "the node name of another node"),
        (&["c.example.com"], apart, "or a.example.com"),
        (&[], apart, "it has none in subjectAltName"),
    ] {
        let error = load(&file(names, &[&root]), &members, 0).unwrap_err();
        assert!(error.contains(reason), "{names:?}: {error}");
    }
    load(&file(&["a.example.com", &own], &[&root]), &shared, 0).unwrap();
}

#[test]
fn names_follow_the_member_list() {
    let (root, members) = (authority("root", None), ["a.example.com", "b.example.com"]);
    let zero = load(&file(&members[..1], &[&root]), &members[..1], 0).unwrap();
    let one = load(&file(&members[1..], &[&root]), &members, 1).unwrap();
    assert_eq!(connect(&one, 0, &zero), Ok(vec![]));
    connect(&zero, 1, &one).unwrap_err();
    zero.set_hosts(hosts(&members));
    assert_eq!(connect(&one, 0, &zero), Ok(vec![1]));
    assert_eq!(connect(&zero, 1, &one), Ok(vec![0]));
    let moved = hosts(&["a.example.com", "c.example.com"]);
    zero.set_hosts(moved.clone());
    assert_eq!(connect(&one, 0, &zero), Ok(vec![]));
    one.check_name(moved, NodeId(1)).unwrap_err();
}

#[test]
fn check_explains_what_peers_would_reject() {
    let (root, members, now) = (authority("root", None), ["a.example.com"], SystemTime::now());
    let checked = |authorities: &[&Ca], mut params: CertificateParams, uses: &[_]| {
        params.extended_key_usages = uses.to_vec();
        load(&file_with(&members, authorities, params), &members, 0)?.check(now)
    };
    let expired = || params(now - 30 * DAY, 10);
    let old = authority_with("old", Some(&root), expired());
    let mut for_servers = current();
    for_servers.extended_key_usages = BOTH_USES[..1].to_vec();
    let web = authority_with("web", Some(&root), for_servers);
    for (result, reason) in [
        (checked(&[&root], current(), &BOTH_USES[..1]), "the certificate is for servers only"),
        (checked(&[&root], current(), &BOTH_USES[1..]), "the certificate is not for servers"),
        (checked(&[&root], expired(), &BOTH_USES), "the certificate expired at"),
        (
            checked(&[&root], params(now + 5 * DAY, 10), &BOTH_USES),
            "the certificate is not valid before",
        ),
        (checked(&[&old, &root], current(), &BOTH_USES), "an intermediate certificate expired"),
        (checked(&[&web, &root], current(), &BOTH_USES), "intermediate certificate is for servers"),
    ] {
        let error = result.unwrap_err();
        assert!(error.contains(reason), "{reason}: {error}");
    }
    let issuer = authority("issuer", Some(&root));
    assert_eq!(checked(&[&issuer, &root], current(), &BOTH_USES), Ok(()));
    assert_eq!(checked(&[&issuer], current(), &[]), Ok(()), "no root, and no limit on its use");
}
