//! Describes the JSON of a service's messages in JSON Schema, for code generators and validators.
//!
//! Where two keywords say the same, it uses the one that more generators understand. So an enum is
//! an object with exactly one of its properties, and not a `oneOf` of objects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{Member, Schema, Shape};

impl Schema {
    /// Returns a JSON Schema (draft 2020-12) of the messages that clients send and receive.
    ///
    /// It allows whatever [`Schema::decode`] returns, and lets optional fields be left out. It omits the
    /// other spellings that [`Schema::encode`] tolerates, such as an integer in quotes. Its properties
    /// `command`, `reply`, `error`, `query`, `answer` and `streams` refer to named definitions.
    #[must_use]
    pub fn to_json_schema(&self) -> Value {
        let mut writer = Writer::new(self);
        let parts = [
            ("command", &self.command),
            ("reply", &self.reply),
            ("error", &self.error),
            ("query", &self.query),
            ("answer", &self.answer),
        ];
        let mut properties: Map<_, _> = parts
            .into_iter()
            .map(|(part, shape)| (part.into(), writer.named(part, shape)))
            .collect();
        let streams = self.streams.iter().map(|(stream, shape)| {
            (stream.clone(), writer.named(&format!("{stream} message"), shape))
        });
        properties.insert("streams".into(), object(streams.collect()));
        while let Some((key, name)) = writer.pending.pop() {
            let definition = writer.definition(key, &name);
            writer.definitions.insert(name, definition);
        }
        for (_, shape) in parts {
            writer.add_java_class(shape);
        }
        for part in ["reply", "error", "answer", "streams"] {
            writer.open_structs(&properties[part]);
        }
        // Some generators skip a definition unless a property refers to it directly.
        let types = writer.definitions.keys().map(|name| (name.clone(), reference(name)));
        properties.insert("types".into(), object(types.collect()));
        let header = json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": "Messages",
            "description": format!("The messages of {}, version {}", self.service, self.version),
        });
        with(with(header, object(properties)), json!({ "$defs": writer.definitions }))
    }
}

struct Writer<'a> {
    schema: &'a Schema,
    /// How often each name was asked for, in lower case because it may become a file name.
    taken: BTreeMap<String, usize>,
    /// The names of the entries of [`Schema::types`], and whether a message uses them.
    names: BTreeMap<&'a str, (String, bool)>,
    /// The keys and names of the used types that have no definition yet.
    pending: Vec<(&'a str, String)>,
    definitions: BTreeMap<String, Value>,
}

impl<'a> Writer<'a> {
    fn new(schema: &'a Schema) -> Self {
        let mut writer = Self {
            schema,
            taken: ["messages", "streams", "types"].map(|name| (name.to_owned(), 1)).into(),
            names: BTreeMap::new(),
            pending: Vec::new(),
            definitions: BTreeMap::new(),
        };
        // The service's own names come first.
        for key in schema.types.keys() {
            let name = match key.rsplit_once('@').filter(|_| schema.changed.contains_key(key)) {
                Some((place, _)) => writer.claim(&format!("any {place}")),
                None => writer.claim(key),
            };
            writer.names.insert(key, (name, false));
        }
        writer
    }

    /// Returns an unused class name that resembles `wanted`.
    fn claim(&mut self, wanted: &str) -> String {
        let mut name = class_name(wanted);
        loop {
            let count = self.taken.entry(name.to_ascii_lowercase()).or_default();
            *count += 1;
            if *count == 1 {
                return name;
            }
            name += &count.to_string();
        }
    }

    fn define(&mut self, wanted: &str, write: impl FnOnce(&mut Self, &str) -> Value) -> Value {
        let name = self.claim(wanted);
        let (definition, reference) = (write(self, &name), reference(&name));
        self.definitions.insert(name, definition);
        reference
    }

    /// `jsonschema2pojo` writes no class for a `oneOf`. If `shape` is such an enum, this asks for a class
    /// of its name, with the variants that have data.
    fn add_java_class(&mut self, shape: &Shape) {
        let Shape::Type(key) = shape else { return };
        let Some((name, _)) = self.names.get(key.as_str()).cloned() else { return };
        let Some(data) = self.definitions.get(&name).and_then(|it| it.pointer("/oneOf/1")) else {
            return;
        };
        let class = json!({ "type": "object", "javaType": name, "extends": data });
        if !self.definitions.values().any(|known| *known == class) {
            self.define(&format!("{name} class"), |_, _| class);
        }
    }

    /// Allows further keys in the structs that a result can contain, because a later version may add fields.
    fn open_structs(&mut self, result: &Value) {
        let mut pending = references(result);
        let mut seen = BTreeSet::new();
        while let Some(name) = pending.pop() {
            let Some(definition) = self.definitions.get_mut(&name).filter(|_| seen.insert(name))
            else {
                continue;
            };
            pending.extend(references(definition));
            let is_form = definition["required"][0].as_str().is_some_and(|it| it.starts_with("@v"));
            if definition["required"].is_array() && !is_form {
                definition.as_object_mut().map(|it| it.shift_remove("additionalProperties"));
            }
        }
    }

    /// Refers to `shape`, which gets the name `wanted` unless it has one.
    fn named(&mut self, wanted: &str, shape: &'a Shape) -> Value {
        match shape {
            Shape::Type(_) => self.value(wanted, shape),
            _ => self.define(wanted, |writer, name| writer.value(name, shape)),
        }
    }

    fn definition(&mut self, key: &str, name: &str) -> Value {
        let schema = self.schema;
        let old = self.value(name, &schema.types[key]);
        let Some((version, new, _)) = schema.changed.get(key) else { return old };
        let (new, tag) = (self.value(name, new), format!("@v{version}"));
        let tagged = self.define(&format!("{name} v{version}"), |_, _| {
            with(
                object([(tag.clone(), new.clone())].into_iter().collect()),
                json!({ "required": [tag] }),
            )
        });
        // Only a request may leave out the name of its form.
        if key.starts_with("command@") || key.starts_with("query@") {
            json!({ "anyOf": [old, new, tagged] })
        } else {
            json!({ "anyOf": [old, tagged] })
        }
    }

    /// `owner` is the name of the definition that contains `shape`.
    fn value(&mut self, owner: &str, shape: &'a Shape) -> Value {
        match shape {
            Shape::Type(key) => {
                let Some((name, is_used)) = self.names.get_mut(key.as_str()) else {
                    return nothing();
                };
                if !core::mem::replace(is_used, true) {
                    self.pending.push((key.as_str(), name.clone()));
                }
                reference(name)
            }
            Shape::Option(inner) => nullable(self.value(owner, inner)),
            Shape::Since(_, inner) | Shape::Added(_, inner) => self.value(owner, inner),
            Shape::List(item) => json!({ "type": "array", "items": self.value(owner, item) }),
            Shape::Array(length, item) => {
                array(*length, json!({ "items": self.value(owner, item) }))
            }
            Shape::Tuple(items) if items.is_empty() => array(0, json!({})),
            Shape::Tuple(items) => {
                let items: Vec<_> = items.iter().map(|item| self.value(owner, item)).collect();
                array(items.len(), json!({ "prefixItems": items }))
            }
            Shape::Map(key, value) => {
                let map =
                    json!({ "type": "object", "additionalProperties": self.value(owner, value) });
                match self.key_pattern(key) {
                    Some(pattern) => with(map, json!({ "propertyNames": { "pattern": pattern } })),
                    None => map,
                }
            }
            Shape::Struct(fields) => self.fields(owner, fields),
            Shape::Enum(variants) => self.variants(owner, variants),
            _ => primitive(shape),
        }
    }

    fn fields(&mut self, owner: &str, fields: &'a [Member]) -> Value {
        let required: Vec<_> =
            fields.iter().filter(|it| !it.is_optional()).map(|it| &it.name).collect();
        let properties = fields.iter().map(|it| (it.name.clone(), self.value(owner, &it.shape)));
        with(object(properties.collect()), json!({ "required": required }))
    }

    fn variants(&mut self, owner: &str, variants: &'a [Member]) -> Value {
        let (bare, filled): (Vec<_>, Vec<_>) =
            variants.iter().partition(|variant| variant.shape == Shape::Unit);
        let names: Vec<_> = bare.iter().map(|variant| &variant.name).collect();
        let names = json!({ "type": "string", "enum": names });
        let properties = filled.iter().map(|it| (it.name.clone(), self.contents(owner, it)));
        let data =
            with(object(properties.collect()), json!({ "minProperties": 1, "maxProperties": 1 }));
        match (bare.is_empty(), filled.is_empty()) {
            (true, true) => nothing(),
            (true, false) => data,
            (false, true) => names,
            (false, false) => {
                let names = self.define(&format!("{owner} name"), |_, _| names);
                json!({ "oneOf": [names, self.define(&format!("{owner} data"), |_, _| data)] })
            }
        }
    }

    /// The fields of a variant get its name, after that of their enum if it is taken.
    fn contents(&mut self, owner: &str, Member { name, shape, .. }: &'a Member) -> Value {
        if !matches!(shape, Shape::Struct(_)) {
            self.value(owner, shape)
        } else if self.taken.contains_key(&class_name(name).to_ascii_lowercase()) {
            self.named(&format!("{owner} {name}"), shape)
        } else {
            self.named(name, shape)
        }
    }

    /// The text of a map's keys, if they are integers or booleans.
    fn key_pattern(&self, mut key: &'a Shape) -> Option<&'static str> {
        // The bound ends a newtype that contains itself.
        for _ in 0..super::decode::DEPTH_MAX {
            let Shape::Type(name) = key else { break };
            key = self.schema.types.get(name)?;
        }
        match key {
            Shape::Bool => Some("^(true|false)$"),
            Shape::U8 | Shape::U16 | Shape::U32 | Shape::U64 | Shape::U128 => Some(UNSIGNED),
            Shape::I8 | Shape::I16 | Shape::I32 | Shape::I64 | Shape::I128 => Some(SIGNED),
            _ => None,
        }
    }
}

const UNSIGNED: &str = "^[0-9]+$";
const SIGNED: &str = "^-?[0-9]+$";
const FLOAT: &str = r"^(NaN|-?Infinity|-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?)$";

fn primitive(shape: &Shape) -> Value {
    let integer = |min: i64, max: u64| json!({ "type": "integer", "minimum": min, "maximum": max });
    let signed = |bits: u32| integer(i64::MIN >> (64 - bits), u64::MAX >> (65 - bits));
    match shape {
        Shape::Unit => json!({ "type": "null" }),
        Shape::Bool => json!({ "type": "boolean" }),
        Shape::U8 => integer(0, u8::MAX.into()),
        Shape::U16 => integer(0, u16::MAX.into()),
        Shape::U32 => integer(0, u32::MAX.into()),
        Shape::U64 => integer(0, u64::MAX),
        Shape::I8 => signed(8),
        Shape::I16 => signed(16),
        Shape::I32 => signed(32),
        Shape::I64 => signed(64),
        // A pattern applies only to a string, and a minimum only to a number.
        Shape::U128 => json!({ "type": ["integer", "string"], "minimum": 0, "pattern": UNSIGNED }),
        Shape::I128 => json!({ "type": ["integer", "string"], "pattern": SIGNED }),
        Shape::F32 | Shape::F64 => {
            json!({ "type": ["number", "string"], "pattern": FLOAT })
        }
        Shape::Char => json!({ "type": "string", "minLength": 1, "maxLength": 1 }),
        Shape::String => json!({ "type": "string" }),
        Shape::Raw(bytes) => {
            json!({ "type": "string", "pattern": format!("^([0-9a-fA-F]{{2}}){{{bytes}}}$") })
        }
        _ => nothing(),
    }
}

/// For a value that has no JSON, because its layout is unknown.
fn nothing() -> Value {
    json!({ "not": {} })
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/$defs/{name}") })
}

/// The names of the definitions that `schema` refers to.
fn references(schema: &Value) -> Vec<String> {
    match schema {
        Value::Array(items) => items.iter().flat_map(references).collect(),
        Value::Object(keywords) => {
            let own = keywords.get("$ref").and_then(|it| it.as_str()?.strip_prefix("#/$defs/"));
            keywords.values().flat_map(references).chain(own.map(str::to_owned)).collect()
        }
        _ => Vec::new(),
    }
}

fn object(properties: Map<String, Value>) -> Value {
    let mut object = json!({ "type": "object", "additionalProperties": false });
    object["properties"] = properties.into();
    object
}

fn array(length: usize, items: Value) -> Value {
    with(json!({ "type": "array", "minItems": length, "maxItems": length }), items)
}

fn nullable(mut schema: Value) -> Value {
    let null = Value::from("null");
    let is_enum = schema.get("enum").is_some();
    match schema.get_mut("type").filter(|_| !is_enum) {
        Some(Value::Array(types)) if types.contains(&null) => {}
        Some(Value::Array(types)) => types.push(null),
        Some(one) if *one == null => {}
        Some(one) => *one = json!([one.take(), "null"]),
        None => return json!({ "anyOf": [schema, { "type": "null" }] }),
    }
    schema
}

/// Adds the keywords of `more` to `schema`.
fn with(mut schema: Value, more: Value) -> Value {
    if let (Some(keywords), Value::Object(more)) = (schema.as_object_mut(), more) {
        keywords.extend(more);
    }
    schema
}

/// Joins the ASCII words of `text`, each with a capital letter.
fn class_name(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let name: String = words
        .filter_map(|word| word.split_at_checked(1))
        .flat_map(|(first, rest)| [first.to_ascii_uppercase(), rest.to_owned()])
        .collect();
    if name.starts_with(char::is_alphabetic) { name } else { format!("Type{name}") }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::super::tests::of_command;
    use super::*;

    fn names(schema: &Schema) -> Vec<String> {
        schema.to_json_schema()["$defs"].as_object().unwrap().keys().cloned().collect()
    }

    #[test]
    fn types_that_share_a_name_get_a_definition_each() {
        #[derive(Serialize, Deserialize)]
        struct Reply(Option<Box<Reply>>);
        #[derive(Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Order {
            GoodTill { day: Result<u8, Reply> },
            Order { size: Result<i8, ()> },
        }
        let expected = "Answer Error GoodTill Order OrderOrder Query Reply Reply2 Result Result2 \
                        Result2Data Result2Name";
        assert_eq!(names(&of_command::<Order>()).join(" "), expected);
    }

    #[test]
    fn only_options_may_be_left_out_and_only_a_result_may_have_unknown_fields() {
        #[derive(Serialize, Deserialize)]
        struct Order {
            size: u8,
            note: Option<String>,
        }
        let mut schema = of_command::<Order>();
        let mut expected = json!({
            "type": "object",
            "additionalProperties": false,
            "properties": {
                "size": { "type": "integer", "minimum": 0, "maximum": 255 },
                "note": { "type": ["string", "null"] },
            },
            "required": ["size"],
        });
        assert_eq!(schema.to_json_schema()["$defs"]["Order"], expected);
        schema.reply = schema.command.clone();
        expected.as_object_mut().unwrap().shift_remove("additionalProperties");
        assert_eq!(schema.to_json_schema()["$defs"]["Order"], expected);
    }

    #[test]
    fn changed_message_allows_each_form() {
        let mut schema = Schema { command: Shape::Type("command@2".into()), ..Schema::default() };
        schema.types.insert("command@2".into(), Shape::Bool);
        schema.changed.insert("command@2".into(), (2, Shape::String, 1));
        let definitions = &schema.to_json_schema()["$defs"];
        let forms = json!([{ "type": "boolean" }, { "type": "string" }, reference("AnyCommandV2")]);
        assert_eq!(definitions["AnyCommand"]["anyOf"], forms);
        assert_eq!(definitions["AnyCommandV2"]["properties"], json!({ "@v2": forms[1] }));
    }

    #[test]
    fn only_a_request_may_leave_out_the_name_of_its_form() {
        for (key, count) in [("command@2", 3), ("query@2", 3), ("reply@2", 2), ("event@2", 2)] {
            let mut schema = Schema { reply: Shape::Type(key.into()), ..Schema::default() };
            schema.types.insert(key.into(), Shape::Bool);
            schema.changed.insert(key.into(), (2, Shape::String, 1));
            let document = schema.to_json_schema();
            let mut definitions = document["$defs"].as_object().unwrap().values();
            let forms = definitions.find_map(|it| it["anyOf"].as_array()).unwrap();
            assert_eq!(forms.len(), count, "{key}");
        }
    }

    #[test]
    fn undefined_and_cyclic_types_of_another_program_are_described() {
        let named = |key: &str| Box::new(Shape::Type(key.into()));
        let mut schema =
            Schema { command: Shape::Map(named("é/"), named("gone")), ..Schema::default() };
        schema.types.insert("é/".into(), *named("é/"));
        schema.reply = *named("é/");
        let definitions = &schema.to_json_schema()["$defs"];
        assert_eq!(definitions["Command"]["additionalProperties"], nothing());
        assert_eq!(definitions["Type"], reference("Type"));
    }
}
