//! Builds the message layouts of a Simple Binary Encoding (SBE) 1.0 schema from its XML.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use serde_json::{Value, json};

use quorate::text::escape::quoted;

use super::charset::Charset;
use super::primitive::{Primitive, Scalar};
use super::xml::{self, Element, Result, SchemaError};

/// The deepest nesting of types, and of groups.
const DEPTH_MAX: usize = 16;
/// The most values in one type, counting those of its members. A few nested references could otherwise describe billions.
const VALUES_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Schema {
    pub(super) id: u64,
    pub(super) big_endian: bool,
    pub(super) header: Rc<Type>,
    /// By template id.
    pub(super) messages: BTreeMap<u64, Message>,
    /// Faults that do not prevent decoding.
    pub(crate) warnings: Vec<SchemaError>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) name: String,
    pub(super) body: Body,
}

/// The content of a message or group entry: a block of fields, then groups, then variable-length data.
#[derive(Debug, Default)]
pub(super) struct Body {
    pub(super) fields: Vec<Field>,
    pub(super) groups: Vec<Group>,
    pub(super) data: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) since_version: u64,
    pub(super) dimension: Rc<Type>,
    pub(super) body: Body,
}

/// A field of a block, or a member of a composite.
#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) offset: usize,
    pub(super) since_version: u64,
    pub(super) of: Rc<Type>,
}

#[derive(Clone, Debug)]
pub(super) struct Type {
    /// Its encoded size.
    pub(super) bytes: usize,
    /// The number of values in it, counting those of its members.
    pub(super) values: usize,
    /// The encoded value that means "absent", if the type is optional.
    pub(super) null: Option<Scalar>,
    pub(super) shape: Shape,
}

#[derive(Clone, Debug)]
pub(super) enum Shape {
    /// A value that is stored in the schema and takes no bytes.
    Constant(Value),
    /// One value, an array, or a string.
    Simple {
        primitive: Primitive,
        length: usize,
        charset: Option<Charset>,
    },
    Enum {
        primitive: Primitive,
        names: Rc<[(Scalar, String)]>,
    },
    /// Names by bit number.
    Set {
        primitive: Primitive,
        names: Rc<[(u32, String)]>,
    },
    Composite(Vec<Field>),
}

impl Schema {
    /// Reads a schema file and the files that it includes.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let root = xml::load(path)?;
        if root.tag != "messageSchema" {
            return Err(root.error("expected <messageSchema> as the root element"));
        }
        let big_endian = match root.attribute("byteOrder") {
            None | Some("littleEndian") => false,
            Some("bigEndian") => true,
            Some(other) => {
                let other = quoted(other);
                return Err(
                    root.error(format!("byteOrder={other} is not littleEndian or bigEndian"))
                );
            }
        };
        let (mut types, mut definitions) = (Types::default(), Vec::new());
        types.collect(&root, &mut definitions)?;
        let name = root.attribute("headerType").unwrap_or("messageHeader");
        let header =
            types.counters(&root, name, &["blockLength", "templateId", "schemaId", "version"])?;
        let mut messages = BTreeMap::new();
        for element in definitions {
            element.required("id")?;
            let id = element.number("id")?.unwrap_or(0);
            let name = element.required("name")?.to_owned();
            if messages.insert(id, Message { name, body: types.body(element, 0)? }).is_some() {
                return Err(element.error(format!("another message has the id {id}")));
            }
        }
        let id = root.number("id")?.unwrap_or(0);
        Ok(Self { id, big_endian, header, messages, warnings: types.warnings })
    }
}

impl Type {
    fn new(bytes: usize, shape: Shape) -> Self {
        Self { bytes, values: 1, null: None, shape }
    }

    fn constant(value: Value) -> Self {
        Self::new(0, Shape::Constant(value))
    }

    pub(super) fn member(&self, name: &str) -> Option<&Field> {
        let Shape::Composite(members) = &self.shape else { return None };
        members.iter().find(|member| member.name == name)
    }

    /// Whether it can hold a length, a count or an id.
    fn is_integer(&self) -> bool {
        match &self.shape {
            Shape::Constant(value) => value.is_u64(),
            Shape::Simple { primitive, length: 1, .. } | Shape::Enum { primitive, .. } => {
                !matches!(primitive, Primitive::Float | Primitive::Double)
            }
            _ => false,
        }
    }

    /// Makes it optional, with the `nullValue` of `element` if there is one. A composite is absent if its first member is.
    fn make_optional(&mut self, element: &Element) -> Result<()> {
        match &mut self.shape {
            Shape::Simple { primitive, .. } | Shape::Enum { primitive, .. } => {
                let declared = element.attribute("nullValue");
                let declared =
                    declared.map(|text| scalar(element, *primitive, text)).transpose()?;
                self.null = declared.or(self.null).or(Some(primitive.null()));
            }
            Shape::Composite(members) => {
                if let Some(first) = members.iter_mut().find(|member| member.of.bytes > 0) {
                    Rc::make_mut(&mut first.of).make_optional(element)?;
                }
            }
            Shape::Constant(_) | Shape::Set { .. } => {}
        }
        Ok(())
    }
}

/// The named types of a schema. Each is built on first use, so definitions can come in any order.
#[derive(Default)]
struct Types<'a> {
    definitions: BTreeMap<&'a str, &'a Element>,
    built: BTreeMap<&'a str, Rc<Type>>,
    warnings: Vec<SchemaError>,
}

impl<'a> Types<'a> {
    /// Finds the type and message definitions. An include can nest one `<types>` or `<messages>` section in another.
    fn collect(&mut self, section: &'a Element, messages: &mut Vec<&'a Element>) -> Result<()> {
        for child in &section.children {
            match child.tag.as_str() {
                "types" | "messages" | "messageSchema" => self.collect(child, messages)?,
                "message" => messages.push(child),
                "type" | "enum" | "set" | "composite" => {
                    self.definitions.insert(child.required("name")?, child);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The type that `user` refers to by name.
    fn named(&mut self, user: &Element, name: &'a str, depth: usize) -> Result<Rc<Type>> {
        if let Some(built) = self.built.get(name) {
            return Ok(Rc::clone(built));
        }
        let built = match (self.definitions.get(name), Primitive::named(name)) {
            (Some(&element), _) => self.build(element, depth)?,
            (None, Some(primitive)) => {
                let shape = Shape::Simple { primitive, length: 1, charset: None };
                Rc::new(Type::new(primitive.bytes(), shape))
            }
            (None, None) => return Err(user.error(format!("unknown type {}", quoted(name)))),
        };
        self.built.insert(name, Rc::clone(&built));
        Ok(built)
    }

    /// A composite that must have these integer members.
    fn counters(&mut self, user: &Element, name: &'a str, members: &[&str]) -> Result<Rc<Type>> {
        let found = self.named(user, name, 0)?;
        for member in members {
            if !found.member(member).is_some_and(|member| member.of.is_integer()) {
                let name = quoted(name);
                return Err(user.error(format!("type {name} needs an integer member \"{member}\"")));
            }
        }
        Ok(found)
    }

    fn build(&mut self, element: &'a Element, depth: usize) -> Result<Rc<Type>> {
        if depth > DEPTH_MAX {
            return Err(element.error(format!(
                "types are nested more than {DEPTH_MAX} deep; does this one refer to itself?"
            )));
        }
        let built = match element.tag.as_str() {
            "type" => self.simple(element)?,
            "enum" | "set" => self.enum_or_set(element, depth)?,
            "composite" => self.composite(element, depth)?,
            _ => return Err(element.error("expected <type>, <enum>, <set> or <composite>")),
        };
        self.with_presence(element, Rc::new(built), depth)
    }

    /// Applies the `presence`, `nullValue` and `valueRef` of a type or field.
    fn with_presence(
        &mut self,
        element: &'a Element,
        mut of: Rc<Type>,
        depth: usize,
    ) -> Result<Rc<Type>> {
        match element.attribute("presence").unwrap_or("required") {
            "required" if element.attribute("nullValue").is_none() => {}
            "required" | "optional" => Rc::make_mut(&mut of).make_optional(element)?,
            "constant" => of = Rc::new(Type::constant(self.constant(element, &of, depth)?)),
            other => {
                let other = quoted(other);
                return Err(element
                    .error(format!("presence={other} is not required, optional or constant")));
            }
        }
        Ok(of)
    }

    /// The value of a constant: the name in `valueRef="Side.BUY"`, the constant of its type, or the element's text.
    fn constant(&mut self, element: &'a Element, of: &Type, depth: usize) -> Result<Value> {
        if let Some(reference) = element.attribute("valueRef") {
            let (type_name, name) = reference.split_once('.').unwrap_or((reference, ""));
            return match &self.named(element, type_name, depth + 1)?.shape {
                Shape::Enum { names, .. } if names.iter().any(|(_, known)| known == name) => {
                    Ok(json!(name))
                }
                _ => Err(element.error(format!(
                    "valueRef={} does not name a value of an enum",
                    quoted(reference)
                ))),
            };
        }
        let text = element.text.trim();
        match of.shape {
            Shape::Constant(ref value) => Ok(value.clone()),
            Shape::Simple { primitive: Primitive::Char, .. } => Ok(json!(text)),
            Shape::Simple { primitive, .. } if !text.is_empty() => {
                Ok(scalar(element, primitive, text)?.json())
            }
            _ => Err(element.error("a constant needs a value or a valueRef")),
        }
    }

    fn simple(&mut self, element: &Element) -> Result<Type> {
        let name = element.required("primitiveType")?;
        let unknown = || element.error(format!("unknown primitiveType {}", quoted(name)));
        let primitive = Primitive::named(name).ok_or_else(unknown)?;
        let length: usize = element.number("length")?.unwrap_or(1);
        let bytes = length.checked_mul(primitive.bytes());
        let bytes = bytes.ok_or_else(|| element.error("the length is too large"))?;
        let encoding = element.attribute("characterEncoding");
        let charset = encoding.map(Charset::named);
        if let (Some(name), Some(Charset::Unsupported)) = (encoding, charset) {
            self.warnings.push(element.error(format!(
                "characterEncoding={} is not supported; this text is shown in hexadecimal",
                quoted(name)
            )));
        }
        Ok(Type::new(bytes, Shape::Simple { primitive, length, charset }))
    }

    fn enum_or_set(&mut self, element: &'a Element, depth: usize) -> Result<Type> {
        let encoding = self.named(element, element.required("encodingType")?, depth + 1)?;
        let Shape::Simple { primitive, length: 1, .. } = encoding.shape else {
            return Err(element.error("encodingType must be a single char or integer"));
        };
        let (mut values, mut bits) = (Vec::new(), Vec::new());
        let (is_set, width) = (element.tag == "set", 8 * primitive.bytes() as u32);
        for child in &element.children {
            let name = child.required("name")?.to_owned();
            match (child.tag.as_str(), is_set) {
                ("validValue", false) => {
                    values.push((scalar(child, primitive, &child.text)?, name));
                }
                ("choice", true) => match child.text.trim().parse() {
                    Ok(bit) if bit < width => bits.push((bit, name)),
                    _ => {
                        let text = quoted(&child.text);
                        return Err(
                            child.error(format!("{text} is not a bit number below {width}"))
                        );
                    }
                },
                (_, false) => return Err(child.error("expected <validValue>")),
                (_, true) => return Err(child.error("expected <choice>")),
            }
        }
        if is_set {
            return Ok(Type::new(encoding.bytes, Shape::Set { primitive, names: bits.into() }));
        }
        // Every enum has a null value, whatever its presence.
        let null = encoding.null.or(Some(primitive.null()));
        Ok(Type {
            null,
            ..Type::new(encoding.bytes, Shape::Enum { primitive, names: values.into() })
        })
    }

    fn composite(&mut self, element: &'a Element, depth: usize) -> Result<Type> {
        check_unique_names(element)?;
        let (mut members, mut bytes, mut values) = (Vec::new(), 0, 1);
        for child in &element.children {
            let of = if child.tag == "ref" {
                self.referenced(child, depth + 1)?
            } else {
                self.build(child, depth + 1)?
            };
            values += of.values;
            if values > VALUES_MAX {
                return Err(child.error(format!("more than {VALUES_MAX} values in one type")));
            }
            members.push(place(child, of, &mut bytes)?);
        }
        Ok(Type { values, ..Type::new(bytes, Shape::Composite(members)) })
    }

    /// The type of a `<field>` or `<ref>`.
    fn referenced(&mut self, element: &'a Element, depth: usize) -> Result<Rc<Type>> {
        let of = self.named(element, element.required("type")?, depth)?;
        self.with_presence(element, of, depth)
    }

    fn body(&mut self, element: &'a Element, depth: usize) -> Result<Body> {
        if depth > DEPTH_MAX {
            return Err(element.error(format!("groups are nested more than {DEPTH_MAX} deep")));
        }
        check_unique_names(element)?;
        let (mut body, mut end) = (Body::default(), 0);
        for child in &element.children {
            match child.tag.as_str() {
                "field" => body.fields.push(place(child, self.referenced(child, 0)?, &mut end)?),
                "group" => {
                    let name = child.attribute("dimensionType").unwrap_or("groupSizeEncoding");
                    body.groups.push(Group {
                        name: child.required("name")?.to_owned(),
                        since_version: child.number("sinceVersion")?.unwrap_or(0),
                        dimension: self.counters(child, name, &["blockLength", "numInGroup"])?,
                        body: self.body(child, depth + 1)?,
                    });
                }
                "data" => {
                    let of = self.counters(child, child.required("type")?, &["length"])?;
                    if of
                        .member("varData")
                        .zip(of.member("length"))
                        .is_none_or(|(data, length)| data.offset < length.offset + length.of.bytes)
                    {
                        return Err(
                            child.error("its type needs a member \"varData\" after \"length\"")
                        );
                    }
                    body.data.push(place(child, of, &mut 0)?);
                }
                _ => return Err(child.error("expected <field>, <group> or <data>")),
            }
        }
        Ok(body)
    }
}

/// Refuses two fields of one name, because the second would hide the first.
fn check_unique_names(parent: &Element) -> Result<()> {
    let mut seen = BTreeSet::new();
    let is_repeat = |child: &&Element| {
        child.attribute("name").is_some_and(|name| !seen.insert(name.to_owned()))
    };
    let repeated = parent.children.iter().find(is_repeat);
    repeated.map_or(Ok(()), |child| Err(child.error("another field has the same name")))
}

/// Places a field at its `offset`, or else at `end`, and moves `end` past it.
fn place(element: &Element, of: Rc<Type>, end: &mut usize) -> Result<Field> {
    let name = element.required("name")?.to_owned();
    let offset = element.number("offset")?.unwrap_or(*end);
    if offset < *end {
        return Err(element
            .error(format!("offset {offset} overlaps the previous field, which ends at {end}")));
    }
    *end = offset.checked_add(of.bytes).ok_or_else(|| element.error("the offset is too large"))?;
    Ok(Field { name, offset, since_version: element.number("sinceVersion")?.unwrap_or(0), of })
}

fn scalar(element: &Element, primitive: Primitive, text: &str) -> Result<Scalar> {
    let invalid = || element.error(format!("{} is not a valid {}", quoted(text), primitive.name()));
    primitive.parse(text).ok_or_else(invalid)
}
