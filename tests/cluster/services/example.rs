//! Groups whose nodes run one of the programs in `tools/examples`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Once;

use crate::group::{Group, err, leads, out, quorate_at};

/// An example program that is built on `quorate::main`.
#[derive(Clone, Copy)]
pub(crate) struct Example(pub(crate) &'static str);

pub(crate) const LEDGER: Example = Example("ledger");
pub(crate) const LEDGER_V2: Example = Example("ledger_v2");

impl Example {
    /// Cargo builds no examples for `--test NAME`, so the first call builds them.
    pub(crate) fn path(self) -> PathBuf {
        static BUILD: Once = Once::new();
        let profile = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
        BUILD.call_once(|| {
            let name = profile.file_name().unwrap().to_str().unwrap();
            let mut cargo = crate::programs::outside_cargo(env!("CARGO"));
            cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
            cargo.args(["build", "--examples"]);
            // The same profile and features as this test, so that the library is not built again.
            cargo.args(["--profile", if name == "debug" { "test" } else { name }]);
            if !cfg!(all(feature = "fix", feature = "sim", feature = "tracing")) {
                cargo.args(["--package", "quorate"]);
            }
            cargo.args(cfg!(feature = "fix").then_some("--features=fix"));
            cargo.args(cfg!(feature = "sim").then_some("--features=sim"));
            cargo.args(cfg!(feature = "tracing").then_some("--features=tracing"));
            // A cross-build has one more folder, which is named after its target.
            let levels = if std::env::var_os("CARGO_BUILD_TARGET").is_some() { 2 } else { 1 };
            let target = profile.ancestors().nth(levels).unwrap();
            let output = cargo.arg("--target-dir").arg(target).output().unwrap();
            assert!(output.status.success(), "{}", err(&output));
        });
        profile.join("examples").join(self.0)
    }

    pub(crate) fn command(self) -> Command {
        quorate_at(&self.path())
    }

    /// Creates a group for this program, and starts nothing.
    pub(crate) fn found(self, nodes: u16, set: &[&str]) -> Group {
        Group::found_with(nodes, "", set, |init, folder| {
            *init = self.command();
            init.args(["init", "--nodes", &nodes.to_string(), "--dir"]);
            init.arg(folder.path().join("group"));
            Vec::new()
        })
    }

    /// Creates a group, starts its nodes with this program, and waits for a leader.
    pub(crate) fn start(self, nodes: u16, set: &[&str]) -> Group {
        let mut group = self.found(nodes, set);
        (0..nodes.into()).for_each(|node| self.start_node(&mut group, node));
        group.wait_until("the group has a leader", |statuses| {
            statuses.iter().all(|status| status["role"] != "none") && statuses.iter().any(leads)
        });
        group
    }

    pub(crate) fn start_node(self, group: &mut Group, node: usize) {
        group.start_node_as(node, self.command(), &[]);
    }

    /// Runs a subcommand with the configuration of `node`, and `input` on stdin.
    pub(crate) fn run(self, group: &Group, node: usize, args: &[&str], input: &str) -> Output {
        let mut command = self.command();
        command.args(args).arg("--config").arg(&group.nodes[node].file);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        std::thread::scope(|scope| {
            // The program may exit without reading its input.
            scope.spawn(move || stdin.write_all(input.as_bytes()));
            child.wait_with_output().unwrap()
        })
    }

    /// Like [`Example::run`], but requires exit code 0 and returns stdout.
    pub(crate) fn ok(self, group: &Group, node: usize, args: &[&str], input: &str) -> String {
        let output = self.run(group, node, args, input);
        assert!(output.status.success(), "{args:?}: {}{}", out(&output), err(&output));
        out(&output)
    }
}
