//! The identities that callers can have: one for each file in the directory of credentials.

use std::collections::HashMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate_base::frame::output::IdentityName;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::SharedGateway;
use quorate_sdk::security::credential::Credential;

use crate::identity::{Identity, Limits};
use crate::options::ServeOptions;
use crate::{Fatal, lock, report};

/// The key that signs an identity's tokens.
type TokenKey = [u8; 32];

/// Changes whenever a file is written, replaced, or given other permissions.
#[derive(PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl From<Metadata> for Stamp {
    fn from(file: Metadata) -> Self {
        Self { inode: file.ino(), bytes: file.len(), changed: (file.ctime(), file.ctime_nsec()) }
    }
}

struct Entry {
    stamp: Stamp,
    /// `None` if the file is unusable.
    loaded: Option<(Arc<Identity>, TokenKey)>,
}

pub struct Directory {
    path: Option<PathBuf>,
    config: ClientConfig,
    channel: SharedGateway,
    limits: Limits,
    anonymous: Option<Arc<Identity>>,
    entries: Mutex<HashMap<IdentityName, Entry>>,
}

impl Directory {
    pub fn new(
        options: &ServeOptions,
        config: ClientConfig,
        channel: SharedGateway,
    ) -> Result<Self, Fatal> {
        let limits = Limits::of(options);
        let anonymous =
            options.anonymous.then(|| Identity::new(None, config.clone(), channel.clone(), limits));
        let path = options.credentials.clone();
        let directory =
            Self { path, config, channel, limits, anonymous, entries: Mutex::default() };
        if let Some(path) = &directory.path {
            directory.check_files(path).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(directory)
    }

    /// Warns of unusable files at the start, and not only at their first request.
    fn check_files(&self, path: &Path) -> std::io::Result<()> {
        for file in path.read_dir()? {
            let file = file?.file_name();
            let file = file.to_string_lossy();
            match file.strip_suffix(".credential").map(str::parse) {
                Some(Ok(name)) => drop(self.find(name)),
                Some(Err(error)) => report("warning", format!("{file:?} is ignored: {error}")),
                None => {}
            }
        }
        Ok(())
    }

    pub fn anonymous(&self) -> Option<Arc<Identity>> {
        self.anonymous.clone()
    }

    /// Looks at the file each time. The client library reads it for each new session, so a token of a
    /// replaced credential would otherwise act under the new one.
    pub fn find(&self, name: IdentityName) -> Option<(Arc<Identity>, TokenKey)> {
        let file = self.path.as_ref()?.join(format!("{name}.credential"));
        let stamp = file.metadata().ok().map(Stamp::from);
        let mut entries = lock(&self.entries);
        let unchanged = entries.get(&name).filter(|entry| Some(&entry.stamp) == stamp.as_ref());
        if let Some(Entry { loaded: Some((identity, key)), .. }) = unchanged
            && !identity.is_withdrawn()
        {
            return Some((Arc::clone(identity), *key));
        }
        // An unusable file is read again, because the cause may have passed.
        let is_reported = unchanged.is_some_and(|entry| entry.loaded.is_none());
        let earlier = entries.remove(&name).and_then(|entry| entry.loaded);
        let read = stamp.as_ref().map(|_| self.read(name, file));
        if let Some(Err(error)) = &read
            && !is_reported
        {
            report("warning", format!("{name}.credential is ignored: {error}"));
        }
        let loaded = match (earlier, read.and_then(Result::ok)) {
            // The file was only touched or copied, so its sessions and streams continue.
            (Some((identity, old)), Some((_, new)))
                if old == new.http_token_key() && !identity.is_withdrawn() =>
            {
                Some((identity, old))
            }
            (earlier, read) => {
                if let Some((identity, _)) = earlier {
                    identity.withdraw();
                }
                read.map(|(config, credential)| {
                    let key = credential.http_token_key();
                    (
                        Identity::new(Some(credential), config, self.channel.clone(), self.limits),
                        key,
                    )
                })
            }
        };
        entries.insert(name, Entry { stamp: stamp?, loaded: loaded.clone() });
        loaded
    }

    fn read(&self, name: IdentityName, file: PathBuf) -> Result<(ClientConfig, Credential), Fatal> {
        let mut config = self.config.clone();
        config.credential_file = Some(file);
        config.check()?;
        let credential = config.credential()?.filter(|credential| credential.name() == name);
        let credential = credential.ok_or("it belongs to an identity with another name")?;
        Ok((config, credential))
    }

    /// Withdraws the identity if its file has been removed or replaced.
    pub fn recheck(&self, identity: &Identity) {
        if let Some(name) = identity.name {
            self.find(name);
        }
    }

    pub fn identities(&self) -> Vec<Arc<Identity>> {
        let entries = lock(&self.entries);
        let loaded = entries.values().filter_map(|entry| Some(entry.loaded.clone()?.0));
        loaded.chain(self.anonymous()).collect()
    }
}
