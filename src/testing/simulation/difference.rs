//! Names the collection and the key in which two states of a typed service differ.
//!
//! It reads their snapshots with the schema, so a state may come from another build or process.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::report::guarded;
use crate::service::read_words;
use crate::service::schema::schema_of;
use crate::typed::Schema;
use crate::typed::schema::Shape;
use crate::typed::state::read_encoded;
use quorate_machine::testing::probe::AnyService;
use quorate_machine::testing::step::shown;

/// The service's snapshot, or as much as it could write.
pub(super) fn image_of(service: &dyn AnyService) -> Vec<u8> {
    let mut image = Vec::new();
    let _ = guarded("", || service.snapshot(&mut image));
    image
}

/// Describes the first place in which the snapshot `found` differs from the state of `expected`.
/// Returns `None` if there is none, or the service has no schema.
pub(super) fn state_difference(expected: &dyn AnyService, found: &[u8]) -> Option<String> {
    let schema = Schema::from_json(schema_of(expected)?.json()).ok()?;
    let (expected, found) = (contents(&schema, &image_of(expected))?, contents(&schema, found)?);
    let places: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
    let mut places = places.into_iter().filter(|place| expected.get(*place) != found.get(*place));
    let place = places.next()?;
    // A snapshot leaves out a cell that has its default value.
    let absent = if place.ends_with(']') { "missing" } else { "the default" };
    let text = |state: &Contents| shown(Some(state.get(place).map_or(absent, |it| it).into()), &[]);
    let more = match places.count() {
        0 => String::new(),
        count => format!(" (further differences: {count})"),
    };
    let place = shown(Some(place.clone()), &[]);
    Some(format!("{place} is {} instead of {}{more}", text(&found), text(&expected)))
}

/// The JSON of each stored value, by its place, such as `state.orders[7]`.
type Contents = BTreeMap<String, String>;

fn contents(schema: &Schema, mut image: &[u8]) -> Option<Contents> {
    let mut contents = Contents::new();
    collect(schema, &schema.state, "state", &mut image, &mut contents).map(|()| contents)
}

fn collect(
    schema: &Schema,
    shape: &Shape,
    place: &str,
    image: &mut &[u8],
    contents: &mut Contents,
) -> Option<()> {
    let stored = match shape {
        Shape::State(fields) => {
            let [count] = read_words(image).ok()?;
            return (0..count).try_for_each(|_| {
                let name: String = postcard::from_bytes(&read_encoded(image).ok()?.0).ok()?;
                let field = fields.iter().find(|field| field.name == name)?;
                collect(schema, &field.shape, &format!("{place}.{name}"), image, contents)
            });
        }
        Shape::Cell(value, _) => Shape::clone(value),
        Shape::Map(key, value) => {
            Shape::List(Shape::Tuple(vec![Shape::clone(key), Shape::clone(value)]).into())
        }
        Shape::Queue(item) => Shape::Tuple(vec![Shape::U64, Shape::List(item.clone())]),
        _ => return None,
    };
    let (bytes, layout) = read_encoded(image).ok()?;
    let Ok(value) = decode(schema.clone(), stored, layout, &bytes) else {
        contents.insert(place.to_owned(), format!("0x{}", hex::encode(bytes)));
        return Some(());
    };
    let entry = |key: &Value, value: &Value| (format!("{place}[{key}]"), value.to_string());
    match shape {
        Shape::Map(..) => contents.extend(value.as_array()?.iter().map(|it| entry(&it[0], &it[1]))),
        Shape::Queue(_) => {
            let items = value[1].as_array()?.iter().enumerate();
            contents.extend(items.map(|(index, item)| entry(&index.into(), item)));
        }
        _ => contents.extend([(place.to_owned(), value.to_string())]),
    }
    Some(())
}

/// Decodes a value that was stored without the fields of the versions after `layout`.
fn decode(mut schema: Schema, mut shape: Shape, layout: u32, bytes: &[u8]) -> Result<Value, ()> {
    schema.types.values_mut().chain([&mut shape]).for_each(|shape| remove_fields(shape, layout));
    schema.decode(&shape, bytes).map_err(drop)
}

fn remove_fields(shape: &mut Shape, layout: u32) {
    if let Shape::Added(version, inner) = shape {
        *shape = Shape::Since(*version, core::mem::take(inner));
    }
    match shape {
        // Unlike `Unit`, this does not turn a variant into one without a value.
        Shape::Since(version, _) if *version > layout => {
            *shape = Shape::Since(0, Shape::Unit.into());
        }
        Shape::Since(_, inner)
        | Shape::Option(inner)
        | Shape::List(inner)
        | Shape::Array(_, inner) => {
            remove_fields(inner, layout);
        }
        Shape::Map(key, value) => {
            remove_fields(key, layout);
            remove_fields(value, layout);
        }
        Shape::Tuple(items) => items.iter_mut().for_each(|item| remove_fields(item, layout)),
        Shape::Struct(members) | Shape::Enum(members) => {
            for member in members {
                remove_fields(&mut member.shape, layout);
            }
        }
        _ => {}
    }
}
