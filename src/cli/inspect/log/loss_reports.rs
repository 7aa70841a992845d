//! Finds how many quarantined entries had been acknowledged. The files do not record that; the node's Q-1122 events do.

use std::path::Path;

use serde_json::Value;

use quorate_admin::telemetry::event_reader::EventReader;
use quorate_base::frame::loss::Loss;

/// The `file` of an event about whole segments, which names no single file.
const WHOLE_SEGMENTS: &str = "quarantine/";

/// The details of one Q-1122 event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    file: String,
    first: u64,
    last: u64,
    /// Acknowledged entries. They are the first entries of the range.
    promised: u64,
}

/// Reads the Q-1122 events of a data directory. Missing or unreadable events yield no reports.
pub fn read(data_directory: &Path) -> Vec<Report> {
    let Ok(mut events) = EventReader::open(data_directory) else { return Vec::new() };
    let lines = core::iter::from_fn(|| events.next_line().ok().flatten());
    lines.filter(|line| line.contains("Q-1122")).filter_map(|line| parse(&line)).collect()
}

fn parse(line: &str) -> Option<Report> {
    let event: Value = serde_json::from_str(line).ok()?;
    let details = &event["details"];
    let number = |key: &str| details[key].as_u64();
    Some(Report {
        file: details["file"].as_str()?.to_owned(),
        first: number("first")?,
        last: number("last")?,
        promised: number("promised_entries")?,
    })
}

/// The acknowledged entries in the file that a truncation saved as `quarantine/<name>`. `None` if no event matches.
pub fn promised_in_cut(reports: &[Report], name: &str, loss: &Loss) -> Option<u64> {
    let report =
        reports.iter().rfind(|report| report.file.strip_prefix(WHOLE_SEGMENTS) == Some(name))?;
    let (first, last) = loss.sequences?;
    ((first.0, last.0) == (report.first, report.last)).then_some(report.promised)
}

/// The acknowledged entries in one of the `segments` that were moved to quarantine whole, in log order.
///
/// Returns `None` unless the segments form one unbroken log and exactly one event describes the end of that log. Otherwise the
/// files cannot be attributed to an event.
pub fn promised_in_segment(reports: &[Report], segments: &[&Loss], loss: &Loss) -> Option<u64> {
    let ranges: Vec<_> = segments.iter().filter_map(|segment| segment.sequences).collect();
    let unbroken = ranges.windows(2).all(|pair| pair[0].1.0.checked_add(1) == Some(pair[1].0.0));
    let (start, end) = (ranges.first()?.0.0, ranges.last()?.1.0);
    let mut matching = reports.iter().filter(|report| {
        report.file == WHOLE_SEGMENTS && report.first >= start && report.last == end
    });
    let report = matching.next().filter(|_| unbroken && matching.next().is_none())?;
    // Entries before the event's range were known to be committed.
    let promised_end = report.first.saturating_add(report.promised);
    Some(promised_end.saturating_sub(loss.sequences?.0.0).min(loss.entries))
}

#[cfg(test)]
mod tests {
    use quorate_base::types::Sequence;

    use super::*;

    fn loss(first: u64, last: u64) -> Loss {
        let sequences = Some((Sequence(first), Sequence(last)));
        Loss { entries: last - first + 1, sequences, ..Loss::default() }
    }

    fn report(file: &str, first: u64, last: u64, promised: u64) -> Report {
        Report { file: file.to_owned(), first, last, promised }
    }

    #[test]
    fn cut_file_needs_an_event_with_its_name_and_its_entries() {
        let reports = [report("quarantine/a", 5, 9, 3), report("quarantine/b", 5, 9, 0)];
        assert_eq!(promised_in_cut(&reports, "a", &loss(5, 9)), Some(3));
        assert_eq!(promised_in_cut(&reports, "b", &loss(5, 9)), Some(0));
        assert_eq!(promised_in_cut(&reports, "c", &loss(5, 9)), None);
        assert_eq!(promised_in_cut(&reports, "a", &loss(5, 12)), None);
    }

    #[test]
    fn whole_log_count_is_split_over_its_segments() {
        let segments = [&loss(1, 10), &loss(11, 20), &loss(21, 30)];
        let reports = [report(WHOLE_SEGMENTS, 1, 30, 14)];
        let promised = segments.map(|loss| promised_in_segment(&reports, &segments, loss));
        assert_eq!(promised, [Some(10), Some(4), Some(0)]);
    }

    #[test]
    fn segments_of_two_discarded_logs_are_not_attributed() {
        let (old, new) = (loss(1, 10), loss(1, 30));
        let newest = report(WHOLE_SEGMENTS, 1, 30, 0);
        assert_eq!(promised_in_segment(core::slice::from_ref(&newest), &[&old, &new], &old), None);
        let both = [report(WHOLE_SEGMENTS, 1, 30, 30), newest];
        assert_eq!(promised_in_segment(&both, &[&new], &new), None);
    }
}
