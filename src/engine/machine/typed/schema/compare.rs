//! Decides whether one build reads the bytes of another in the same way.

use std::collections::{BTreeSet, VecDeque};

use super::{Member, Schema, Shape, printable};
use crate::service::schema::{Difference, Severity};

/// The most pairs of shapes that one comparison visits.
const PAIRS_MAX: usize = 1 << 18;

/// An incompatible change, such as "Side: variant 0 was Buy, and is now Sell".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SchemaChange(String);

impl Schema {
    /// Checks that this build reads everything that a build with the schema `older` can write.
    ///
    /// # Errors
    /// The first change, other than an added variant, collection, stream, limit, `Added` or `Since` field, or
    /// `Changed` form.
    pub fn can_read(&self, older: &Self) -> Result<(), SchemaChange> {
        self.difference(older).map_or(Ok(()), |difference| Err(SchemaChange(difference.text)))
    }

    /// Checks that a client with this schema and a cluster agree on requests and their results.
    /// Either may have variants that the other lacks: those fail to decode, and are never misread.
    ///
    /// # Errors
    /// The first change from the cluster's schema to the client's.
    pub fn can_call(&self, cluster: &Self) -> Result<(), SchemaChange> {
        Comparison::of_requests(cluster, self).run().map(drop).map_err(SchemaChange)
    }

    /// The most severe change from `old` to this schema.
    pub(super) fn difference(&self, old: &Self) -> Option<Difference> {
        let mut comparison = Comparison::of_requests(old, self);
        comparison.push("event".into(), &old.event, &self.event, false);
        for name in old.streams.keys().chain(self.streams.keys()) {
            if let Some((old, new)) = old.stream(name).zip(self.stream(name)) {
                comparison.push(format!("stream {name}"), old, new, false);
            }
        }
        comparison.new_forms(false);
        comparison.limits();
        comparison.push("state".into(), &old.state, &self.state, true);
        let result = match self.unreadable.first() {
            Some(text) if old.unreadable.is_empty() => Err(text.clone()),
            _ => comparison.run(),
        };
        result.unwrap_or_else(|text| Some(Difference { severity: Severity::Conflict, text }))
    }
}

struct Pair<'a> {
    place: String,
    old: &'a Shape,
    new: &'a Shape,
    is_stored: bool,
}

impl Pair<'_> {
    fn has_names(&self) -> bool {
        matches!((self.old, self.new), (Shape::Struct(_), Shape::Struct(_)))
    }
}

/// A field of a struct, or of a tuple, which has no names.
type Field<'a> = (Option<&'a Member>, &'a Shape);

/// It has a queue instead of recursion, because one of the schemas comes from outside.
struct Comparison<'a> {
    old: &'a Schema,
    new: &'a Schema,
    queue: VecDeque<Pair<'a>>,
    seen: BTreeSet<(*const Shape, *const Shape, bool)>,
    /// The most severe difference that did not end the comparison.
    noted: Option<Difference>,
    /// A conflict that was found before the comparison of shapes.
    conflict: Option<String>,
}

impl<'a> Comparison<'a> {
    fn of_requests(old: &'a Schema, new: &'a Schema) -> Self {
        let mut this =
            Self { old, new, queue: [].into(), seen: [].into(), noted: None, conflict: None };
        this.push("command".into(), &old.command, &new.command, false);
        this.push("reply".into(), &old.reply, &new.reply, false);
        this.push("error".into(), &old.error, &new.error, false);
        this.push("query".into(), &old.query, &new.query, false);
        this.push("answer".into(), &old.answer, &new.answer, false);
        this.new_forms(true);
        this
    }

    /// Compares the new forms of the `Changed` requests and results, or of the other messages.
    fn new_forms(&mut self, of_requests: bool) {
        let (before, after) = (self.old, self.new);
        for (key, (version, old, was)) in &before.changed {
            if of_requests == (key.starts_with("event") || key.starts_with("stream")) {
                continue;
            }
            if let Some((_, new, now)) = after.changed.get(key) {
                if was != now {
                    self.conflict =
                        Some(format!("{key}: the prefix had {was} bytes, and now has {now}"));
                }
                self.push(key.clone(), old, new, false);
            } else {
                let runs_it = after.version >= *version;
                let severity = if runs_it { Severity::Conflict } else { Severity::MissingVariant };
                self.note(severity, key, &format!("the form of version {version} is missing"));
            }
        }
    }

    /// The log has only the values to which limits were raised, and names each limit by its place.
    fn limits(&mut self) {
        let (before, after) = (self.old, self.new);
        for (index, (name, was)) in before.limits.iter().enumerate() {
            let (severity, what) = match after.limits.get(index) {
                None => (Severity::MissingVariant, "it was removed".to_owned()),
                Some((other, _)) if other != name => {
                    (Severity::Conflict, format!("{other} has taken its place in LIMITS"))
                }
                Some((_, now)) if now != was => {
                    let advice = "keep that value, and raise the limit with `quorate set`";
                    let what = format!("this build starts it at {now} instead of {was}; {advice}");
                    (Severity::Conflict, what)
                }
                Some(_) => continue,
            };
            self.note(severity, &format!("limit {name}"), &what);
        }
    }

    fn push(&mut self, place: String, old: &'a Shape, new: &'a Shape, is_stored: bool) {
        if self.seen.insert((old, new, is_stored)) {
            self.queue.push_back(Pair { place, old, new, is_stored });
        }
    }

    /// Returns what the new schema lacks, or a conflict as the error.
    fn run(mut self) -> Result<Option<Difference>, String> {
        if let Some(conflict) = &self.conflict {
            return Err(printable(conflict));
        }
        while let Some(pair) = self.queue.pop_front() {
            if self.seen.len() > PAIRS_MAX {
                return Err(format!("the schemas have more than {PAIRS_MAX} places to compare"));
            }
            self.compare(&pair).map_err(|why| printable(&format!("{}: {why}", pair.place)))?;
        }
        Ok(self.noted)
    }

    fn compare(&mut self, pair: &Pair<'a>) -> Result<(), String> {
        let Pair { ref place, old, new, is_stored } = *pair;
        let (before, after) = (self.old, self.new);
        let changed = || Err(format!("was {}, and is now {}", title(old), title(new)));
        let mut inner = |old, new| self.push(place.clone(), old, new, is_stored);
        match (old, new) {
            (Shape::Unknown, _) | (_, Shape::Unknown) => {}
            (Shape::Type(was), Shape::Type(now)) => {
                // A type may be renamed. But if both names are in both builds, as with a swapped
                // `Price(u64)` and `Quantity(u64)`, the meaning has changed.
                let (from, to) = (plain(was), plain(now));
                if from != to && after.types.contains_key(from) && before.types.contains_key(to) {
                    return changed();
                }
                self.push(to.into(), resolve(before, was)?, resolve(after, now)?, is_stored);
            }
            (Shape::Type(was), _) => inner(resolve(before, was)?, new),
            (_, Shape::Type(now)) => inner(old, resolve(after, now)?),
            (Shape::Option(old), Shape::Option(new))
            | (Shape::List(old), Shape::List(new))
            | (Shape::Queue(old), Shape::Queue(new)) => inner(old, new),
            (Shape::Array(was, old), Shape::Array(now, new)) if was == now => inner(old, new),
            (Shape::Since(was, old), Shape::Since(now, new))
            | (Shape::Added(was, old), Shape::Added(now, new))
                if was == now =>
            {
                inner(old, new);
            }
            // They differ only in messages.
            (Shape::Since(was, old), Shape::Added(now, new))
            | (Shape::Added(was, old), Shape::Since(now, new))
                if was == now && is_stored =>
            {
                inner(old, new);
            }
            (Shape::Map(old_key, old), Shape::Map(new_key, new)) => {
                inner(old_key, new_key);
                inner(old, new);
            }
            (Shape::Cell(old, was), Shape::Cell(new, now)) => {
                inner(old, new);
                // Reported last, because a change of the type would explain it.
                if was != now && **old != Shape::Unknown && **new != Shape::Unknown {
                    self.note(Severity::Conflict, place, "the default value has changed");
                }
            }
            (Shape::Enum(old), Shape::Enum(new)) => self.variants(pair, old, new)?,
            (Shape::State(old), Shape::State(new)) => self.collections(place, old, new)?,
            _ => match (self.fields(old, pair), self.fields(new, pair)) {
                (Some(old), Some(new)) => self.records(pair, &old, &new)?,
                (Some(old), None) if old.len() == 1 => self.records(pair, &old, &[(None, new)])?,
                (None, Some(new)) if new.len() == 1 => self.records(pair, &[(None, old)], &new)?,
                (None, Some(fields)) if fields.len() > 1 && !is_stored => {
                    return changed().map_err(|why| format!("{why}; {}", use_changed(before)));
                }
                _ if old == new => {}
                _ => return changed(),
            },
        }
        Ok(())
    }

    /// The fields of a struct or tuple that exist in the versions that both builds run.
    fn fields(&self, shape: &'a Shape, pair: &Pair<'a>) -> Option<Vec<Field<'a>>> {
        let mut fields: Vec<_> = match shape {
            Shape::Unit => Vec::new(),
            Shape::Tuple(shapes) => shapes.iter().map(|shape| (None, shape)).collect(),
            Shape::Struct(fields) => fields.iter().map(|f| (Some(f), &f.shape)).collect(),
            _ => return None,
        };
        let common = self.old.version.min(self.new.version);
        fields.retain(|field| match field.1 {
            Shape::Since(version, _) => !pair.is_stored || *version <= common,
            // Otherwise the JSON of the message would get another form.
            Shape::Added(version, _) => !(pair.is_stored || pair.has_names()) || *version <= common,
            _ => true,
        });
        Some(fields)
    }

    fn records(
        &mut self,
        pair: &Pair<'a>,
        old: &[Field<'a>],
        new: &[Field<'a>],
    ) -> Result<(), String> {
        let name = |index: usize, field: &Field<'_>| {
            field.0.map_or_else(|| index.to_string(), |field| field.name.clone())
        };
        for (index, (old, new)) in old.iter().zip(new).enumerate() {
            if let Some((old, new)) = old.0.zip(new.0) {
                same_name("field", index, old, new)?;
            }
            let place = printable(&format!("{}.{}", pair.place, name(index, new)));
            self.push(place, old.1, new.1, pair.is_stored);
        }
        let common = old.len().min(new.len());
        match (old.get(common), new.get(common)) {
            (Some(field), _) => Err(format!("field {} was removed", name(common, field))),
            (_, Some(field)) if pair.is_stored || pair.has_names() => Err(format!(
                "field {} was added; give it the type Added<{}, _> in a new service version",
                name(common, field),
                self.old.version.saturating_add(1)
            )),
            (_, Some(field)) => {
                Err(format!("field {} was added; {}", name(common, field), use_changed(self.old)))
            }
            (None, None) => Ok(()),
        }
    }

    fn variants(
        &mut self,
        pair: &Pair<'a>,
        old: &'a [Member],
        new: &'a [Member],
    ) -> Result<(), String> {
        for (index, (old, new)) in old.iter().zip(new).enumerate() {
            same_name("variant", index, old, new)?;
            let place = format!("{}::{}", pair.place, new.name);
            self.push(place, &old.shape, &new.shape, pair.is_stored);
        }
        if let Some(variant) = old.get(new.len()) {
            let what = format!("variant {} was {}, and is now missing", new.len(), variant.name);
            self.note(Severity::MissingVariant, &pair.place, &what);
        }
        Ok(())
    }

    fn collections(
        &mut self,
        place: &str,
        old: &'a [Member],
        new: &'a [Member],
    ) -> Result<(), String> {
        let added: Vec<_> = new.iter().filter(|n| old.iter().all(|o| o.name != n.name)).collect();
        for Member { name, shape, .. } in old {
            if let Some(new) = new.iter().find(|new| new.name == *name) {
                self.push(format!("{place}.{name}"), shape, &new.shape, true);
            } else if let Some(new) = added.iter().find(|new| new.shape == *shape) {
                return Err(format!("field {name} was renamed to {}", new.name));
            } else {
                self.note(Severity::MissingCollection, place, &format!("field {name} was removed"));
            }
        }
        Ok(())
    }

    fn note(&mut self, severity: Severity, place: &str, what: &str) {
        if self.noted.as_ref().is_none_or(|known| known.severity < severity) {
            let text = printable(&format!("{place}: {what}"));
            self.noted = Some(Difference { severity, text });
        }
    }
}

/// The advice for a message that has more fields than it had in the schema `old`.
fn use_changed(old: &Schema) -> String {
    let version = old.version.saturating_add(1);
    format!("keep the old type, and use Changed<{version}, Old, New> for the message")
}

fn same_name(what: &str, index: usize, old: &Member, new: &Member) -> Result<(), String> {
    if old.shares_a_name_with(new) {
        return Ok(());
    }
    // Serde does not tell a name from its aliases.
    let names = |it: &Member| it.aliases.iter().fold(it.name.clone(), |all, name| all + "/" + name);
    Err(format!("{what} {index} was {}, and is now {}", names(old), names(new)))
}

fn resolve<'a>(schema: &'a Schema, key: &str) -> Result<&'a Shape, String> {
    schema.types.get(key).ok_or_else(|| format!("the type {key} is not defined"))
}

/// A type's name without the number that makes it unique.
pub(super) fn plain(key: &str) -> &str {
    key.split_once('#').map_or(key, |(name, _)| name)
}

fn title(shape: &Shape) -> String {
    match shape {
        Shape::Type(key) => plain(key).to_owned(),
        Shape::Option(inner) => format!("Option<{}>", title(inner)),
        Shape::List(inner) => format!("a list of {}", title(inner)),
        Shape::Array(length, inner) => format!("[{}; {length}]", title(inner)),
        Shape::Map(key, value) => format!("a map from {} to {}", title(key), title(value)),
        Shape::Tuple(fields) => format!("a tuple of {}", fields.len()),
        Shape::Struct(_) => "a struct".to_owned(),
        Shape::Enum(_) => "an enum".to_owned(),
        Shape::Since(version, _) => format!("Since<{version}, _>"),
        Shape::Added(version, _) => format!("Added<{version}, _>"),
        Shape::Raw(bytes) => format!("a Raw message of {bytes} bytes"),
        Shape::State(_) => "a struct of collections".to_owned(),
        Shape::Cell(inner, _) => format!("Cell<{}>", title(inner)),
        Shape::Queue(inner) => format!("Queue<{}>", title(inner)),
        primitive => format!("{primitive:?}").to_lowercase(),
    }
}
