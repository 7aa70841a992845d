//! An operator's credential file: the secret, and the authorities that identify the cluster's nodes.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::operators::{Operator, SECRET_DIGITS, is_hex};
use quorate_base::text::escape;
use quorate_sdk::security::certificates::{ContentError, Trust};
use quorate_sdk::security::key_file::{
    KeyFileError, behind_links, read_secret, toml_problem, write_secret,
};

/// All that another host needs to administer a cluster, except a node's address.
pub struct OperatorFile {
    pub secret: String,
    pub(super) trust: Trust,
}

/// Why an operator file cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum OperatorFileError {
    #[error("{}", .0.describe("operator file"))]
    File(#[from] KeyFileError),
    #[error("operator file {}: {error}", escape::path(.path))]
    Content { path: PathBuf, error: FieldError },
    /// The file would be invalid after the change.
    #[error(transparent)]
    Change(FieldError),
}

/// What is wrong with the text of an operator file. It never quotes the secret.
#[derive(Debug, thiserror::Error)]
pub enum FieldError {
    #[error("{0}; `quorate operator issue` writes an operator file")]
    Syntax(String),
    #[error("secret: expected {SECRET_DIGITS} hexadecimal digits")]
    Secret,
    #[error("it was issued without keys.certificate, which --remote needs")]
    NoTrust,
    #[error("trust: {0}")]
    Trust(ContentError),
}

#[derive(Deserialize)]
struct Fields {
    secret: String,
    trust: String,
}

impl OperatorFile {
    /// The text of a new file. `trust` is the text of a trust file.
    #[must_use]
    pub fn text(Operator { name, role, .. }: &Operator, secret: &str, trust: &str) -> String {
        format!(
            "# The Quorate credential of operator {name}, issued with the role {role}. Keep this \
             file secret.\n{}",
            Self::fields(secret, trust)
        )
    }

    /// Reads a file of at most 64 KiB that is not world-accessible. Errors never quote it.
    pub fn read(path: &Path) -> Result<Self, OperatorFileError> {
        let text = read_secret(path)?;
        Self::parse(&text)
            .map_err(|error| OperatorFileError::Content { path: path.to_owned(), error })
    }

    /// Makes a file trust the authorities in `trust`, the text of a trust file. Returns whether it has changed.
    pub fn set_trust(path: &Path, trust: &str) -> Result<bool, OperatorFileError> {
        let (secret, before) = (Self::read(path)?.secret, read_secret(path)?);
        let comments = before.split_inclusive('\n').take_while(|line| line.starts_with('#'));
        let text = comments.collect::<String>() + &Self::fields(&secret, trust);
        Self::parse(&text).map_err(OperatorFileError::Change)?;
        if text != before {
            write_secret(&behind_links(path), &text)?;
        }
        Ok(text != before)
    }

    fn fields(secret: &str, trust: &str) -> String {
        format!("secret = \"{secret}\"\ntrust = '''\n{trust}'''\n")
    }

    fn parse(text: &str) -> Result<Self, FieldError> {
        let fields: Fields = toml::from_str(text).map_err(|error| {
            FieldError::Syntax(toml_problem(text, &error, &["secret", "trust"]))
        })?;
        let secret = fields.secret.trim().to_owned();
        if !is_hex(&secret) {
            return Err(FieldError::Secret);
        }
        let lines: Vec<_> =
            fields.trust.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        if lines.is_empty() {
            return Err(FieldError::NoTrust);
        }
        let trust = Trust::parse(&lines.join("\n")).map_err(FieldError::Trust)?;
        Ok(Self { secret, trust })
    }
}

#[cfg(test)]
mod tests {
    use super::super::authorization::Role;
    use super::*;
    use quorate_base::types::GroupId;
    use quorate_sdk::security::certificates::Authority;

    #[test]
    fn file_is_read_back_and_errors_quote_no_secret() {
        let authority = Authority::new(GroupId(1)).unwrap().text();
        let certificate = &authority[authority.find("-----BEGIN CERTIFICATE").unwrap()..];
        let ann = Operator { name: "ann".parse().unwrap(), role: Role::View, hash: String::new() };
        let secret = "5e".repeat(32);
        let text = OperatorFile::text(&ann, &secret, &format!("group 1\n{certificate}"));
        for text in [text.clone(), text.replace('\n', " \r\n  ")] {
            assert_eq!(OperatorFile::parse(&text).unwrap().secret, secret);
        }
        for (old, new, expected) in [
            ("secret = \"", "secret = ", "line 2: expected KEY"),
            ("secret = \"", "secret = \"0", "secret: expected 64"),
            ("trust =", "other =", "missing field `trust`"),
            (certificate, "", "trust: the file has no CA certificate"),
        ] {
            let error = OperatorFile::parse(&text.replace(old, new)).err().unwrap().to_string();
            assert!(error.starts_with(expected) && !error.contains("5e5e"), "{error}");
        }
    }
}
