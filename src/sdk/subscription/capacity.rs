//! Divides the limit of open files between a node and its subscribers.

use crate::config::Settings;
use quorate_io::process::open_files;

/// Descriptors kept for the log, the output files, the peers, and the admin, HTTP and
/// shared-memory clients.
const NODE_FILES: usize = 512;
/// Descriptors kept for edges and their clients, if the node accepts them.
const EDGE_FILES: usize = 1536;
/// Connections beyond the subscribers' own, so that a full node can still explain a refusal.
const SPARE_CONNECTIONS: usize = 128;
/// The highest descriptors, which no subscriber gets even if the program around the node has used
/// up the reserve.
const LAST_FILES: usize = 64;

/// How many connections the output port may hold.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// Subscribers that have logged in.
    pub subscribers: usize,
    /// All connections. Those that have not logged in may use the places of absent subscribers.
    pub connections: usize,
    /// The value of `output.subscribers_max`.
    pub wanted: usize,
    reserve: usize,
    files: usize,
}

impl Capacity {
    /// The capacity under a limit of `files` open files.
    #[must_use]
    pub fn of(settings: &Settings, files: usize) -> Self {
        let reserve = NODE_FILES + if settings.edge.listen.is_some() { EDGE_FILES } else { 0 };
        Self::divide(settings.subscription().subscribers_max, reserve, files)
    }

    /// The capacity of a node started from this process, if it has an output port.
    #[must_use]
    pub fn expected(settings: &Settings) -> Option<Self> {
        settings.subscription().listen.map(|_| Self::of(settings, open_files::hard_limit()))
    }

    fn divide(wanted: usize, reserve: usize, files: usize) -> Self {
        // The reserve is a worst case, so a low limit still leaves a quarter to subscribers.
        let available = files.saturating_sub(reserve).max(files / 4);
        let connections = available.min(wanted + SPARE_CONNECTIONS);
        let subscribers = wanted.min(connections - SPARE_CONNECTIONS.min(connections / 4));
        Self { subscribers, connections, wanted, reserve, files }
    }

    /// Whether a connection may keep this descriptor. The kernel assigns the lowest free number, so
    /// a high one shows that few are left.
    #[must_use]
    pub fn allows_descriptor(&self, number: usize) -> bool {
        number < self.files - LAST_FILES.min(self.files / 4)
    }

    /// Describes the problem if the limit of open files is too low for `output.subscribers_max`.
    #[must_use]
    pub fn shortage(&self) -> Option<String> {
        let Self { subscribers, wanted, files, .. } = *self;
        let needed = self.reserve + wanted + SPARE_CONNECTIONS;
        (subscribers < wanted).then(|| {
            format!(
                "the limit of {files} open files allows {subscribers} subscribers, but \
                 output.subscribers_max is {wanted}; raise the soft and the hard limit to {needed}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_get_only_the_files_that_the_node_does_not_need() {
        for (wanted, files, subscribers, connections) in [
            (256, 1024, 256, 384),
            (2000, 1024, 384, 512),
            (2000, 2640, 2000, 2128),
            (256, 256, 48, 64),
            (256, usize::MAX, 256, 384),
            (256, 0, 0, 0),
        ] {
            let capacity = Capacity::divide(wanted, NODE_FILES, files);
            assert_eq!((capacity.subscribers, capacity.connections), (subscribers, connections));
            assert_eq!(capacity.shortage().is_some(), subscribers < wanted);
        }
        let capacity = Capacity::divide(2000, NODE_FILES, 1024);
        assert!(capacity.shortage().unwrap().ends_with("the hard limit to 2640"));
        assert!(capacity.allows_descriptor(959) && !capacity.allows_descriptor(960));
    }
}
