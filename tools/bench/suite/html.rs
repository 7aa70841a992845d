//! The report of a suite: one page with the table, each run's charts, and each host's checks.

use std::path::Path;

use quorate_inspect::bench::svg::escape;

use super::saved::{Machine, Measured, Saved};
use super::steps::Step;
use super::table;
use crate::page;

/// `out` has the directories of the runs.
pub(super) fn report(saved: &Saved, out: &Path) -> String {
    let mut parts = vec![element("p", &table::conditions(saved).join(" "))];
    let rows = table::rows(saved);
    if !rows.is_empty() {
        parts.push(format!(
            "<table><tr>{}</tr>",
            table::HEAD.map(|cell| element("th", cell)).concat()
        ));
        for [name, cells @ ..] in rows {
            let cells = cells.map(|cell| element("td", &cell)).concat();
            parts.push(format!("<tr>{}{cells}</tr>", element("th", &name)));
        }
        parts.push("</table>".to_owned());
    }
    parts.push(element("p", &table::notes(saved).join(" ")));
    parts.extend(table::faults(saved).iter().map(|why| page::invalid(why)));
    parts.push(element("h2", "Runs"));
    parts.extend(saved.runs.iter().map(|(step, measured)| run(*step, measured, out)));
    parts.push(element("h2", "Hosts"));
    parts.extend(saved.machines().map(host));
    parts.push(element("h2", "CRC-32C of the programs"));
    let checksums = saved.checksums.iter().map(|(name, checksum)| format!("{checksum}  {name}"));
    parts.push(element("pre", &checksums.collect::<Vec<_>>().join("\n")));
    page::document("quorate-bench suite", &parts.join("\n"))
}

fn run(step: Step, measured: &Measured, out: &Path) -> String {
    let dir = out.join(step.name());
    let state = measured.figures().err().unwrap_or("valid");
    let charts = page::section(&dir).unwrap_or_else(|_| element("p", "This run has no files."));
    let printed = std::fs::read_to_string(dir.join("run.txt")).unwrap_or_default();
    details(&format!("{} ({state})", step.title()), &(charts + &element("pre", &printed)))
}

fn host(host: &Machine) -> String {
    let findings = host.doctor.lines().last().unwrap_or_default();
    let summary = format!("{}: {}; {findings}", host.name, host.hardware());
    details(&summary, &element("pre", &host.doctor))
}

fn details(summary: &str, html: &str) -> String {
    format!("<details>{}\n{html}</details>", element("summary", summary))
}

fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>", escape(text))
}
