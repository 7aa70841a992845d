//! `quorate-bench optimize` as a program. Its three builds would take an hour, so a script stands in for the
//! toolchain, and each of its "builds" wraps an example.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

use tempfile::TempDir;

use crate::example::Example;
use crate::program::{code, err, out, shell};
use crate::service::prepare;

const PAYMENTS: &str = "--setup accounts.jsonl --input transfers.jsonl";

/// A node of the instrumented build prints its events into the profile, the last of them when it stops.
const CARGO: &str = r#"#!/bin/sh
echo "$*" >> calls
case "$1 $2" in
  'metadata '*) echo "{\"target_directory\": \"$PWD/target\"}"; exit ;;
  'pgo --help') exit ;;
  'pgo build') build=instrumented folder=target/host-linux-gnu/release ;;
  'pgo optimize') build=guided folder=target/host-linux-gnu/release ;;
  *) build=plain folder=target/release ;;
esac
case "$*" in *' --target '*) folder=target/$(echo "$*" | sed 's/.* --target //')/release ;; esac
mkdir -p $folder target/pgo-profiles
cat > $folder/service <<END
#!/bin/sh
echo "$build \$1" >> $PWD/runs
case "$build \$1 $FLAW" in
  'instrumented node ' | 'instrumented node other-hash') exec $EXAMPLE "\$@" 2>> $PWD/target/pgo-profiles/events ;;
  'guided replay other-hash') $EXAMPLE "\$@" | sed 's/"state_hash":"/&0/' ;;
  *) exec $EXAMPLE "\$@" ;;
esac
END
chmod +x $folder/service
"#;
const RUSTC: &str = "#!/bin/sh
if [ $1 = -vV ]; then printf 'host: host-linux-gnu\\nLLVM version: 999.1.0\\n'; else echo $PWD/lib; fi
";

struct Package(TempDir);

impl Package {
    fn new() -> Self {
        let package = Self(TempDir::new().unwrap());
        prepare(package.path());
        fs::create_dir(package.path().join("tools")).unwrap();
        package.install("cargo", CARGO);
        package.install("rustc", RUSTC);
        package.install("llvm-profdata", "#!/bin/sh\necho LLVM version 999.1.2");
        package
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn install(&self, name: &str, script: &str) {
        let path = self.path().join("tools").join(name);
        fs::write(&path, script).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn optimize(&self, example: &'static str, flaw: &str, arguments: &str) -> Output {
        let example = Example(example).path();
        let tools = format!("PATH=$PWD/tools:$PATH EXAMPLE={} FLAW={flaw}", example.display());
        let quick = "--bin service --seconds 0.2 --rounds 1 --transport unicast --idle park";
        shell(self.path(), &format!("{tools} quorate-bench optimize {quick} {arguments}"))
    }

    fn set_build_target(&self, value: &str) {
        fs::create_dir_all(self.path().join(".cargo")).unwrap();
        let text = format!("[build]\ntarget = {value}\n");
        fs::write(self.path().join(".cargo/config.toml"), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path().join(name)).unwrap_or_default()
    }
}

#[test]
fn program_is_trained_on_its_gateways_and_compared() {
    let package = Package::new();
    let dictionary = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/examples/exchange/fix.xml");
    let inputs = r#"echo '{"List": "ACME"}' > symbols
        printf '35=D|11={n}|55=ACME|54=%s|38=100|40=2|44=10\n' 1 2 > fix
        printf 'Enter token={n} side=%s shares=100 symbol=ACME price=100000\n' B S > ouch"#;
    assert!(shell(package.path(), inputs).status.success());
    let loads = format!("--identity operator --setup symbols --fix fix --dictionary {dictionary}");
    let output = package.optimize("exchange", "", &format!("{loads} --ouch ouch"));
    assert_eq!(code(&output), 0, "{}", err(&output));

    let report = out(&output);
    for line in ["--fix     peak", "--ouch    p50", "both builds replay the log to state "] {
        assert!(report.contains(line), "{report}");
    }
    assert!(package.read("target/guided/service").contains("echo \"guided "));
    let runs = package.read("runs");
    for run in ["fix-gateway", "gateway", "snapshot"] {
        assert!(runs.contains(&format!("instrumented {run}\n")), "{runs}");
    }
    assert_eq!(runs.matches("instrumented node").count(), 8, "two clusters, and two restarts");
    assert!(runs.contains("plain replay\nguided replay\n"), "{runs}");
}

#[test]
fn program_whose_builds_disagree_about_a_recorded_log_is_not_kept() {
    let package = Package::new();
    let record = "./payments init --nodes 1 --dir recorded > /dev/null
        export QUORATE_CONFIG=recorded/node-0.toml
        ./payments node --quiet --with-parent $$ &
        ./payments health --wait 1m && ./payments identity issue teller &&
          cat accounts.jsonl transfers.jsonl | ./payments send --credential teller.credential
        sent=$?; kill $!; wait $! && exit $sent";
    let recorded = shell(package.path(), record);
    assert!(recorded.status.success(), "{}", err(&recorded));

    // All builds then write one file, and would agree if the plain one replaced the guided one.
    package.set_build_target("['other-linux-gnu', 'host-linux-musl']");
    let output = package.optimize("payments", "other-hash", "--replay recorded/node-0");
    assert_eq!(package.read("calls").matches(" --target host-linux-musl\n").count(), 3);
    assert_eq!(code(&output), 1, "{}", err(&output));
    assert!(out(&output).contains("The builds disagree"), "{}", out(&output));
    assert!(!package.path().join("target/guided").exists());
}

#[test]
fn useless_training_ends_the_run_before_the_guided_build() {
    for (flaw, arguments, why) in [
        ("no-profile", PAYMENTS, "pgo-profiles: the nodes wrote no profile"),
        ("", "--input transfers.jsonl", "commands were rejected, so the profile would miss"),
    ] {
        let package = Package::new();
        let output = package.optimize("payments", flaw, arguments);
        assert!(code(&output) > 1 && err(&output).contains(why), "{}", err(&output));
        assert!(!err(&output).contains("--allow-rejections"), "that is a flag of `drive`");
        assert!(!package.read("calls").contains("pgo optimize"));
    }
}

#[test]
fn wrong_file_or_flag_is_named_before_any_build() {
    let package = Package::new();
    let dictionary = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/examples/exchange/fix.xml");
    let files = format!(
        "cp {dictionary} fix.xml; echo '35=D|11={{n}}' > fix; echo a,b > table; : > empty; mkdir no-log"
    );
    assert!(shell(package.path(), &files).status.success());
    let refusal = |arguments: &str| {
        let output = package.optimize("payments", "", arguments);
        assert!(code(&output) > 1 && !package.read("calls").contains("build"), "{arguments}");
        err(&output)
    };
    for (arguments, why) in [
        ("--input empty", "empty: contains no command"),
        ("--input table --hex", "table: line 1: expected hexadecimal"),
        ("--input table --service book", "table"),
        ("--input table --service none", "--service"),
        ("--input table --identity 'Desk One'", "--identity"),
        ("--input table --set timing.leader_timeout_ms=soon", "timing.leader_timeout_ms"),
        ("--input table --dir absent", "absent: "),
        ("--ouch table", "table: line 1"),
        ("--fix table --dictionary fix.xml", "table: line 1"),
        ("--fix fix --dictionary table", "table: "),
        ("--fix fix --dictionary fix.xml --transport-dictionary fix.xml", "FIXT"),
        ("--fix fix --dictionary fix.xml --begin-string FIX.4.2", "BeginString"),
        ("--replay no-log", "no-log"),
        ("--replay no-log --sequence 1-1000", "1-1000"),
    ] {
        let text = refusal(arguments);
        assert!(text.contains(why), "{arguments}: {text}");
    }
    package.set_build_target("'other-linux-gnu'");
    assert!(refusal(PAYMENTS).contains("build.target is other-linux-gnu"));
}

#[test]
fn missing_tool_or_input_is_named_before_any_build() {
    let package = Package::new();
    let refusal = |arguments: &str| {
        let output = package.optimize("payments", "", arguments);
        assert!(code(&output) > 1 && !package.read("calls").contains("build"));
        err(&output)
    };
    assert!(refusal("--input absent").contains("absent: No such file"));
    assert!(refusal("--input /dev/null").contains("expected a regular file"));
    package.install("llvm-profdata", "#!/bin/sh\necho LLVM version 14.0.6");
    assert!(refusal(PAYMENTS).contains("llvm-profdata: this is not of LLVM 999"));
    // The host may have one of its own, which is not of that version either.
    fs::remove_file(package.path().join("tools/llvm-profdata")).unwrap();
    assert!(refusal(PAYMENTS).contains("rustup component add llvm-tools"));
    package.install("cargo", &CARGO.replace("'pgo --help') exit", "'pgo --help') exit 101"));
    assert!(refusal(PAYMENTS).contains("cargo install --locked cargo-pgo"));
}
