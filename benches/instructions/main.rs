//! Counts the instructions and the copied bytes of the hottest operations, and compares them with
//! `docs/internals/measuring.md`.
//!
//! `cargo count` prints the counts. `--check` exits with 1 if one exceeds its documented value by more than 3 %, and `--plant 10`
//! exits with 1 if a 10 % increase would go unnoticed. Counts depend on the compiler, so with another one nothing is compared.
//!
//! Each operation runs in its own process under callgrind, which counts only inside [`counted`]. The operations use no clock,
//! threads or randomness, so the counts are repeatable.

mod copies;
mod dialled;
mod group;
#[allow(dead_code, unused_imports, clippy::similar_names)] // without a harness, its tests are left out
#[path = "../../tools/examples/exchange/market/mod.rs"]
mod market;
mod memory;
mod numbering;
mod operations;
mod orders;
mod payments;
#[allow(dead_code)] // only its orders are counted
#[path = "../../tools/examples/router/service/mod.rs"]
mod router;
mod transfers;

/// The router signs no Logon here, because there is no gateway.
mod logon {
    pub(crate) fn sign(_: &mut quorate::fix::Logon) -> Result<(), quorate::fix::LogonError> {
        Err("no gateway runs in this benchmark".into())
    }
}

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::process::{Command, ExitCode};

use copies::COPYING;
use operations::{OPERATIONS, Operation};

/// How far a count may exceed the documented one, in percent. A lower count passes.
const TOLERANCE_PERCENT: f64 = 3.0;
/// Smaller changes are not printed.
const TOLD_PERCENT: f64 = 1.0;
/// The page with the figures.
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/internals/measuring.md");
/// Begins the line of the page that names the compiler.
const COUNTED_WITH: &str = "Counted with ";
const USAGE: &str = "usage: cargo count [--check | --plant PERCENT | --run OPERATION TIMES]";

/// Everything that counts happens in here. Callgrind is told this name.
#[inline(never)]
fn counted<T>(work: impl FnOnce() -> T) -> T {
    // A tail call would remove this function from the stack, where DHAT looks for it.
    std::hint::black_box(work())
}

fn main() -> ExitCode {
    // Cargo adds a word of its own.
    let words: Vec<_> = env::args().skip(1).filter(|word| word != "--bench").collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let done = match words[..] {
        [] => compare(0, &|_| true),
        ["--check"] => compare(0, &|growth| growth <= TOLERANCE_PERCENT),
        ["--plant", percent] => match percent.parse() {
            Ok(percent) => compare(percent, &|growth| growth > TOLERANCE_PERCENT),
            Err(error) => Err(format!("--plant {percent}: {error}")),
        },
        ["--run", name, times] => run(name, times).map(|()| true),
        _ => Err(USAGE.to_owned()),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("instructions: {why}");
            ExitCode::from(2)
        }
    }
}

fn all_operations() -> impl Iterator<Item = &'static Operation> {
    OPERATIONS.iter().chain(COPYING)
}

/// What callgrind runs: one operation, so many times.
fn run(name: &str, times: &str) -> Result<(), String> {
    let operation = all_operations().find(|operation| operation.name == name);
    let operation = operation.ok_or_else(|| format!("unknown operation {name:?}"))?;
    (operation.run)(times.parse().map_err(|error| format!("{times:?}: {error}"))?);
    Ok(())
}

/// Counts all operations, `planted` percent more of each than are said to have been done. Returns whether all growths are
/// `good`, as far as the page's figures are of this compiler.
fn compare(planted: u64, good: &dyn Fn(f64) -> bool) -> Result<bool, String> {
    let page = std::fs::read_to_string(PAGE).map_err(|error| format!("{PAGE}: {error}"))?;
    let known = Known::parse(&page)?;
    let compiler = compiler();
    println!("{COUNTED_WITH}{compiler}.\n\n| Operation | Instructions | Work |\n|---|---:|---|");
    let (mut all_good, mut changes) = (true, Vec::new());
    // A new operation is reported last, so that the whole table is there to be copied.
    let mut missing = None;
    for operation in all_operations() {
        if operation.name == COPYING[0].name {
            println!("\n| Operation | Copied bytes | Work |\n|---|---:|---|");
        }
        let count = operation.count(planted)?;
        println!("| `{}` | {count:.0} | {} |", operation.name, operation.what);
        let Some(before) = known.counts.get(operation.name) else {
            missing = Some(operation.name);
            continue;
        };
        let growth = (count / before - 1.0) * 100.0;
        if known.compiler == compiler {
            all_good &= good(growth);
            if growth.abs() >= TOLD_PERCENT || !good(growth) {
                changes.push(format!("`{}`: {growth:+.1} %", operation.name));
            }
        }
    }
    if let Some(name) = known.counts.keys().find(|name| all_operations().all(|o| o.name != *name)) {
        return Err(format!("{PAGE} has a row `{name}`, but there is no such operation"));
    }
    println!("\n{}", changes.join("\n"));
    if known.compiler != compiler {
        println!("NOT COMPARED: the documented counts are for {}", known.compiler);
    } else if !all_good && planted > 0 {
        println!("*** the planted {planted} % increase was not detected");
    } else if !all_good {
        println!(
            "*** more than {TOLERANCE_PERCENT} % slower. If that is intended, copy these rows into {PAGE} and explain it in the commit"
        );
    }
    missing.map_or(Ok(all_good), |name| Err(format!("{PAGE} has no row `{name}`")))
}

/// What the page says.
struct Known {
    compiler: String,
    counts: BTreeMap<String, f64>,
}

impl Known {
    /// The line that names the compiler, and the rows of the tables after it.
    fn parse(page: &str) -> Result<Self, String> {
        let mut lines = page.lines().skip_while(|line| !line.starts_with(COUNTED_WITH));
        let compiler = lines.next().and_then(|line| line.strip_prefix(COUNTED_WITH));
        let compiler = compiler.ok_or_else(|| format!("{PAGE} has no line {COUNTED_WITH:?}"))?;
        let rows = lines.filter(|line| line.starts_with("| `"));
        let row = |line: &str| {
            let mut cells = line.split('|').map(str::trim).skip(1);
            let name = cells.next()?.trim_matches('`').to_owned();
            Some((name, cells.next()?.parse().ok().filter(|&count: &f64| count > 0.0)?))
        };
        let counts = rows
            .map(|line| row(line).ok_or_else(|| format!("{PAGE}: cannot parse the row {line}")));
        let counts = counts.collect::<Result<_, _>>()?;
        Ok(Self { compiler: compiler.trim_end_matches('.').to_owned(), counts })
    }
}

/// What the number of instructions depends on besides the code: checksums and copies use what the CPU has.
fn compiler() -> String {
    #[cfg(target_arch = "x86_64")]
    let wide = if std::is_x86_feature_detected!("avx2") { " with AVX2" } else { "" };
    #[cfg(not(target_arch = "x86_64"))]
    let wide = "";
    format!("{} for {}{wide}", env!("QUORATE_COMPILER"), env::consts::ARCH)
}

impl Operation {
    /// The instructions or the copied bytes of one of them.
    fn count(&self, planted: u64) -> Result<f64, String> {
        let program = env::current_exe().map_err(|error| error.to_string())?;
        let times = self.times + self.times * planted / 100;
        let counts_bytes = COPYING.iter().any(|operation| operation.name == self.name);
        let report = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
        let mut valgrind = Command::new("valgrind");
        if counts_bytes {
            valgrind.args(["--tool=dhat", "--mode=copy", "--num-callers=30"]);
            valgrind.arg(format!("--dhat-out-file={}", report.path().display()));
        } else {
            valgrind.args(["--tool=callgrind", "--toggle-collect=*counted*"]);
            valgrind.arg("--callgrind-out-file=/dev/null");
        }
        let output = valgrind
            .arg(&program)
            .args(["--run", self.name, &times.to_string()])
            .output()
            .map_err(|error| format!("valgrind (Debian: valgrind) does not start: {error}"))?;
        let said = String::from_utf8_lossy(&output.stderr);
        let collected = if counts_bytes {
            copies::counted_bytes(report.path())
        } else {
            said.lines().find_map(|line| line.split_once("Collected : ")?.1.parse().ok())
        };
        let collected: Option<f64> = collected.filter(|&count| count > 0.0);
        match collected.filter(|_| output.status.success()) {
            Some(collected) => Ok(collected / self.times as f64),
            None => {
                Err(format!("valgrind {} {}: {said}", Path::new(&program).display(), self.name))
            }
        }
    }
}
