//! The HTTP gateway's OpenAPI document: the fixed routes in `template.json`, and the service's own types.

use quorate_machine::typed::Schema;
use serde_json::{Map, Value, json};

/// The gateway's own components have a dot in their names, which those of a service never have.
const TEMPLATE: &str = include_str!("template.json");

#[must_use]
pub fn document(schema: &Schema, allows_anonymous: bool) -> Value {
    let mut document: Value = TEMPLATE.parse().expect("a test reads the template");
    document["info"]["title"] = schema.service.as_str().into();
    document["info"]["version"] = schema.version.to_string().into();
    if allows_anonymous {
        document["security"] = json!([{ "bearer": [] }, {}]);
    }
    let mut messages = schema.to_json_schema();
    adapt(&mut messages);
    let components = &mut document["components"]["schemas"];
    for part in ["Command", "Reply", "Error", "Query", "Answer", "Streams"] {
        components[format!("quorate.{part}")] = messages["properties"][part.to_lowercase()].take();
    }
    if let Value::Object(definitions) = messages["$defs"].take() {
        // The others are only hints for one generator of Java classes.
        let types = definitions.into_iter().filter(|(_, it)| it.get("javaType").is_none());
        types.for_each(|(name, definition)| components[name] = definition);
    }
    document
}

/// Points references at the components, and turns wide integers into strings. A service's field may be
/// named like a keyword, but its value is then an object.
fn adapt(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(adapt),
        Value::Object(keywords) => {
            if let Some(Value::String(target)) = keywords.get_mut("$ref") {
                *target = target.replace("#/$defs/", "#/components/schemas/");
            }
            quote_if_wide(keywords);
            keywords.values_mut().for_each(adapt);
        }
        _ => {}
    }
}

fn quote_if_wide(keywords: &mut Map<String, Value>) {
    let allows = |name: &str| match keywords.get("type") {
        Some(Value::Array(types)) => types.iter().any(|it| it == name),
        one => one.is_some_and(|it| it == name),
    };
    // A 128-bit integer has no maximum.
    let maximum = keywords.get("maximum").and_then(Value::as_u64);
    if !allows("integer") || maximum.is_some_and(|it| u32::try_from(it).is_ok()) {
        return;
    }
    let types = if allows("null") { json!(["string", "null"]) } else { json!("string") };
    let is_unsigned = keywords.get("minimum").and_then(Value::as_u64) == Some(0);
    let pattern = if is_unsigned { "^[0-9]+$" } else { "^-?[0-9]+$" };
    *keywords = Map::from_iter([("type".into(), types), ("pattern".into(), pattern.into())]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Value {
        let mut schema: Value = Schema::default().to_json().parse().unwrap();
        let fields = [
            ("type", json!("u64")),
            ("maximum", json!({ "option": "i64" })),
            ("$ref", json!("u128")),
            ("small", json!("u32")),
            ("price", json!("f64")),
        ];
        let fields = fields.map(|(name, shape)| json!({ "name": name, "shape": shape }));
        schema["types"] = json!({ "Session": { "struct": fields } });
        schema["command"] = json!({ "type": "Session" });
        schema["streams"] = json!({ "trades": { "list": "i128" } });
        document(&Schema::from_json(schema.to_string().as_bytes()).unwrap(), false)
    }

    #[test]
    fn only_wide_integers_become_strings() {
        let components = &example()["components"]["schemas"];
        let fields = &components["Session"]["properties"];
        assert_eq!(fields["type"], json!({ "type": "string", "pattern": "^[0-9]+$" }));
        assert_eq!(fields["$ref"], fields["type"]);
        assert_eq!(
            fields["maximum"],
            json!({ "type": ["string", "null"], "pattern": "^-?[0-9]+$" })
        );
        assert_eq!(fields["small"]["type"], "integer");
        assert_eq!(fields["price"]["type"], json!(["number", "string"]));
        assert_eq!(components["TradesMessage"]["items"]["type"], "string");
    }

    #[test]
    fn every_reference_has_its_target() {
        let document = example();
        let text = document.to_string();
        let targets: Vec<_> = text.split(r##""$ref":"#"##).skip(1).collect();
        assert!(targets.len() > 20);
        for target in targets {
            let pointer = target.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some_and(Value::is_object), "{pointer}");
        }
    }
}
