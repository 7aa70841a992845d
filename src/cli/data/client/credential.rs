//! The flag with which a client command authenticates.

use std::path::PathBuf;

use quorate_sdk::security::credential::Credential;

use crate::failure::Failure;

#[derive(clap::Args)]
pub(crate) struct CredentialFlag {
    /// Authenticate with this file from `quorate identity issue` [default: stay anonymous]
    #[arg(long, value_name = "FILE")]
    pub(crate) credential: Option<PathBuf>,
}

impl CredentialFlag {
    pub(crate) fn load(&self) -> Result<Option<Credential>, Failure> {
        self.credential.as_ref().map(Credential::load).transpose().map_err(Failure::usage)
    }
}
