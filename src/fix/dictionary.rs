//! Reads a dictionary in the QuickFIX XML format.

use std::collections::{BTreeMap, BTreeSet};

use roxmltree::{Document, Node};

use super::tag;
use crate::text::escape::{self, quoted};

/// Of components and groups together.
const DEPTH_MAX: usize = 32;
/// After components are expanded.
const ELEMENTS_MAX: usize = 1_000_000;

/// The messages and fields that a gateway accepts.
#[derive(Clone, Debug)]
pub struct Dictionary {
    pub(super) fields: BTreeMap<i64, Definition>,
    pub(super) header: Layout,
    pub(super) trailer: Layout,
    pub(super) messages: BTreeMap<Vec<u8>, Layout>,
}

/// A mistake in a dictionary, with its line.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct DictionaryError {
    line: u32,
    reason: String,
}

#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub(super) format: Format,
    /// Empty if any value is allowed.
    pub(super) values: BTreeSet<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    Text,
    Words,
    Character,
    Boolean,
    Integer,
    Unsigned,
    Float,
    Timestamp,
    Date,
    Time,
    Data,
}

/// The fields of a message, or of one entry of a group.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    pub(super) members: BTreeMap<i64, Member>,
    pub(super) required: Vec<i64>,
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    /// The member at place 0 starts each entry of a group.
    pub(super) place: usize,
    pub(super) group: Option<Layout>,
}

type Result<T> = core::result::Result<T, DictionaryError>;

impl Dictionary {
    /// Parses the XML of a FIX 4.4 dictionary, such as QuickFIX's `FIX44.xml`.
    ///
    /// # Errors
    /// The XML is malformed, a name is undefined or defined twice, a session message is missing, or
    /// components and groups nest deeper than 32 levels or expand to more than a million fields.
    pub fn parse(xml: &str) -> Result<Self> {
        let document = Document::parse(xml).map_err(|error| DictionaryError {
            line: error.pos().row,
            reason: escape::text(&error.to_string()).chars().take(200).collect(),
        })?;
        let root = document.root_element();
        let version = ["major", "minor"].map(|name| root.attribute(name));
        if !root.has_tag_name("fix") || version != [Some("4"); 2] {
            return Err(at(root, r#"expected <fix major="4" minor="4">"#));
        }
        let mut names = Names { room: ELEMENTS_MAX, ..Names::default() };
        let mut fields = BTreeMap::new();
        for node in elements(section(root, "fields")?) {
            let (name, number) = (attribute(node, "name")?, attribute(node, "number")?);
            let tag = number.parse::<u32>().ok().filter(|&tag| tag > 0);
            let tag = tag.ok_or_else(|| at(node, format!("{} is not a tag", quoted(number))))?;
            define(&mut names.tags, name, tag, node, name)?;
            define(&mut fields, tag.into(), definition(node, tag)?, node, number)?;
        }
        for node in section(root, "components").into_iter().flat_map(elements) {
            let name = attribute(node, "name")?;
            define(&mut names.components, name, node, node, name)?;
        }
        let (list, mut messages) = (section(root, "messages")?, BTreeMap::new());
        for node in elements(list) {
            let kind = attribute(node, "msgtype")?;
            define(&mut messages, kind.as_bytes().to_vec(), names.layout(node, 0)?, node, kind)?;
        }
        if let Some(kind) = b"012345A".chunks(1).find(|&kind| !messages.contains_key(kind)) {
            return Err(at(list, format!("the session message {} is missing", quoted(kind))));
        }
        let header = names.layout(section(root, "header")?, 0)?;
        Ok(Self { fields, header, trailer: names.layout(section(root, "trailer")?, 0)?, messages })
    }
}

#[derive(Default)]
struct Names<'a> {
    tags: BTreeMap<&'a str, u32>,
    components: BTreeMap<&'a str, Node<'a, 'a>>,
    room: usize,
}

impl<'a> Names<'a> {
    fn layout(&mut self, node: Node<'a, 'a>, depth: usize) -> Result<Layout> {
        let mut layout = Layout::default();
        self.expand(node, true, depth, &mut layout).map(|()| layout)
    }

    /// All fields of an optional component are optional, as in QuickFIX.
    fn expand(
        &mut self,
        parent: Node<'a, 'a>,
        is_required: bool,
        depth: usize,
        layout: &mut Layout,
    ) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(at(parent, format!("nested more than {DEPTH_MAX} deep, or in itself")));
        }
        for node in elements(parent) {
            let too_many = || at(node, format!("more than {ELEMENTS_MAX} fields in all messages"));
            self.room = self.room.checked_sub(1).ok_or_else(too_many)?;
            let (name, is_required) =
                (attribute(node, "name")?, flag(node, "required")? && is_required);
            let undefined = || at(node, format!("{} is not defined", quoted(name)));
            let group = match node.tag_name().name() {
                "field" => None,
                "group" => Some(self.layout(node, depth + 1)?),
                "component" => {
                    let component = *self.components.get(name).ok_or_else(undefined)?;
                    self.expand(component, is_required, depth + 1, layout)?;
                    continue;
                }
                _ => return Err(at(node, "expected <field>, <group> or <component>")),
            };
            let (tag, place) = (*self.tags.get(name).ok_or_else(undefined)?, layout.members.len());
            if !is_framing(tag.into()) {
                layout.members.entry(tag.into()).or_insert(Member { place, group });
                layout.required.extend(is_required.then_some(i64::from(tag)));
            }
        }
        Ok(())
    }
}

/// Whether the field is outside the bytes that `BodyLength` counts.
pub(super) fn is_framing(tag: i64) -> bool {
    matches!(tag.try_into(), Ok(tag::BEGIN_STRING | tag::BODY_LENGTH | tag::CHECK_SUM))
}

fn definition(node: Node<'_, '_>, tag: u32) -> Result<Definition> {
    let format = match attribute(node, "type")?.to_ascii_uppercase().as_str() {
        "STRING" | "CURRENCY" | "EXCHANGE" | "COUNTRY" | "LANGUAGE" | "MONTHYEAR"
        | "LOCALMKTTIME" | "TZTIMEONLY" | "TZTIMESTAMP" | "XID" | "XIDREF" => Format::Text,
        "MULTIPLEVALUESTRING" | "MULTIPLESTRINGVALUE" | "MULTIPLECHARVALUE" => Format::Words,
        "CHAR" => Format::Character,
        "BOOLEAN" => Format::Boolean,
        "INT" | "LONG" => Format::Integer,
        "LENGTH" | "NUMINGROUP" | "SEQNUM" | "TAGNUM" | "DAYOFMONTH" => Format::Unsigned,
        "FLOAT" | "QTY" | "PRICE" | "PRICEOFFSET" | "AMT" | "PERCENTAGE" => Format::Float,
        "UTCTIMESTAMP" | "TIME" => Format::Timestamp,
        "UTCDATEONLY" | "UTCDATE" | "LOCALMKTDATE" | "DATE" => Format::Date,
        "UTCTIMEONLY" => Format::Time,
        "DATA" | "XMLDATA" => Format::Data,
        other => return Err(at(node, format!("{} is not a FIX type", quoted(other)))),
    };
    // The list of messages decides which types exist.
    let is_open = flag(node, "allowOtherValues")? || tag == tag::MSG_TYPE;
    let values = elements(node).filter(|value| value.has_tag_name("value") && !is_open);
    let values = values.map(|value| Ok(attribute(value, "enum")?.into()));
    Ok(Definition { format, values: values.collect::<Result<_>>()? })
}

fn define<K: Ord, V>(
    map: &mut BTreeMap<K, V>,
    key: K,
    value: V,
    node: Node<'_, '_>,
    name: &str,
) -> Result<()> {
    let old = map.insert(key, value);
    old.map_or(Ok(()), |_| Err(at(node, format!("{} is defined twice", quoted(name)))))
}

fn elements<'a>(parent: Node<'a, 'a>) -> impl Iterator<Item = Node<'a, 'a>> {
    parent.children().filter(Node::is_element)
}

fn section<'a>(root: Node<'a, 'a>, name: &str) -> Result<Node<'a, 'a>> {
    let found = elements(root).find(|node| node.has_tag_name(name));
    found.ok_or_else(|| at(root, format!("<{name}> is missing")))
}

fn attribute<'a>(node: Node<'a, 'a>, name: &str) -> Result<&'a str> {
    let value = node.attribute(name).map(str::trim);
    value.ok_or_else(|| at(node, format!("the attribute `{name}` is missing")))
}

fn flag(node: Node<'_, '_>, name: &str) -> Result<bool> {
    match node.attribute(name).map(str::trim) {
        Some("Y" | "y" | "true") => Ok(true),
        Some("N" | "n" | "false") | None => Ok(false),
        Some(other) => Err(at(node, format!("`{name}` is {}; expected Y or N", quoted(other)))),
    }
}

fn at(node: Node<'_, '_>, reason: impl Into<String>) -> DictionaryError {
    let line = node.document().text_pos_at(node.range().start).row;
    DictionaryError { line, reason: reason.into() }
}
