//! Checks the certificates on the edges: the authorities that they trust, and what they show to panels.

use super::report::Check;
use quorate_admin::protocol::edges::{Edge, Edges};

const NAME: &str = "edge certificate";
const TRUST: &str =
    "give it the current file from `quorate cert trust`, and check its clock and its list of nodes";
const REPLACE: &str = "give the edge a valid certificate for the name that panels use, from an authority that they trust";

pub(super) fn checks(all: &Edges) -> Vec<Check> {
    let distrust = all.distrusted_by.iter().map(|peer| {
        let detail =
            format!("an edge or location client at {peer} rejects the leader's certificate");
        Check::finding(NAME, detail, TRUST)
    });
    distrust.chain(all.edges.iter().filter_map(for_panels)).collect()
}

fn for_panels(edge: &Edge) -> Option<Check> {
    let problem = edge.certificate_problem.as_ref()?;
    let detail = format!("--https-certificate of location {:?}: {problem}", edge.location);
    Some(if edge.certificate_rejected {
        Check::finding(NAME, detail, REPLACE)
    } else {
        Check::note(NAME, detail, REPLACE)
    })
}
