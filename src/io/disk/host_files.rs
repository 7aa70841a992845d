//! Names that the operating system and common tools put into a data directory. A node never reads or removes them.

/// The event file in a data directory.
pub const EVENTS_NAME: &str = "events.jsonl";
/// The previous event file, after the node has rotated it.
pub const EVENTS_ASIDE_NAME: &str = "events.1.jsonl";

/// Whether a directory entry belongs to the host and not to the node.
pub(super) fn is_host_file(name: &str) -> bool {
    name.starts_with('.') || name == "lost+found" || name == "nohup.out" || is_rotated_events(name)
}

/// Matches logrotate's numbered, dated and compressed names, with the suffix before or after `.jsonl`.
fn is_rotated_events(name: &str) -> bool {
    let Some(rest) = name.strip_prefix("events") else { return false };
    rest.starts_with(['.', '-', '_'])
        && rest.contains(".jsonl")
        && ![EVENTS_NAME, EVENTS_ASIDE_NAME].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_files_and_rotated_events_match() {
        let rotated = ["events.jsonl.1", "events.jsonl-20260101.gz", "events.2.jsonl"];
        for name in [".keep", ".snapshot", "lost+found", "nohup.out"].iter().chain(&rotated) {
            assert!(is_host_file(name), "{name}");
        }
        for name in [EVENTS_NAME, EVENTS_ASIDE_NAME, "events.txt", "node.state", "notes.jsonl"] {
            assert!(!is_host_file(name), "{name}");
        }
    }
}
