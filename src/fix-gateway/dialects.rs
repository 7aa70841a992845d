//! Which versions and dictionaries each counterparty may use.

use core::fmt;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::config::{Counterparty, GatewayConfig};
use quorate_base::text::escape::{self, quoted};
use quorate_machine::fix::dialect::{Dialect, Validation};
use quorate_machine::fix::file::GatewayError;
use quorate_machine::fix::{Dictionary, Version};

/// A Logon names a version that its counterparty may not use.
#[derive(Debug, thiserror::Error)]
#[error("the Logon of {comp_id} has {found}; expected {}", names(.allowed.iter().copied()))]
pub(super) struct WrongVersion {
    comp_id: String,
    found: String,
    allowed: Vec<Version>,
}

/// The dialects of all counterparties, by `CompID`.
pub(super) struct Dialects(BTreeMap<String, Vec<Dialect>>);

impl Dialects {
    /// Reads the counterparties' dictionaries. Those that several use are read and stored once.
    pub(super) fn new(config: &GatewayConfig) -> Result<Self, GatewayError> {
        if config.dictionary.version().is_none() {
            let reason = "this is a FIXT 1.1 dictionary; name it as transport_dictionary";
            return Err(GatewayError::new("dictionary", reason));
        }
        if config.transport_dictionary.as_ref().is_some_and(|it| it.version().is_some()) {
            return Err(GatewayError::new("transport_dictionary", NO_TRANSPORT));
        }
        let mut library = Library {
            config,
            dictionary: Arc::new(config.dictionary.clone()),
            transport: config.transport_dictionary.clone().map(Arc::new),
            files: BTreeMap::new(),
            joined: Vec::new(),
        };
        let mut all = BTreeMap::new();
        for party in &config.counterparties {
            let wrong = |why| GatewayError::new(format!("counterparty {}", party.comp_id), why);
            all.insert(party.comp_id.clone(), library.dialects(party).map_err(wrong)?);
        }
        Ok(Self(all))
    }

    /// Returns `None` if the counterparty may not use this version.
    pub(super) fn of(&self, party: &Counterparty, version: Version) -> Option<&Dialect> {
        self.0.get(&party.comp_id)?.iter().find(|dialect| dialect.version == version)
    }

    /// Returns all that the counterparty may use, from the oldest version. A dialled one has one.
    pub(super) fn all(&self, party: &Counterparty) -> &[Dialect] {
        self.0.get(&party.comp_id).map_or(&[], Vec::as_slice)
    }

    /// Finds the dialect for a Logon with this `BeginString` and `DefaultApplVerID`.
    pub(super) fn select(
        &self,
        party: &Counterparty,
        begin_string: &[u8],
        application_id: Option<&[u8]>,
    ) -> Result<&Dialect, WrongVersion> {
        let all = self.all(party);
        let fits = |dialect: &&Dialect| {
            let id = dialect.version.application_id().map(str::as_bytes);
            dialect.begins(begin_string) && (id.is_none() || id == application_id)
        };
        all.iter().find(fits).ok_or_else(|| {
            let found = match application_id {
                _ if !all.iter().any(|dialect| dialect.begins(begin_string)) => {
                    format!("the BeginString {}", quoted(begin_string))
                }
                Some(id) => format!("the DefaultApplVerID {}", quoted(id)),
                None => "no DefaultApplVerID".to_owned(),
            };
            let allowed = all.iter().map(|dialect| dialect.version).collect();
            WrongVersion { comp_id: party.comp_id.clone(), found, allowed }
        })
    }
}

/// Fails if a gateway would not start with the dictionaries of `config`, or would refuse one of its
/// counterparties a Logon with this `BeginString` and `DefaultApplVerID`.
pub fn check_dictionaries(
    config: &GatewayConfig,
    begin_string: &str,
    application_id: Option<&str>,
) -> Result<(), GatewayError> {
    let dialects = Dialects::new(config)?;
    config.counterparties.iter().try_for_each(|party| {
        let found =
            dialects.select(party, begin_string.as_bytes(), application_id.map(str::as_bytes));
        found.map(drop).map_err(|why| GatewayError::new("dictionary", why))
    })
}

type OwnDictionaries = (Vec<Arc<Dictionary>>, Option<Arc<Dictionary>>);

const NO_TRANSPORT: &str = r#"expected a file that starts with <fix type="FIXT">"#;

/// Why a counterparty's dictionaries do not fit its settings.
#[derive(Debug, thiserror::Error)]
enum DictionaryError {
    #[error(transparent)]
    File(#[from] GatewayError),
    #[error("{0} also needs a FIXT 1.1 transport_dictionary")]
    TransportMissing(Version),
    #[error("version is {wanted}, but the dictionary is for {}", names(.found.iter().copied()))]
    OtherVersion { wanted: Version, found: Vec<Version> },
    #[error("a counterparty with connect needs one version; set version to {}", names(.0.iter().copied()))]
    Ambiguous(Vec<Version>),
    #[error("a transport dictionary needs a dictionary for FIX 5.0")]
    TransportUnused,
    #[error("transport_dictionary {}: {NO_TRANSPORT}", escape::path(.0))]
    NotTransport(PathBuf),
    #[error("{} is a second dictionary for {name}", escape::path(.path))]
    Duplicate { path: PathBuf, name: String },
}

struct Library<'a> {
    config: &'a GatewayConfig,
    dictionary: Arc<Dictionary>,
    transport: Option<Arc<Dictionary>>,
    files: BTreeMap<&'a Path, Arc<Dictionary>>,
    /// An application dictionary, a transport dictionary, and the two together.
    joined: Vec<[Arc<Dictionary>; 3]>,
}

impl<'a> Library<'a> {
    fn dialects(&mut self, party: &'a Counterparty) -> Result<Vec<Dialect>, DictionaryError> {
        let (mut own, own_transport) = self.own_dictionaries(party)?;
        // The gateway's version is no default for a dictionary of another version.
        let applies = |&it: &Version| own.is_empty() || own.iter().any(|own| own.serves(it));
        let wanted = party.version.or(self.config.version.filter(applies));
        if own.is_empty() {
            own.push(Arc::clone(&self.dictionary));
        }
        let transport = own_transport.clone().or_else(|| self.transport.clone());
        let validation = if party.validate == Some(false) {
            Validation::Off
        } else if party.lenient.unwrap_or(self.config.lenient) {
            Validation::Lenient
        } else {
            Validation::Strict
        };
        let mut dialects = Vec::new();
        for version in Version::ALL.into_iter().filter(|&it| wanted.is_none_or(|only| only == it)) {
            // A later service pack has the fields of an earlier one.
            let distance = |it: &&Arc<Dictionary>| (it.version() < Some(version), it.version());
            let Some(best) = own.iter().filter(|it| it.serves(version)).min_by_key(distance) else {
                continue;
            };
            let dictionary = match transport.as_ref().filter(|_| version >= Version::Fix50) {
                Some(transport) => self.join(best, transport),
                None if best.has_session_messages() => Arc::clone(best),
                None => {
                    return Err(DictionaryError::TransportMissing(version));
                }
            };
            dialects.push(Dialect {
                version,
                dictionary,
                validation,
                is_dialled: party.is_dialled(),
            });
        }
        if let (Some(version), true) = (wanted, dialects.is_empty()) {
            let found = own.iter().filter_map(|it| it.version()).collect();
            return Err(DictionaryError::OtherVersion { wanted: version, found });
        }
        if own_transport.is_some() && dialects.iter().all(|it| it.version < Version::Fix50) {
            return Err(DictionaryError::TransportUnused);
        }
        if party.is_dialled() && dialects.len() > 1 {
            return Err(DictionaryError::Ambiguous(dialects.iter().map(|it| it.version).collect()));
        }
        Ok(dialects)
    }

    /// Returns the counterparty's application dictionaries, and its transport dictionary.
    fn own_dictionaries(
        &mut self,
        party: &'a Counterparty,
    ) -> Result<OwnDictionaries, DictionaryError> {
        let mut by_version = BTreeMap::new();
        for path in party.dictionary.iter().chain(&party.transport_dictionary) {
            let dictionary = self.load(path)?;
            let version = dictionary.version();
            if version.is_some() && party.transport_dictionary.as_ref() == Some(path) {
                return Err(DictionaryError::NotTransport(path.clone()));
            }
            if by_version.insert(version, dictionary).is_some() {
                let name = version.map_or_else(|| "FIXT.1.1".to_owned(), |it| it.to_string());
                return Err(DictionaryError::Duplicate { path: path.clone(), name });
            }
        }
        let transport = by_version.remove(&None);
        Ok((by_version.into_values().collect(), transport))
    }

    fn load(&mut self, path: &'a Path) -> Result<Arc<Dictionary>, DictionaryError> {
        if let Some(known) = self.files.get(path) {
            return Ok(Arc::clone(known));
        }
        let dictionary = Arc::new(Dictionary::load(path)?);
        self.files.insert(path, Arc::clone(&dictionary));
        Ok(dictionary)
    }

    fn join(&mut self, first: &Arc<Dictionary>, transport: &Arc<Dictionary>) -> Arc<Dictionary> {
        let mut known = self.joined.iter();
        if let Some([.., both]) =
            known.find(|[one, other, _]| Arc::ptr_eq(one, first) && Arc::ptr_eq(other, transport))
        {
            return Arc::clone(both);
        }
        let both = Arc::new(Dictionary::clone(first).with_transport(transport));
        self.joined.push([first, transport, &both].map(Arc::clone));
        both
    }
}

fn names(versions: impl Iterator<Item = Version>) -> String {
    versions.map(|version| version.to_string()).collect::<Vec<_>>().join(" or ")
}

/// Reads a key whose value is one path or a list of paths.
pub(super) fn paths<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<PathBuf>, D::Error> {
    let texts = deserializer.deserialize_any(OneOrMore("a path or a list of paths"))?;
    Ok(texts.into_iter().map(PathBuf::from).collect())
}

/// Reads one text or a list of texts. It holds the words for that in an error.
pub(super) struct OneOrMore(pub(super) &'static str);

impl<'de> Visitor<'de> for OneOrMore {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(vec![text.into()])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(serde::de::value::SeqAccessDeserializer::new(list))
    }
}
