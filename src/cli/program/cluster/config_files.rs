//! Checks the files that a configuration names, with the readers that a start or a login uses.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use quorate_admin::operators::OperatorList;
use quorate_base::text::escape;
use quorate_edge::guard::GuardKey;
use quorate_edge::supervisor::check_drivers;
use quorate_io::disk::archive::ArchiveFolder;
use quorate_sdk::config::Settings;
use quorate_sdk::security::certificates::{Credentials, WebCertificate};
use quorate_sdk::security::key_file::read_keys;
use quorate_transport::auth::keys::KeyKind;

use super::delta_control;
use quorate_base::frame::levels::{LEVEL_9_MARKER, LEVEL_11_MARKER};
use quorate_journal::state::node_state::NODE_STATE_NAME;

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// An error, or else possibly a warning.
type Checked = Result<Option<String>, String>;

pub(crate) fn check(settings: &Settings) -> Findings {
    let (mut findings, now) = (Findings::default(), SystemTime::now());
    findings.errors.extend(settings.check_disk().err().map(|error| error.to_string()));
    let mut file = |key: &str, path: Option<&Path>, check: &dyn Fn(&Path) -> Checked| {
        let Some(path) = path else { return };
        match check(path) {
            Ok(warning) => {
                let all = warning.into_iter().chain(foreign_owner(path, &settings.node.data_dir));
                findings.warnings.extend(all.map(|text| format!("{key}: {text}")));
            }
            Err(error) => findings.errors.push(format!("{key}: {error}")),
        }
    };
    file("keys.file", settings.keys.file.as_deref(), &|path| {
        read_keys(path, &KeyKind::ALL).map(|_| None).map_err(|error| error.to_string())
    });
    file("keys.certificate", settings.keys.certificate.as_deref(), &|path| {
        let read = Credentials::configured(settings).map_err(|error| error.to_string())?;
        let Some(read) = read else { return Ok(None) };
        read.check(now).map_err(|why| format!("certificate {}: {why}", escape::path(path)))?;
        Ok(read.expiry.warning(now))
    });
    file("http.certificate", settings.http().certificate.as_deref(), &|path| {
        Ok(WebCertificate::read_valid(path).map_err(|error| error.to_string())?.expiry.warning(now))
    });
    let operators = OperatorList::of(settings);
    file("access.operators", operators.path(), &|path| {
        let roster = operators.read().map_err(|error| error.to_string())?;
        let listed = roster.operators();
        let is_lacking = listed.is_empty() && settings.operator_list().is_some();
        let path = escape::path(path);
        Ok(is_lacking.then(|| format!("{path} is missing or empty, so nobody can log in")))
    });
    file("edge.guard_key", settings.edge.guard_key.as_deref(), &|path| {
        GuardKey::read(path).map(|_| None)
    });
    file("edge.drivers", settings.edge.drivers.as_deref(), &|path| {
        check_drivers(path).map(|()| None)
    });
    file("node.data_dir", Some(&settings.node.data_dir), &directory);
    file("node.hot_dir", settings.node.hot_dir.as_deref(), &directory);
    file("retention.archive_dir", settings.retention.archive.as_deref(), &|path| {
        directory(path)?;
        // Before the first start, only the key file shows who the node's user is.
        let owned = [Some(&settings.node.data_dir), settings.keys.file.as_ref()];
        let user = owned.into_iter().find_map(|path| Some(path?.metadata().ok()?.uid()));
        Ok(ArchiveFolder::new(path).warning(user))
    });
    findings.errors.extend(surprising_tls(settings));
    findings.warnings.extend(settings.site_warning());
    findings.errors.extend(delta_control::load(settings).err().map(|error| error.to_string()));
    findings
}

/// The subscribers of a cluster that an earlier release has served expect no TLS unless the file asks for it.
fn surprising_tls(settings: &Settings) -> Option<String> {
    let has = |name: &str| settings.node.data_dir.join(name).exists();
    let is_earlier = has(NODE_STATE_NAME) && has(LEVEL_9_MARKER) && !has(LEVEL_11_MARKER);
    (settings.subscription().is_tls_by_default && is_earlier).then(|| {
        "output.tls: it is not set, and its default would refuse the running subscribers. Under [output], write \
         `tls = true` and give them new client files, or write `tls = false` to keep sending passwords and \
         messages in clear text"
            .to_owned()
    })
}

/// A node creates a directory that is missing.
fn directory(path: &Path) -> Checked {
    match path.read_dir() {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("{}: {error}", escape::path(path)))
        }
        _ => Ok(None),
    }
}

/// Root can read a file that the node's user cannot.
fn foreign_owner(path: &Path, data_dir: &Path) -> Option<String> {
    let (file, user) = (path.metadata().ok()?, data_dir.metadata().ok()?.uid());
    (user != 0 && file.uid() != user && file.mode() & 0o044 == 0).then(|| {
        let (path, owner) = (escape::path(path), file.uid());
        format!("only user {owner} can read {path}, but user {user} owns the data directory")
    })
}
