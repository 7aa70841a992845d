//! Decides whether the service version may be raised, from what the members have reported.

use quorate_base::frame::versions::VersionRange;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::NodeId;

/// Why the service version is not raised.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum VersionRefusal {
    #[error("service version {0} is in force, and the version cannot be lowered")]
    Lower(u32),
    #[error("node {0} does not respond; start it or remove it from the cluster")]
    Absent(NodeId),
    #[error("node {0} has not reported its service versions yet; try again")]
    Unreported(NodeId),
    #[error("the build on node {0} runs {1} of the service; upgrade it first")]
    Unable(NodeId, VersionRange),
}

/// The versions that each node's build can run, from its latest announcement.
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionReports([Option<VersionRange>; NODES_MAX]);

impl VersionReports {
    /// `None` if the node's release does not report versions.
    pub(crate) fn hear(&mut self, node: NodeId, build: Option<VersionRange>) {
        if let Some(report) = self.0.get_mut(usize::from(node.0)) {
            *report = build;
        }
    }

    /// `members` has every voter and observer, with whether it responds. The report of a node that
    /// is down does not count, because the node may return with another build.
    pub(crate) fn allow(
        &self,
        in_force: u32,
        wanted: u32,
        members: impl IntoIterator<Item = (NodeId, bool)>,
    ) -> Result<(), VersionRefusal> {
        if wanted <= in_force {
            return if wanted == in_force { Ok(()) } else { Err(VersionRefusal::Lower(in_force)) };
        }
        members.into_iter().try_for_each(|(node, responds)| {
            match self.0.get(usize::from(node.0)).copied().flatten() {
                _ if !responds => Err(VersionRefusal::Absent(node)),
                None => Err(VersionRefusal::Unreported(node)),
                Some(build) if build.contains(wanted) => Ok(()),
                Some(build) => Err(VersionRefusal::Unable(node, build)),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_rises_only_when_every_member_responds_and_can_run_it() {
        let (old, new) = (VersionRange::from(1..=1), VersionRange::from(1..=2));
        let (last, mut reports) = (NodeId(1), VersionReports::default());
        let both = [(NodeId(0), true), (last, true)];
        reports.hear(NodeId(0), Some(new));
        assert_eq!(reports.allow(1, 2, both), Err(VersionRefusal::Unreported(last)));
        reports.hear(last, Some(old));
        assert_eq!(reports.allow(1, 2, both), Err(VersionRefusal::Unable(last, old)));
        reports.hear(last, Some(new));
        assert_eq!(reports.allow(1, 2, both), Ok(()));
        assert_eq!(reports.allow(1, 2, [(last, false)]), Err(VersionRefusal::Absent(last)));
        assert_eq!(reports.allow(2, 1, both), Err(VersionRefusal::Lower(2)));
        reports.hear(last, None);
        assert_eq!(reports.allow(1, 2, both), Err(VersionRefusal::Unreported(last)));
        assert_eq!(reports.allow(2, 2, both), Ok(()));
    }
}
