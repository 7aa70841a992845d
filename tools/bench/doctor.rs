//! `doctor`: checks whether this host is tuned for low latency, and suggests fixes.

use quorate::runtime::doctor::Verdict;
use quorate::runtime::doctor::host::{HostCheck, HostInfo, check_host};
use serde_json::{Value, json};

use crate::environment::Environment;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench doctor
  quorate-bench doctor --json | tail -n 1")]
pub(crate) struct DoctorArgs {
    /// Also print the result as one JSON object on the last line
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand. Returns whether the host has no finding.
pub(crate) fn run(args: &DoctorArgs) -> bool {
    let checks = check_host(&HostInfo::watch());
    println!("quorate-bench doctor: {}", Environment::read().to_text());
    for check in &checks {
        print!("{}", to_text(check));
    }
    let findings = checks.iter().filter(|check| check.verdict == Verdict::Finding).count();
    println!("findings: {findings}");
    if args.json {
        let checks: Vec<_> = checks.iter().map(to_json).collect();
        println!("{}", json!({ "verb": "doctor", "findings": findings, "checks": checks }));
    }
    findings == 0
}

/// One line per check. Unless it is good, the wanted value follows, and for a finding the effect and fix.
fn to_text(check: &HostCheck) -> String {
    let rows = [("wanted", &*check.wanted), ("effect", check.effect), ("fix", &check.fix)];
    let shown = match check.verdict {
        Verdict::Good => &rows[..0],
        Verdict::Unknown => &rows[..1],
        _ => &rows[..],
    };
    let head = format!("{:<8} {:<19} {}\n", check.verdict.name(), check.name, check.value);
    shown.iter().fold(head, |text, (key, row)| format!("{text}{:28} {key:<6}  {row}\n", ""))
}

fn to_json(check: &HostCheck) -> Value {
    json!({
        "name": check.name,
        "verdict": check.verdict.name(),
        "value": check.value,
        "wanted": check.wanted,
        "effect": check.effect,
        "fix": check.fix,
    })
}
