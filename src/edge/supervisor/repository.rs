//! Checks out commits of the modules' code inside the data directory. The host's clone may be read-only.
//!
//! ```text
//! modules/code/.objects/   a bare repository, with the commits of the clone and of its remotes
//! modules/code/.new/       a checkout that is being written or deleted
//! modules/code/<commit>/   a complete checkout; each module that runs from it holds a shared lock
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::drivers::{Drivers, DriversError};
use super::edits;
use super::output_buffer::cut;
use super::process::SupervisorOptions;
use quorate_io::net::peer::Peer;
use quorate_io::process::end_group;

const FOLDER: &str = "code";
/// Marks a node's checkout that `reload --file` has changed. It is replaced once no location uses it.
pub(super) const PATCHED: &str = ".quorate-patched";
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const SLOW: Duration = Duration::from_secs(5);
const EXIT_CHECK: Duration = Duration::from_millis(5);
/// The most bytes of Git's output in an error.
const REPORT_BYTES_MAX: usize = 1024;
/// The clone may belong to another user: whoever names it in the drivers file already runs its code.
/// Git must leave no background process behind.
const CONFIG: &str = "[include]\npath = /etc/gitconfig\n[safe]\ndirectory = *\n\
    [gc]\nauto = 0\n[maintenance]\nauto = false\n[core]\nfsync = all\n";

#[derive(Debug, thiserror::Error)]
pub(super) enum GitError {
    #[error("invalid commit name {0:?}")]
    Name(String),
    #[error("neither the repository nor its remotes have a commit {0}")]
    Unknown(String),
    #[error("the upstream branch does not continue commit {0}; use `reset` to go there")]
    NotForward(String),
    #[error(transparent)]
    Drivers(#[from] DriversError),
    #[error("the drivers file has no `repository`, so this host's modules run unmanaged code")]
    NoRepository,
    #[error("no driver names the path of `repository`, so no module would use the checkout")]
    Unused,
    #[error(
        "it is a branch, which each host resolves at another time; record it with `location reset`"
    )]
    Branch,
    #[error("cannot run `git`: {0}")]
    Start(#[source] io::Error),
    #[error("git: {0}")]
    Failed(String),
    #[error("cannot write the checkout in the data directory: {0}")]
    File(#[from] io::Error),
}

/// The directory of a commit's checkout. `folder` is the modules' directory.
pub(super) fn checkout_path(folder: &Path, commit: &str) -> Result<PathBuf, GitError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    if commit.is_empty() || commit.starts_with(['-', '.']) || !commit.bytes().all(is_plain) {
        return Err(GitError::Name(commit.into()));
    }
    Ok(std::path::absolute(folder)?.join(FOLDER).join(commit.replace('/', "+")))
}

/// Whether modules can start from this checkout.
pub(super) fn is_complete(checkout: &Path) -> bool {
    checkout.exists() && !edits::are_withdrawn(checkout)
}

/// Has the next [`Repository::prepare`] of a commit undo `reload --file`. Returns whether there is anything to undo.
pub(crate) fn withdraw_edits(folder: &Path, commit: &str) -> io::Result<bool> {
    checkout_path(folder, commit).map_or(Ok(false), |path| edits::withdraw(&path))
}

/// Follows a running Git command.
pub(super) trait Watcher {
    fn must_end(&self, is_slow: bool) -> bool;
    /// Called repeatedly while the command is slow.
    fn still_waiting(&self);
}

/// Every method blocks.
pub(super) struct Repository<'a> {
    clone: PathBuf,
    /// A driver names the clone.
    pub(super) is_used: bool,
    folder: PathBuf,
    watcher: &'a dyn Watcher,
}

impl<'a> Repository<'a> {
    pub(super) fn open(
        options: &SupervisorOptions,
        watcher: &'a dyn Watcher,
    ) -> Result<Self, GitError> {
        let drivers = Drivers::read(options.drivers.as_deref())?;
        let is_used = drivers.use_repository();
        let clone = drivers.repository.ok_or(GitError::NoRepository)?;
        Ok(Self { clone, is_used, folder: std::path::absolute(&options.folder)?, watcher })
    }

    /// The commit from which modules start: the recorded one, or else that of the clone.
    pub(super) fn current(&self, recorded: &str) -> Result<String, GitError> {
        if recorded.is_empty() {
            self.in_clone(&["rev-parse", "HEAD"])
        } else {
            self.find(recorded)
        }
    }

    /// Checks out the upstream branch if it continues the current commit, and returns its commit.
    pub(super) fn pull(&self, recorded: &str) -> Result<String, GitError> {
        let current = self.current(recorded)?;
        let commit = self.upstream("")?;
        self.in_cache(&["merge-base", "--is-ancestor", &current, &commit])
            .map_err(|_| GitError::NotForward(current))?;
        self.prepare(&commit)?;
        self.move_clone(["merge", "--ff-only"], &commit);
        Ok(commit)
    }

    /// Checks out `name`, or the upstream branch if that is empty, and returns its commit.
    pub(super) fn reset(&self, recorded: &str, name: &str) -> Result<String, GitError> {
        let commit = match name {
            "" => self.upstream("")?,
            "HEAD" => self.current(recorded)?,
            // The branches of a read-only clone never move, so their names stand for their upstream branches.
            name if checkout_path(&self.folder, name).is_ok() && self.upstream_of(name).is_ok() => {
                self.upstream(name)?
            }
            name => self.find(name)?,
        };
        let path = checkout_path(&self.folder, &commit)?;
        if path.exists() {
            // An edit of an older release is not listed, so the files are written in any case.
            edits::withdraw(&path)?;
            edits::undo(&path, || self.write_files(&commit, &path))?;
        }
        self.prepare(&commit)?;
        self.move_clone(["reset", "--hard"], &commit);
        Ok(commit)
    }

    /// Creates the checkout of a commit, unless it exists, and undoes the edits that were withdrawn.
    pub(super) fn prepare(&self, name: &str) -> Result<(), GitError> {
        let path = checkout_path(&self.folder, name)?;
        if is_complete(&path) {
            return Ok(());
        }
        let commit = self.find(name)?;
        if path.exists() {
            return edits::undo(&path, || self.write_files(&commit, &path));
        }
        let new = self.clear_scratch()?;
        fs::create_dir(&new)?;
        self.write_files(&commit, &new)?;
        fs::rename(new, path)?;
        self.move_clone(["merge", "--ff-only"], &commit);
        Ok(())
    }

    /// Fails if this host may run other code than the others, although it has a checkout of `name`.
    pub(super) fn check_binding(&self, name: &str) -> Result<(), GitError> {
        if !self.is_used {
            return Err(GitError::Unused);
        }
        let is_hash = name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_fixed = is_hash || self.resolve(&format!("refs/tags/{name}")).is_ok();
        is_fixed.then_some(()).ok_or(GitError::Branch)
    }

    /// Moves a clone of this user too, for the programs that have its path built in. A failure is no
    /// error, because drivers get the checkout, and the clone may be mounted read-only.
    fn move_clone(&self, [command, mode]: [&str; 2], commit: &str) {
        if self.clone.metadata().is_ok_and(|it| it.uid() == Peer::own().user) {
            let cache = self.own(".objects");
            let _ = self.in_clone(&[
                "fetch",
                "--no-recurse-submodules",
                &cache.to_string_lossy(),
                commit,
            ]);
            let _ = self.in_clone(&[command, mode, "--quiet", commit]);
        }
    }

    /// Deletes the checkouts that are patched or not `wanted`, and from which no module runs.
    pub(super) fn prune(&self, wanted: &[PathBuf]) -> io::Result<()> {
        for entry in fs::read_dir(self.own(""))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with('.')
                || wanted.contains(&entry.path()) && !entry.path().join(PATCHED).exists()
            {
                continue;
            }
            let lock = File::open(entry.path())?;
            if lock.try_lock().is_ok() {
                // A crash must not leave half a checkout under the commit's name.
                fs::rename(entry.path(), self.clear_scratch()?)?;
                self.clear_scratch()?;
            }
        }
        Ok(())
    }

    fn own(&self, name: &str) -> PathBuf {
        self.folder.join(FOLDER).join(name)
    }

    fn clear_scratch(&self) -> io::Result<PathBuf> {
        let path = self.own(".new");
        ignore_missing(fs::remove_dir_all(&path)).map(|()| path)
    }

    fn write_files(&self, commit: &str, to: &Path) -> Result<(), GitError> {
        // `repository` may be a subdirectory of the clone.
        let tree = format!("{commit}:{}", self.in_clone(&["rev-parse", "--show-prefix"])?);
        ignore_missing(fs::remove_file(self.own(".objects/index")))?;
        self.with_remotes(&[
            "--work-tree",
            &to.to_string_lossy(),
            "read-tree",
            "--no-recurse-submodules",
            "--no-sparse-checkout",
            "--reset",
            "-u",
            &tree,
        ])?;
        // Git leaves an empty directory for each submodule, and the operator updates those of the clone.
        let directories =
            self.with_remotes(&["ls-tree", "--full-tree", "-r", "-d", "-z", &tree])?;
        let submodules = directories.split('\0').filter(|line| line.starts_with("160000"));
        for (_, name) in submodules.filter_map(|line| line.split_once('\t')) {
            if fs::remove_dir(to.join(name)).is_ok() {
                std::os::unix::fs::symlink(self.clone.join(name), to.join(name))?;
            }
        }
        // No commit has what was installed into the clone, such as a virtual environment.
        let untracked = self.in_clone(&["ls-files", "--others", "--directory", "-z"])?;
        for name in untracked.split_terminator('\0').map(|name| name.trim_end_matches('/')) {
            let link = to.join(name);
            // Python would take another commit's bytecode from a shared cache.
            if link.symlink_metadata().is_err() && !link.ends_with("__pycache__") {
                ignore_missing(std::os::unix::fs::symlink(self.clone.join(name), link))?;
            }
        }
        Ok(sync_tree(to)?)
    }

    fn upstream_of(&self, branch: &str) -> Result<String, GitError> {
        self.in_clone(&["rev-parse", "--symbolic-full-name", &format!("{branch}@{{upstream}}")])
    }

    /// The newest upstream commit of a branch. The empty name is the clone's current branch.
    fn upstream(&self, branch: &str) -> Result<String, GitError> {
        let upstream = self.upstream_of(branch)?;
        self.fetch_clone()?;
        if let Some((remote, _)) =
            upstream.strip_prefix("refs/remotes/").and_then(|it| it.split_once('/'))
        {
            self.fetch_remote(&[remote])?;
        }
        self.resolve(&upstream)
    }

    /// Asks the remotes only if it must, so that a release can be withdrawn while they are down.
    fn find(&self, name: &str) -> Result<String, GitError> {
        checkout_path(&self.folder, name)?;
        self.fetch_clone()?;
        let is_fixed = |commit: &String| {
            commit.starts_with(name) || self.resolve(&format!("refs/tags/{name}")).is_ok()
        };
        if let Some(commit) = self.resolve(name).ok().filter(is_fixed) {
            return Ok(commit);
        }
        let mut fetched = self.fetch_remote(&["--all"]);
        if fetched.is_ok() && self.resolve(name).is_err() {
            // The branches of a shallow clone do not lead to an older commit.
            fetched = self.fetch_remote(&["origin", name]);
        }
        match self.resolve(name) {
            Ok(commit) if is_fixed(&commit) => Ok(commit),
            resolved => fetched.and(resolved),
        }
    }

    fn resolve(&self, name: &str) -> Result<String, GitError> {
        self.in_cache(&["rev-parse", "--verify", &format!("{name}^{{commit}}")])
            .map_err(|_| GitError::Unknown(name.into()))
    }

    fn fetch_clone(&self) -> Result<(), GitError> {
        let from = self.in_clone(&["rev-parse", "--absolute-git-dir"])?;
        ignore_missing(remove_locks(&self.own(".objects")))?;
        self.in_cache(&["init", "--quiet", "--bare"])?;
        // A partial clone cannot send its history. The cache reads it in place, and gets the rest from the remotes.
        if self.in_clone(&["config", "--get-regexp", r"^remote\..*\.promisor$"]).is_ok() {
            fs::write(self.own(".objects/objects/info/alternates"), format!("{from}/objects\n"))?;
        }
        let fetch = [
            "fetch",
            "--quiet",
            "--update-shallow",
            "--update-head-ok",
            "--prune",
            "--tags",
            "--force",
            &from,
        ];
        let refs = ["refs/heads/*:refs/heads/*", "refs/remotes/*:refs/remotes/*", "HEAD"];
        self.with_remotes(&[&fetch[..], &refs[..]].concat()).map(drop)
    }

    fn fetch_remote(&self, source: &[&str]) -> Result<(), GitError> {
        let fetch = ["fetch", "--quiet", "--prune", "--tags", "--force"];
        self.with_remotes(&[&fetch[..], source].concat()).map(drop)
    }

    /// Runs Git in the cache, with the addresses and credentials of the clone's configuration.
    fn with_remotes(&self, args: &[&str]) -> Result<String, GitError> {
        let config = self.clone.join(self.in_clone(&["rev-parse", "--git-path", "config"])?);
        let include = format!("include.path={}", config.display());
        self.in_cache(&[&["-c", &include, "-c", "fetch.recurseSubmodules=no"], args].concat())
    }

    fn in_cache(&self, args: &[&str]) -> Result<String, GitError> {
        self.in_clone(&[&["--git-dir", &self.own(".objects").to_string_lossy()], args].concat())
    }

    /// Runs Git, and returns its output.
    fn in_clone(&self, args: &[&str]) -> Result<String, GitError> {
        fs::create_dir_all(self.own(""))?;
        fs::write(self.own(".config"), CONFIG)?;
        let mut command = Command::new("git");
        command.arg("-C").arg(&self.clone).args(args).env("GIT_CONFIG_SYSTEM", self.own(".config"));
        // Nobody could answer a password prompt.
        command.env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null());
        command.stdout(File::create(self.own(".out"))?).stderr(File::create(self.own(".err"))?);
        // Without a `pre_exec` hook, spawning does not copy the node's page tables.
        let mut child = command.process_group(0).spawn().map_err(GitError::Start)?;
        let begin = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait().map_err(GitError::Start)? {
                break status;
            }
            let is_slow = begin.elapsed() >= SLOW;
            if begin.elapsed() >= STEP_TIMEOUT || self.watcher.must_end(is_slow) {
                end_group(child.id(), true);
            } else if is_slow {
                self.watcher.still_waiting();
            }
            std::thread::sleep(if is_slow { 20 * EXIT_CHECK } else { EXIT_CHECK });
        };
        let output = fs::read(self.own(if status.success() { ".out" } else { ".err" }))?;
        let output = String::from_utf8_lossy(&output);
        if status.success() {
            return Ok(output.trim_end().to_owned());
        }
        let output = cut(&output.trim().replace('\n', "; "), REPORT_BYTES_MAX);
        Err(GitError::Failed(format!("{output} ({status})")))
    }
}

pub(super) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Only one command runs at a time, so any lock file is from one that was killed.
fn remove_locks(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_locks(&entry.path())?;
        } else if entry.path().extension().is_some_and(|it| it == "lock") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn sync_tree(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            sync_tree(&entry.path())?;
        } else if kind.is_file() {
            File::open(entry.path())?.sync_all()?;
        }
    }
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_is_a_name_and_never_an_option_or_a_path() {
        let path = |name| checkout_path(Path::new("/modules"), name).ok();
        assert_eq!(path("v1.2/x"), Some("/modules/code/v1.2+x".into()));
        for name in ["--upload-pack=x", "a b", "a;b", "$(a)", "a\u{e9}", "..", ".objects", ""] {
            assert_eq!(path(name), None, "{name}");
        }
    }

    struct Patient;

    impl Watcher for Patient {
        fn must_end(&self, _: bool) -> bool {
            false
        }
        fn still_waiting(&self) {}
    }

    #[test]
    fn every_kind_of_clone_goes_forward_and_back_with_its_submodules() {
        for kind in ["", "--filter=blob:none", "--filter=tree:0", "--depth=1"] {
            let folder = tempfile::tempdir().unwrap();
            let script = format!(
                r#"g() {{ git -c user.name=a -c user.email=a@example.com -c protocol.file.allow=always "$@"; }}
                save() {{ echo $2 > $1/code; g -C $1 add .; g -C $1 commit -m $2; }}
                g init library; save library shared
                g init origin; g -C origin config uploadpack.allowFilter true
                g -C origin submodule add "$PWD/library" parts/library
                save origin v0; save origin v1
                g clone --recurse-submodules {kind} "file://$PWD/origin" clone
                save origin v2; save origin v3"#
            );
            let made =
                Command::new("sh").args(["-ec", &script]).current_dir(&folder).output().unwrap();
            assert!(made.status.success(), "{made:?}");
            let repository = Repository {
                is_used: true,
                clone: folder.path().join("clone"),
                folder: folder.path().join("modules"),
                watcher: &Patient,
            };
            let check = |commit: &str, version: &str| {
                for place in [repository.own(commit), repository.clone.clone()] {
                    let read = |name| fs::read_to_string(place.join(name)).unwrap();
                    assert_eq!(
                        [read("code"), read("parts/library/code")],
                        [version, "shared\n"],
                        "{kind}"
                    );
                }
            };
            let first = repository.current("").unwrap();
            let newest = repository.pull("").unwrap();
            check(&newest, "v3\n");
            check(&repository.reset(&newest, &first).unwrap(), "v1\n");
            check(&repository.reset(&first, "HEAD").unwrap(), "v1\n");
        }
    }
}
