//! The operator's side of a certificate renewal: signs the nodes' public keys, and orders the steps.

use std::time::SystemTime;

use rcgen::{PublicKeyData, SignatureAlgorithm};

use super::Authority;
use super::renewal::{Holdings, KEY_ALGORITHM, from_base64};
use quorate_base::types::NodeId;

/// The size of an uncompressed P-384 point.
const PUBLIC_KEY_BYTES: usize = 97;

/// Why an authority cannot issue a certificate for a node's key.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error("the public key of node {node} is invalid: {error}")]
    PublicKey { node: NodeId, error: hex::FromHexError },
    #[error(transparent)]
    Issue(#[from] rcgen::Error),
}

struct PublicKey([u8; PUBLIC_KEY_BYTES]);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        KEY_ALGORITHM
    }
}

fn to_base64(pem: &str) -> String {
    let lines = pem.lines().skip(1).take_while(|line| !line.starts_with('-'));
    lines.map(str::trim).collect()
}

impl Authority {
    /// Its certificate, for an admin request.
    #[must_use]
    pub fn word(&self) -> String {
        to_base64(&self.certificate)
    }

    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        from_base64(&self.word()).map_or(0, |(_, fingerprint)| fingerprint)
    }

    /// A certificate for the hexadecimal public key of `node`, for an admin request.
    pub fn sign(&self, node: NodeId, key: &str, days: u32) -> Result<String, SignError> {
        let mut bytes = [0; PUBLIC_KEY_BYTES];
        hex::decode_to_slice(key, &mut bytes)
            .map_err(|error| SignError::PublicKey { node, error })?;
        Ok(to_base64(&self.issue(node, &PublicKey(bytes), SystemTime::now(), days)?))
    }
}

/// A member as the operator's command sees it.
pub struct Member<'a> {
    #[doc(hidden)]
    pub node: NodeId,
    /// `None` if it does not answer.
    pub holdings: Option<&'a Holdings>,
    /// It has got a new certificate since the command began.
    pub is_renewed: bool,
}

/// What gives every member a new certificate from one authority, and makes it trust no other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Issue(NodeId),
    /// Make this member forget its other authorities.
    Prune(NodeId),
    WaitFor(NodeId),
    /// The authority is not the newest one of this member.
    Refuse(NodeId),
    Done,
}

/// Decides the next step, so that each member trusts the issuer of every other one at all times.
#[must_use]
pub fn next_step(authority: u64, members: &[Member<'_>]) -> Step {
    let silent = members.iter().find(|member| member.holdings.is_none());
    let answering = || members.iter().filter_map(|member| Some((member, member.holdings?)));
    if let Some((member, _)) =
        answering().find(|(_, own)| own.authorities.last() != Some(&authority))
    {
        return Step::Refuse(member.node);
    }
    // A silent member may not trust the authority, so no member changes its issuer meanwhile.
    let due =
        answering().find(
            |(member, own)| {
                if own.is_from_newest { !member.is_renewed } else { silent.is_none() }
            },
        );
    match (due, silent) {
        (Some((member, _)), _) => Step::Issue(member.node),
        (None, Some(member)) => Step::WaitFor(member.node),
        (None, None) => answering()
            .find(|(_, own)| own.authorities.len() > 1)
            .map_or(Step::Done, |(member, _)| Step::Prune(member.node)),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::KeyPair;

    use super::super::{Credentials, renewal};
    use super::*;
    use quorate_base::prng::Prng;
    use quorate_base::types::GroupId;

    const GROUP: GroupId = GroupId(7);

    struct Node {
        id: NodeId,
        file: String,
        holdings: Holdings,
        issuer: u64,
    }

    fn read(file: &str, node: NodeId) -> Result<Holdings, String> {
        Ok(Credentials::parse(file, GROUP, node)?.holdings())
    }

    impl Node {
        fn new(id: NodeId, authority: &Authority) -> Self {
            let file = authority.certify(id, SystemTime::now(), 9).unwrap();
            Self { id, holdings: read(&file, id).unwrap(), file, issuer: authority.fingerprint() }
        }

        fn store(&mut self, file: Result<String, renewal::RenewalError>) {
            if let Ok(file) = file {
                (self.holdings, self.file) = (read(&file, self.id).unwrap(), file);
            }
        }

        fn trust(&mut self, authority: &Authority) {
            self.store(renewal::with_authority(&self.file, &self.holdings, &authority.word()));
        }

        fn issue(&mut self, authority: &Authority) {
            let key = KeyPair::generate_for(KEY_ALGORITHM).unwrap();
            let signed = authority.sign(self.id, &hex::encode(key.public_key_raw()), 9).unwrap();
            let file = renewal::with_certificate(&self.file, &key, &signed).unwrap();
            if read(&file, self.id).is_ok_and(|holdings| holdings.is_from_newest) {
                self.issuer = authority.fingerprint();
                self.store(Ok(file));
            }
        }
    }

    fn run(nodes: &mut [Node], authority: &Authority, step: Step) {
        match step {
            Step::Issue(node) => nodes[usize::from(node.0)].issue(authority),
            Step::Prune(node) => {
                let node = &mut nodes[usize::from(node.0)];
                node.store(renewal::with_only(&node.file, &node.holdings, authority.fingerprint()));
            }
            Step::WaitFor(_) | Step::Refuse(_) | Step::Done => {}
        }
        for node in &*nodes {
            let trusts = |other: &Node| node.holdings.authorities.contains(&other.issuer);
            assert!(nodes.iter().all(trusts), "node {} rejects a member after {step:?}", node.id);
        }
    }

    fn plan(nodes: &[Node], authority: &Authority, first: &[u64], down: u64) -> Step {
        let members = nodes.iter().map(|node| Member {
            node: node.id,
            holdings: (u64::from(node.id.0) != down).then_some(&node.holdings),
            is_renewed: !first.contains(&node.holdings.certificate),
        });
        next_step(authority.fingerprint(), &members.collect::<Vec<_>>())
    }

    /// Each operator has an authority. A planned step arrives late, twice or never.
    #[test]
    fn members_always_trust_each_other_while_three_operators_interfere() {
        let authorities = [(); 4].map(|()| Authority::new(GROUP).unwrap());
        for seed in 0..12 {
            let mut random = Prng::new(seed);
            let mut nodes = [0, 1, 2].map(|id| Node::new(NodeId(id), &authorities[0]));
            let first = nodes.each_ref().map(|node| node.holdings.certificate);
            let mut planned = [Step::Done; 3];
            for turn in 0..90 {
                let operator = random.below(3) as usize;
                let authority = &authorities[operator];
                match random.below(3) {
                    0 => planned[operator] = plan(&nodes, authority, &first, random.below(8)),
                    1 if turn >= 30 * operator.saturating_sub(1) && operator > 0 => {
                        nodes[random.below(3) as usize].trust(authority);
                    }
                    _ => run(&mut nodes, authority, planned[operator]),
                }
            }

            let last = &authorities[3];
            assert_eq!(plan(&nodes, last, &first, 9), Step::Refuse(NodeId(0)));
            nodes[..2].iter_mut().for_each(|node| node.trust(last));
            assert_eq!(plan(&nodes, last, &first, 2), Step::WaitFor(NodeId(2)));
            nodes[2].trust(last);
            for _ in 0..6 {
                let step = plan(&nodes, last, &first, 9);
                run(&mut nodes, last, step);
            }
            assert_eq!(plan(&nodes, last, &first, 9), Step::Done, "seed {seed}");
            assert!(nodes.iter().all(|node| node.holdings.authorities == [last.fingerprint()]));
        }
    }

    #[test]
    fn malformed_arguments_are_refused() {
        let authority = Authority::new(GROUP).unwrap();
        let node = Node::new(NodeId(0), &authority);
        for word in ["é", "AAAA-----END", "A"] {
            let file = renewal::with_authority(&node.file, &node.holdings, word);
            assert!(file.ok().is_none_or(|file| read(&file, node.id).is_err()), "{word}");
        }
        assert!(
            authority
                .sign(node.id, "04", 1)
                .unwrap_err()
                .to_string()
                .contains("public key of node 0")
        );
    }
}
