//! Follows the tutorials as a reader would: in an empty directory, with a shell and Cargo.
//!
//! A `sh` block is run. A `rust` block is written to the file named last in the text before it. The lines of a `text` block
//! must appear, in order, in the output. The first run compiles the library again.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/hot_tiers.rs"]
mod hot_tiers;
#[path = "../support/programs.rs"]
mod programs;
#[path = "../support/releases.rs"]
mod releases;

use std::fmt::Write;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, iter};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Seconds that a script may take, including the build on a busy host.
const DEADLINE: &str = "1200";

#[test]
fn cluster_tutorial_works() {
    follow_current_and_released(&["docs/tutorial/run-a-cluster.md"]);
}

#[test]
fn service_tutorials_work() {
    follow_current_and_released(&[
        "docs/tutorial/write-a-service.md",
        "docs/tutorial/replicate-a-service.md",
    ]);
}

/// Follows today's pages, and then those of the last release, unless they have the same steps and output.
fn follow_current_and_released(paths: &[&str]) {
    let commit = releases::followed();
    let mut current = Script::default();
    let mut released = Script::default();
    for path in paths {
        current = current.follow(&page(path));
        released = released.follow(&releases::read(&commit, path));
    }
    current.run();
    let works = released == current || std::panic::catch_unwind(|| released.run()).is_ok();
    let is_corrected = paths.iter().any(|path| releases::is_corrected(&commit, path));
    assert_eq!(works, !is_corrected, "{paths:?} of {commit}; see tests/compat/corrections.txt");
}

#[test]
fn tutorial_shows_the_ledger_example() {
    assert!(
        page("docs/tutorial/write-a-service.md")
            .contains(&page("tools/examples/ledger/service.rs"))
    );
}

#[test]
fn raw_service_how_to_works() {
    Script::default().follow(&page("src/engine/machine/service/guide.md")).run();
}

#[test]
fn fix_how_to_works() {
    if !programs::installed("javac") || !programs::installed("mvn") {
        return;
    }
    // Above the ports that `init` chooses, and below Linux's ephemeral ports.
    let free =
        (32_000..32_768_u16).rev().filter(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok());
    let mut text = page("docs/how-to/accept-fix.md");
    for (shown, port) in ["7100", "7101", "7102", "7301", "7302"].into_iter().zip(free) {
        text = text.replace(shown, &port.to_string());
    }
    let mut script = Script::default().follow(&text);
    script.shell("venue --help | grep '^  fix-gateway  *Accept or dial FIX sessions'\n");
    script.run();
}

#[test]
fn router_how_to_works() {
    // Below the ports of the other FIX page.
    let free =
        (32_000..32_700_u16).rev().filter(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok());
    // The examples as the tests have built them.
    let mut text = page("docs/how-to/connect-to-a-venue.md")
        .replace(
            "--release -p quorate --example exchange --example router",
            "--profile test --examples",
        )
        .replace("/release/", "/debug/");
    // Other tests try those settings against mocks.
    text.truncate(text.find("## Settings for some venues").unwrap());
    let shown = ["7100", "7110", "7120", "7121", "7122", "7301"];
    for (shown, port) in shown.into_iter().zip(free) {
        text = text.replace(&format!(":{shown}"), &format!(":{port}"));
    }
    let mut script = Script::default();
    // After an election, a dead gateway's session lasts ten leader timeouts longer.
    script.shell("export QUORATE_TIMING_LEADER_TIMEOUT_MS=800\n");
    script.follow(&text).run();
}

#[test]
fn readme_example_keeps_its_state() {
    let example = section(&page("README.md"), "Write a service");
    Script::package("readme").follow(&example).run();
}

#[test]
fn custom_environment_example_runs() {
    let example = page("src/api/environment.md");
    let mut script = Script::package("environment").follow(&example);
    script.shell("cargo run --quiet\n");
    script.run();
}

#[test]
#[should_panic(expected = "the output lacks \"one\"")]
fn output_that_differs_from_the_page_fails() {
    Script::default().follow("```sh\necho one; echo two\n```\n```text\ntwo\none\n```\n").run();
}

#[test]
#[should_panic(expected = "the script failed")]
fn failing_command_fails() {
    Script::default().follow("```sh\nfalse\ntrue\n```\n").run();
}

fn page(path: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

fn section(page: &str, heading: &str) -> String {
    page.split("\n## ").find(|section| section.starts_with(heading)).unwrap().to_owned()
}

#[derive(Default, PartialEq)]
struct Script {
    commands: String,
    expected: Vec<String>,
}

impl Script {
    /// Starts in a new package that depends on Quorate as the installation page describes.
    fn package(name: &str) -> Self {
        let mut script = Self::default();
        script.shell(&format!("cargo new {name}\ncd {name}\n"));
        script.follow(&section(&page("docs/install.md"), "Library"))
    }

    fn follow(mut self, markdown: &str) -> Self {
        let parts: Vec<_> = markdown.split("```").collect();
        assert!(parts.len() > 2, "the page has no code blocks");
        for pair in parts.chunks_exact(2) {
            match pair[1].split_once('\n').unwrap() {
                ("sh", commands) => self.shell(commands),
                ("text", output) => self.expected.extend(output.lines().map(str::to_owned)),
                ("rust" | "rust,ignore" | "rust,no_run", code) => {
                    let file = pair[0].rsplit('`').nth(1).unwrap();
                    let folder = Path::new(file).parent().unwrap().display();
                    writeln!(self.commands, "mkdir -p {folder}\ncat > {file} <<'EOF'\n{code}EOF")
                        .unwrap();
                }
                (language, _) => panic!("cannot follow a {language:?} block"),
            }
        }
        self
    }

    fn shell(&mut self, commands: &str) {
        // The project's lock file selects crates that are already downloaded.
        let offline = commands
            .replace("cargo add quorate", "cp \"$CHECKOUT/Cargo.lock\" .\ncargo add quorate");
        // With all features from the start, one build of the library serves all steps.
        let shared = offline
            .replace("--features main,fix\n", "--features main\n")
            .replace("--features main\n", "--features main,fix,sim\n");
        self.commands.push_str(&shared);
    }

    fn run(&self) {
        let folder = tempfile::tempdir().unwrap();
        share_profile(folder.path());
        let log = tempfile::NamedTempFile::new().unwrap();
        let output = File::options().append(true).open(&log).unwrap();
        let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap().to_owned();
        let path = env::var_os("PATH").unwrap();
        let path = env::join_paths(iter::once(programs).chain(env::split_paths(&path))).unwrap();
        let mut shell = programs::outside_cargo("timeout")
            .args([DEADLINE, "bash", "-e", "-o", "pipefail", "-c", &self.commands])
            .current_dir(&folder)
            .env("PATH", path)
            .env("CHECKOUT", ROOT)
            .env("CARGO_NET_OFFLINE", "true")
            .env("CARGO_TARGET_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap())
            // A busy host must not cause elections.
            .env("QUORATE_TIMING_LEADER_TIMEOUT_MS", "2000")
            .env("QUORATE_TIMING_SESSION_TIMEOUT_MIN_MS", "4000")
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .process_group(0)
            .spawn()
            .unwrap();
        let status = shell.wait().unwrap();
        if !status.success() {
            // The script's background nodes are still in its process group.
            let group = format!("-{}", shell.id());
            Command::new("kill").args(["-KILL", "--", &group]).output().unwrap();
            hot_tiers::remove_below(folder.path());
        }
        let output = fs::read_to_string(&log).unwrap();
        assert!(status.success(), "the script failed with {status}:\n{output}");
        let mut lines = output.lines();
        for expected in &self.expected {
            assert!(lines.any(|line| line == expected), "the output lacks {expected:?}:\n{output}");
        }
    }
}

/// Gives the packages below `folder` the project's `dev` profile, so that they reuse its compiled dependencies.
fn share_profile(folder: &Path) {
    let manifest: toml::Table = page("Cargo.toml").parse().unwrap();
    let dev = &manifest["profile"]["dev"];
    fs::create_dir(folder.join(".cargo")).unwrap();
    fs::write(folder.join(".cargo/config.toml"), format!("[profile]\ndev = {dev}\n")).unwrap();
}
