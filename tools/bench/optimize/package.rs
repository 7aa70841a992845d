//! The three builds of a user's package. `cargo-pgo` makes the instrumented and the guided one.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

use clap::ArgGroup;
use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use serde_json::Value;

use super::build_target;
use crate::scratch::Scratch;

const BUILD: &str = "Build";
const PROFDATA: &str = "llvm-profdata";

/// The flags that are passed on to Cargo.
#[derive(Clone, Debug, clap::Args)]
#[command(group = ArgGroup::new("target").args(["bin", "example"]).required(true))]
pub(super) struct Selection {
    /// Build this program of the package in the current directory
    #[arg(long, value_name = "NAME", help_heading = BUILD)]
    bin: Option<String>,
    /// Build this example instead
    #[arg(long, value_name = "NAME", help_heading = BUILD)]
    example: Option<String>,
    /// Take it from this package of the workspace
    #[arg(long, value_name = "NAME", help_heading = BUILD)]
    package: Option<String>,
    /// Turn on these Cargo features
    #[arg(long, value_name = "NAMES", help_heading = BUILD)]
    features: Option<String>,
    /// Turn off the default features
    #[arg(long, help_heading = BUILD)]
    no_default_features: bool,
}

impl Selection {
    fn words(&self) -> Vec<String> {
        let values = [
            ("--bin", &self.bin),
            ("--example", &self.example),
            ("--package", &self.package),
            ("--features", &self.features),
        ];
        let given = values.iter().filter_map(|(flag, it)| Some(format!("{flag}={}", it.as_ref()?)));
        given.chain(self.no_default_features.then(|| "--no-default-features".to_owned())).collect()
    }

    fn name(&self) -> &str {
        self.bin.as_deref().or(self.example.as_deref()).unwrap_or_default()
    }
}

pub(super) struct Package<'a> {
    selection: &'a Selection,
    /// Cargo's target directory.
    target: PathBuf,
    /// The compiler's name for this platform.
    host: String,
    /// The platform in `build.target`. All builds name it, because `cargo-pgo` ignores that setting.
    configured: Option<String>,
}

impl<'a> Package<'a> {
    /// Finds the package of the current directory, and checks that the tools for its builds are there.
    pub(super) fn find(selection: &'a Selection) -> Result<Self, Failure> {
        let metadata = output_of("cargo", &["metadata", "--no-deps", "--format-version=1"])?;
        let metadata: Value = serde_json::from_str(&metadata).unwrap_or_default();
        let target = metadata["target_directory"].as_str();
        let target = target.ok_or_else(|| Failure::failed("Cargo names no target directory"))?;
        let compiler = output_of("rustc", &["-vV"])?;
        let fact = |key: &str| {
            let value = compiler.lines().find_map(|line| line.strip_prefix(key));
            value.ok_or_else(|| Failure::failed(format!("`rustc -vV` has no line `{key}`")))
        };
        if output_of("cargo", &["pgo", "--help"]).is_err() {
            let missing = Failure::failed("cargo-pgo is not installed");
            return Err(missing.hint("Run `cargo install --locked cargo-pgo`."));
        }
        check_profdata(fact("LLVM version: ")?)?;
        let host = fact("host: ")?.to_owned();
        let configured = build_target::find(&host)?;
        Ok(Self { selection, target: target.into(), host, configured })
    }

    /// The directory to which the instrumented program writes.
    pub(super) fn profiles(&self) -> PathBuf {
        self.target.join("pgo-profiles")
    }

    pub(super) fn build_instrumented(&self, keeps_profile: bool) -> Result<PathBuf, Failure> {
        let keep = keeps_profile.then_some("--keep-profiles");
        let words: Vec<_> = ["pgo", "build"].into_iter().chain(keep).chain(["--"]).collect();
        self.build(&words, Some(&self.host))
    }

    /// A temporary directory from which programs can run.
    pub(super) fn scratch(&self) -> Result<Scratch, Failure> {
        Scratch::new(&self.target)
    }

    /// Returns a copy in `aside`, because with `build.target` all three builds write the same file.
    pub(super) fn build_guided(&self, aside: &Scratch) -> Result<PathBuf, Failure> {
        let built = self.build(&["pgo", "optimize", "build", "--"], Some(&self.host))?;
        let folder = aside.path().join("guided");
        let copy = folder.join(self.selection.name());
        let copied = fs::create_dir(&folder).and_then(|()| fs::copy(built, &copy));
        copied.map_err(|error| Failure::file(&copy, error))?;
        Ok(copy)
    }

    pub(super) fn build_plain(&self) -> Result<PathBuf, Failure> {
        self.build(&["build", "--release"], None)
    }

    /// Copies the guided program to a place that never holds an instrumented or an unchecked one.
    pub(super) fn keep(&self, guided: &Path) -> Result<PathBuf, Failure> {
        let folder = self.target.join("guided");
        let kept = folder.join(self.selection.name());
        let copy = || -> io::Result<()> {
            let partial = folder.join(".partial");
            fs::create_dir_all(&folder)?;
            fs::copy(guided, &partial)?;
            fs::rename(&partial, &kept)
        };
        copy().map_err(|error| Failure::file(&kept, error))?;
        Ok(kept)
    }

    /// Runs Cargo, and returns the program. `implied` is the platform that these words pass to Cargo by default.
    fn build(&self, words: &[&str], implied: Option<&str>) -> Result<PathBuf, Failure> {
        let mut command = Command::new("cargo");
        command.args(words).args(self.selection.words());
        command.args(self.configured.iter().flat_map(|platform| ["--target", platform]));
        // Otherwise cargo-pgo tells the user to run the program, which the training does.
        command.env("RUST_LOG", "error").stdout(Stdio::from(io::stderr()));
        let name = format!("cargo {}", words[..2].join(" "));
        let status = command.status().map_err(Failure::host(&name))?;
        if !status.success() {
            return Err(Failure::during(&name, status));
        }
        let release = if self.selection.example.is_some() { "release/examples" } else { "release" };
        let folder = self.target.join(self.configured.as_deref().or(implied).unwrap_or_default());
        let program = folder.join(release).join(self.selection.name());
        if !program.is_file() {
            let missing = Failure::file(&program, format!("`{name}` did not write this file"));
            return Err(missing
                .hint("If an included file sets `build.target`, set CARGO_BUILD_TARGET too."));
        }
        Ok(program)
    }
}

fn output_of(program: impl AsRef<Path>, words: &[&str]) -> Result<String, Failure> {
    let program = program.as_ref();
    let name = format!("{} {}", program.display(), words.join(" "));
    let output = launcher::run(&name, Command::new(program).args(words))?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

/// Finds the tool where `cargo-pgo` will. It reads only the profiles of its own major version of LLVM.
fn check_profdata(llvm: &str) -> Result<(), Failure> {
    let major = llvm.split('.').next().unwrap_or(llvm);
    let advice = format!(
        "Run `rustup component add llvm-tools`, or put the {PROFDATA} of LLVM {major} first on the PATH."
    );
    let libraries = output_of("rustc", &["--print", "target-libdir"])?;
    let of_rustup = Path::new(libraries.trim()).with_file_name("bin");
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = [of_rustup].into_iter().chain(env::split_paths(&path));
    let found = folders.map(|folder| folder.join(PROFDATA)).find(|tool| tool.is_file());
    let Some(tool) = found else {
        return Err(Failure::failed(format!("{PROFDATA} is not installed")).hint(advice));
    };
    let version = output_of(&tool, &["--version"]).unwrap_or_default();
    if !version.contains(&format!("LLVM version {major}.")) {
        let why = format!("this is not of LLVM {major}, which the compiler uses");
        return Err(Failure::file(&tool, why).hint(advice));
    }
    Ok(())
}
