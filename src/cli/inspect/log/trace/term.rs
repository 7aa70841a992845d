//! A value to look for in commands and messages.

use serde_json::Value;

use quorate_machine::service::IdFields;

use super::encodings::Encodings;
use super::party::{Party, Scope};
use crate::log::render::plain;
use crate::protocols::fix::{printed_fields, tag_named};

/// The fields in which a sender names its own order. Another sender may use the same value.
const SENDERS_IDS: [&str; 4] = ["11", "token", "cl_ord_id", "client_order_id"];
const SHARED_IDS: [&str; 2] = ["id", "order_id"];
/// The fields that refer to an earlier order.
const REFERENCES: [&str; 4] = ["41", "old", "maker", "order"];

/// The FIX tag of the id that a venue gives an order.
pub(super) const ORDER_ID: &str = "37";

/// A service's own kinds of ids, and those of FIX and OUCH.
fn kinds(declared: &[IdFields]) -> impl Iterator<Item = IdFields> {
    const BUILT_IN: [IdFields; 2] =
        [IdFields::PerSender(&["11", "41"]), IdFields::PerSender(&["token", "old"])];
    declared.iter().copied().chain(BUILT_IN)
}

fn is_id(name: &str) -> bool {
    [&SENDERS_IDS[..], &SHARED_IDS, &REFERENCES].iter().any(|ids| ids.contains(&name))
}

#[derive(Clone)]
enum Fields {
    Any,
    Named(String),
    /// The usual names of ids.
    Ids,
    Declared(Vec<&'static str>),
}

#[derive(Clone)]
pub(super) struct Term {
    fields: Fields,
    pub(super) value: String,
    pub(super) scope: Scope,
    pub(super) encodings: Encodings,
}

impl Term {
    /// Parses `VALUE`, `=VALUE` or `FIELD=VALUE`.
    pub(super) fn parse(text: &str, sender: Option<&str>) -> Self {
        // Base64 may end in equals signs.
        let is_field = |(_, value): &(&str, &str)| value.contains(|letter| letter != '=');
        let (field, value) = text.split_once('=').filter(is_field).unwrap_or(("", text));
        let fields = if field.is_empty() { Fields::Any } else { Fields::Named(field.to_owned()) };
        Self::new(fields, value, sender.map_or(Scope::All, |name| Scope::Named(name.to_owned())))
    }

    fn new(fields: Fields, value: &str, scope: Scope) -> Self {
        let encodings = Encodings::usual(shortest(value));
        Self { fields, value: value.to_owned(), scope, encodings }
    }

    /// What a user may mean by `text`, with the likeliest first.
    pub(super) fn readings(
        text: &str,
        sender: Option<&str>,
        declared: Option<&[IdFields]>,
    ) -> Vec<Self> {
        let term = Self::parse(text, sender);
        if text.trim_start_matches('=').parse::<u128>().is_ok() {
            // The order 100 matters more than an earlier quantity of 100.
            vec![term.as_id(declared), term]
        } else if text.find('=') > Some(0) {
            // The equals sign may be a part of an id.
            vec![term, Self::parse(&format!("={text}"), sender)]
        } else {
            vec![term]
        }
    }

    /// The same value, but only as an order's id.
    fn as_id(&self, declared: Option<&[IdFields]>) -> Self {
        let fields = declared.map_or(Fields::Ids, |declared| {
            Fields::Declared(kinds(declared).flat_map(IdFields::names).copied().collect())
        });
        Self { fields, ..self.clone() }
    }

    /// The only field of a reply that is a struct. It may be an id, but also a price.
    pub(super) fn guessed_from(reply: &Value) -> Option<Self> {
        let (name, value) = reply.as_object().filter(|it| it.len() == 1)?.iter().next()?;
        if name.starts_with(char::is_uppercase) {
            return Self::guessed_from(value);
        }
        let may_be_id = value.as_u64() > Some(0)
            || value.as_str().is_some_and(|it| it.contains(char::is_numeric));
        may_be_id.then(|| Self::new(Fields::Named(name.clone()), &plain(value), Scope::All))
    }

    /// The field in which the service may have assigned the value that `command` has.
    pub(super) fn assignable_field(
        &self,
        command: &Value,
        declared: Option<&[IdFields]>,
    ) -> Option<String> {
        let mut field = String::new();
        let is_found = any_field(command, "", &mut |name, value| {
            name.clone_into(&mut field);
            self.is(name, value)
        });
        if let Some(declared) = declared.filter(|_| is_found && field != ORDER_ID) {
            let kind = declared.iter().find(|kind| kind.names().contains(&&*field))?;
            return Some(kind.names()[0].to_owned());
        }
        let is_assignable = field == ORDER_ID
            || (field.starts_with(char::is_lowercase) && !SENDERS_IDS.contains(&&*field));
        (is_found && is_assignable).then_some(field)
    }

    /// The ids that a command or a reply gives its order.
    pub(super) fn ids_in(
        message: &Value,
        sender: &Scope,
        declared: Option<&[IdFields]>,
    ) -> Vec<Self> {
        let Some(declared) = declared else {
            return Self::id_in(message, sender).into_iter().collect();
        };
        let id = |kind: IdFields| {
            let value = value_of(message, kind.names().first()?).filter(|it| !it.is_empty())?;
            let scope =
                if matches!(kind, IdFields::PerSender(_)) { sender.clone() } else { Scope::All };
            Some(Self::new(Fields::Declared(kind.names().to_vec()), &value, scope))
        };
        kinds(declared).filter_map(id).collect()
    }

    /// Whether the message gives its sender's own order an id of this value.
    pub(super) fn is_senders_id_in(&self, message: &Value, declared: Option<&[IdFields]>) -> bool {
        let ids = Self::ids_in(message, &Scope::Anonymous, declared);
        ids.iter().any(|id| id.scope != Scope::All && id.value == self.value)
    }

    /// The first field with a usual name of an id.
    fn id_in(command: &Value, sender: &Scope) -> Option<Self> {
        let mut id = None;
        any_field(command, "", &mut |name, value| {
            let is_senders = SENDERS_IDS.contains(&name);
            if (is_senders || SHARED_IDS.contains(&name)) && !value.is_empty() {
                let scope = if is_senders { sender.clone() } else { Scope::All };
                id = Some(Self::new(Fields::Ids, value, scope));
            }
            id.is_some()
        });
        id
    }

    pub(super) fn may_be_in(&self, bytes: &[u8]) -> bool {
        self.encodings.occur_in(bytes)
    }

    pub(super) fn admits(&self, party: Party<'_>) -> bool {
        self.scope.admits(party)
    }

    /// The part of the value that all its spellings share.
    pub(super) fn shortest(&self) -> &str {
        shortest(&self.value)
    }

    pub(super) fn is_word_of(&self, text: &str) -> bool {
        any_field(&Value::from(text), "", &mut |_, word| shortest(word) == self.shortest())
    }

    pub(super) fn is_in(&self, message: &Value) -> bool {
        any_field(message, "", &mut |name, value| self.is(name, value))
    }

    fn is(&self, name: &str, value: &str) -> bool {
        // The prices 1.1 and 1.10 are equal, but such ids are not.
        let is_exact = || is_id(name) || matches!(self.fields, Fields::Declared(_));
        (value == self.value || (shortest(value) == self.shortest() && !is_exact()))
            && self.may_be_named(name)
    }

    pub(super) fn may_be_named(&self, name: &str) -> bool {
        match &self.fields {
            Fields::Any => true,
            Fields::Named(wanted) => {
                wanted.eq_ignore_ascii_case(name) || tag_named(wanted) == Some(name)
            }
            Fields::Ids => is_id(name),
            Fields::Declared(names) => names.contains(&name),
        }
    }
}

/// A decimal fraction without its trailing zeros. Other text stays as it is.
fn shortest(value: &str) -> &str {
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    match value.trim_start_matches('-').split_once('.') {
        Some((whole, fraction)) if !whole.is_empty() && is_digits(whole) && is_digits(fraction) => {
            value.trim_end_matches('0').trim_end_matches('.')
        }
        _ => value,
    }
}

/// The first value of a field.
pub(super) fn value_of(message: &Value, field: &str) -> Option<String> {
    let mut found = None;
    any_field(message, "", &mut |name, value| {
        found = (name == field).then(|| value.to_owned());
        found.is_some()
    });
    found
}

/// Whether `holds` is true for the name and the value of any field. The name of a variant is a value too.
fn any_field(value: &Value, name: &str, holds: &mut dyn FnMut(&str, &str) -> bool) -> bool {
    match value {
        Value::Null => false,
        Value::Object(members) => {
            members.iter().any(|(key, member)| holds("", key) || any_field(member, key, holds))
        }
        Value::Array(items) => items.iter().any(|item| any_field(item, name, holds)),
        Value::String(text) if text.starts_with("35=") || text.starts_with("8=FIX") => {
            printed_fields(text).iter().any(|(tag, value)| holds(tag, value))
        }
        Value::String(text) => holds(name, text) || any_word(text, holds),
        _ => holds(name, &plain(value)),
    }
}

/// In free text such as `buy 5 id 7` or `Executed { token: "T 1" }`, a word's name is the word before it.
fn any_word(text: &str, holds: &mut dyn FnMut(&str, &str) -> bool) -> bool {
    let words = text.split('"').enumerate().flat_map(|(index, part)| {
        part.split(move |letter| index % 2 == 0 && " ,;:=(){}[]".contains(letter))
    });
    let mut name = "";
    words
        .filter(|word| !word.is_empty())
        .any(|word| holds(std::mem::replace(&mut name, word), word))
}

#[cfg(test)]
mod tests {
    use quorate_machine::typed::Message;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_whole_value_in_the_named_field_matches() {
        let message = json!({"New": {"to": 42, "fix": "35=D|11=A 1|38=7|1=QQ==|", "note": "Done { token: \"T 9\" }"}});
        for text in ["to=42", "=42", "A 1", "ClOrdID=A 1", "38=7", "token=T 9", "New", "QQ=="] {
            assert!(Term::parse(text, None).is_in(&message), "{text}");
        }
        for text in ["to=4", "from=42", "A", "=38", "11=7", "T"] {
            assert!(!Term::parse(text, None).is_in(&message), "{text}");
        }
    }

    #[test]
    fn order_id_belongs_to_its_sender_and_is_no_quantity() {
        let id = Term::id_in(&json!("35=D|11=100|"), &Scope::Session(1)).unwrap();
        assert!(id.is_in(&json!("35=F|11=101|41=100|")) && !id.is_in(&json!("35=D|11=5|38=100|")));
        assert_eq!(id.scope, Scope::Session(1));
    }

    #[test]
    fn declared_ids_replace_the_usual_names_and_keep_their_kinds_apart() {
        let declared = [IdFields::Global(&["deal", "parent"]), IdFields::PerSender(&["tag"])];
        let command = json!({"id": 1, "parent": 2, "deal": 3, "tag": 4, "fix": "35=D|11=5|"});
        let ids = Term::ids_in(&command, &Scope::Session(1), Some(&declared));
        let found: Vec<_> = ids.iter().map(|id| (&*id.value, id.scope != Scope::All)).collect();
        assert_eq!(found, [("3", false), ("4", true), ("5", true)]);
        assert!(ids[0].is_in(&json!({"parent": 3})) && !ids[0].is_in(&json!({"tag": 3, "id": 3})));
    }

    #[test]
    fn encoded_numbers_pass_the_filter() {
        let mut bytes = 70_000_u32.to_be_bytes().to_vec();
        (4242_u64, -300_i32, 900_i64).encode(&mut bytes).unwrap();
        let passes = ["70000", "4242", "-300", "900", "4243"]
            .map(|it| Term::parse(it, None).may_be_in(&bytes));
        assert_eq!(passes, [true, true, true, true, false]);
    }

    #[test]
    fn fix_values_match_as_they_were_sent_and_prices_by_their_amount() {
        let bytes = "35=D\x0111=A|9=B\x0141=1.10\x0144=10.50\x0138=100\x0158=it's é\x01".as_bytes();
        let message = json!(crate::protocols::fix::text(bytes));
        for text in ["11=A|9=B", "44=10.5", "10.500", "38=100.0", "it's é", "1.10"] {
            let term = Term::parse(text, None);
            assert!(term.may_be_in(bytes) && term.is_in(&message), "{text}");
        }
        for text in ["A", "9=B", "1.1", "38=1", "44=10.05"] {
            assert!(!Term::parse(text, None).is_in(&message), "{text}");
        }
        assert!(Term::parse("A|B", None).is_in(&json!("35=8|11=A|B|38=1|")));
    }
}
