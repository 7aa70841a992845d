//! Reads a dictionary in the QuickFIX XML format.

use std::collections::{BTreeMap, BTreeSet};

use roxmltree::{Document, Node};

use super::{Version, tag};
use quorate_base::text::escape::{self, quoted};

/// Of components and groups together.
const DEPTH_MAX: usize = 32;
/// After components are expanded.
const ELEMENTS_MAX: usize = 1_000_000;
/// Those that a dictionary must have. A venue without resends leaves out the other two.
const SESSION_MESSAGES: &[u8] = b"0135A";

/// The messages and fields that a gateway accepts.
#[derive(Clone, Debug)]
pub struct Dictionary {
    /// `None` for a transport dictionary.
    version: Option<Version>,
    /// The file says FIX 5.0 without a service pack, as those of QuickFIX/J all do.
    lacks_service_pack: bool,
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
    /// The field comes from a FIX 5.0 dictionary, so session messages do not know it.
    pub(super) is_application_only: bool,
    /// Its name ends in `Password`.
    pub(super) is_password: bool,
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
    /// Parses the XML of a dictionary for a [`Version`], such as QuickFIX's `FIX44.xml`, or of a
    /// FIXT 1.1 transport dictionary.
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
        let version = stated_version(root)?;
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
        let is_application = version >= Some(Version::Fix50);
        let missing = SESSION_MESSAGES.chunks(1).find(|&kind| !messages.contains_key(kind));
        if let Some(kind) = missing.filter(|_| !is_application) {
            return Err(at(list, format!("the session message {} is missing", quoted(kind))));
        }
        let mut layout = |name| match section(root, name) {
            Err(_) if is_application => Ok(Layout::default()),
            node => names.layout(node?, 0),
        };
        let (header, trailer) = (layout("header")?, layout("trailer")?);
        let lacks_service_pack = is_application && !root.has_attribute("servicepack");
        let mut parsed = Self { version, lacks_service_pack, fields, header, trailer, messages };
        if lacks_service_pack {
            parsed.version = Some(parsed.service_pack_of_messages());
        } else if version == Some(Version::Fix42) {
            parsed.allow_credentials();
        }
        if parsed.has_session_messages() {
            parsed.allow_resends();
        }
        Ok(parsed)
    }

    /// Returns the version that the root element states, or `None` for a FIXT 1.1 transport
    /// dictionary. If a FIX 5.0 dictionary states no service pack, its message types decide.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// Completes a FIX 5.0 dictionary with the header, the trailer and the session messages of a
    /// FIXT 1.1 dictionary, whose definitions win. A gateway does this itself; a test needs it for
    /// [`Input::from_body`](super::Input::from_body).
    #[must_use]
    pub fn with_transport(mut self, transport: &Self) -> Self {
        for field in self.fields.values_mut() {
            field.is_application_only = true;
        }
        self.fields.extend(transport.fields.clone());
        self.messages.extend(transport.messages.clone());
        Self { header: transport.header.clone(), trailer: transport.trailer.clone(), ..self }
    }

    /// Whether a session of this version may use the dictionary.
    #[doc(hidden)]
    #[must_use]
    pub fn serves(&self, version: Version) -> bool {
        self.version == Some(version) || self.lacks_service_pack && version >= Version::Fix50
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_session_messages(&self) -> bool {
        !self.header.members.is_empty()
            && SESSION_MESSAGES.chunks(1).all(|kind| self.messages.contains_key(kind))
    }

    /// Service Pack 1 added the message types BQ to CB, and Service Pack 2 added CC to CE.
    fn service_pack_of_messages(&self) -> Version {
        let version = |kind: &Vec<u8>| match kind[..] {
            [b'C', b'C'..=b'E'] => Version::Fix50Sp2,
            [b'B', b'Q'..=b'Z'] | [b'C', b'A' | b'B'] => Version::Fix50Sp1,
            _ => Version::Fix50,
        };
        self.messages.keys().map(version).max().unwrap_or(Version::Fix50)
    }

    /// Adds the standard ResendRequest and SequenceReset, if they are missing.
    fn allow_resends(&mut self) {
        use Format::{Boolean, Timestamp, Unsigned};
        let mut add = |layout: &mut Layout, fields: [(i64, Format); 2]| {
            for (tag, format) in fields {
                self.fields.entry(tag).or_insert_with(|| Definition::new(format));
                let place = layout.members.len();
                layout.members.entry(tag).or_insert(Member { place, group: None });
            }
        };
        for (kind, fields, required) in [
            (b'2', [(7, Unsigned), (16, Unsigned)], vec![7, 16]),
            (b'4', [(36, Unsigned), (123, Boolean)], vec![36]),
        ] {
            self.messages.entry(vec![kind]).or_insert_with(|| {
                let mut layout = Layout { required, ..Layout::default() };
                add(&mut layout, fields);
                add(&mut self.header, [(43, Boolean), (122, Timestamp)]);
                layout
            });
        }
    }

    /// FIX 4.2 has no `Username` and `Password`. Its engines borrow them, or use `RawData`.
    fn allow_credentials(&mut self) {
        let Some(logon) = self.messages.get_mut(&b"A"[..]) else { return };
        for (tag, format) in
            [(95, Format::Unsigned), (96, Format::Data), (553, Format::Text), (554, Format::Text)]
        {
            self.fields.entry(tag).or_insert_with(|| Definition::new(format));
            let place = logon.members.len();
            logon.members.entry(tag).or_insert(Member { place, group: None });
        }
    }
}

impl Definition {
    fn new(format: Format) -> Self {
        Self { format, values: BTreeSet::new(), is_application_only: false, is_password: false }
    }
}

/// Returns `None` for FIXT 1.1.
fn stated_version(root: Node<'_, '_>) -> Result<Option<Version>> {
    let stated = |name| root.attribute(name).map(str::trim);
    let numbers = (stated("major"), stated("minor"), stated("servicepack").unwrap_or("0"));
    match numbers {
        _ if !root.has_tag_name("fix") => Err(at(root, "expected <fix> as the root element")),
        (Some("1"), Some("1"), "0") => Ok(None),
        (Some("4"), Some("2"), _) => Ok(Some(Version::Fix42)),
        (Some("4"), Some("4"), _) => Ok(Some(Version::Fix44)),
        (Some("5"), Some("0"), "0") => Ok(Some(Version::Fix50)),
        (Some("5"), Some("0"), "1") => Ok(Some(Version::Fix50Sp1)),
        (Some("5"), Some("0"), "2") => Ok(Some(Version::Fix50Sp2)),
        (major, minor, pack) => {
            let [major, minor] = [major, minor].map(Option::unwrap_or_default);
            let reason = format!(
                "expected <fix> of FIX 4.2, 4.4, 5.0 to 5.0 SP2 or FIXT 1.1, but major is {}, minor \
                 is {} and servicepack is {}",
                quoted(major),
                quoted(minor),
                quoted(pack)
            );
            Err(at(root, reason))
        }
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
    // Some files spell types as `MONTH-YEAR` and `DAY-OF-MONTH`.
    let format = match attribute(node, "type")?.to_ascii_uppercase().replace('-', "").as_str() {
        "STRING" | "CURRENCY" | "EXCHANGE" | "COUNTRY" | "LANGUAGE" | "MONTHYEAR"
        | "LOCALMKTTIME" | "TZTIMEONLY" | "TZTIMESTAMP" | "XID" | "XIDREF" => Format::Text,
        "MULTIPLEVALUESTRING" | "MULTIPLESTRINGVALUE" | "MULTIPLECHARVALUE" => Format::Words,
        "CHAR" => Format::Character,
        "BOOLEAN" => Format::Boolean,
        "INT" | "LONG" => Format::Integer,
        "LENGTH" | "NUMINGROUP" | "SEQNUM" | "TAGNUM" | "DAYOFMONTH" => Format::Unsigned,
        "FLOAT" | "QTY" | "QUANTITY" | "PRICE" | "PRICEOFFSET" | "AMT" | "PERCENTAGE" => {
            Format::Float
        }
        "UTCTIMESTAMP" | "TIME" => Format::Timestamp,
        "UTCDATEONLY" | "UTCDATE" | "LOCALMKTDATE" | "DATE" => Format::Date,
        "UTCTIMEONLY" => Format::Time,
        "DATA" | "XMLDATA" => Format::Data,
        other => return Err(at(node, format!("{} is not a FIX type", quoted(other)))),
    };
    // The list of messages decides which types exist.
    let is_open = flag(node, "allowOtherValues")? || tag == tag::MSG_TYPE;
    let values = elements(node).filter(|value| value.has_tag_name("value") && !is_open);
    let values = values.map(|value| match attribute(value, "enum")? {
        // `Dictionary::load` replaces invalid bytes, and no message would have the resulting value.
        text if text.contains(char::REPLACEMENT_CHARACTER) => {
            Err(at(value, "the value is not valid UTF-8; save the file as UTF-8".to_owned()))
        }
        text => Ok(text.into()),
    });
    let is_password = matches!(format, Format::Text | Format::Data)
        && attribute(node, "name")?.to_ascii_lowercase().ends_with("password");
    Ok(Definition {
        values: values.collect::<Result<_>>()?,
        is_password,
        ..Definition::new(format)
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The values to which the dictionary limits a field that has these attributes and children.
    fn values(tag: u32, attributes: &str, children: &str) -> Result<Vec<Vec<u8>>> {
        let xml = format!("<field name='Side' type='CHAR' {attributes}>{children}</field>");
        let document = Document::parse(&xml).unwrap();
        Ok(definition(document.root_element(), tag)?.values.into_iter().collect())
    }

    #[test]
    fn field_is_limited_to_its_listed_values_unless_it_is_open() {
        let listed = "<value enum='1'/><description/><value enum='2'/>";
        assert_eq!(values(54, "", listed).unwrap(), [b"1", b"2"]);
        assert_eq!(values(54, "allowOtherValues='N'", listed).unwrap(), [b"1", b"2"]);
        assert_eq!(values(54, "allowOtherValues='Y'", listed), Ok(Vec::new()));
        assert_eq!(values(tag::MSG_TYPE, "", listed), Ok(Vec::new()));
        let error = values(54, "", "\n<value enum='\u{fffd}'/>").unwrap_err();
        assert_eq!(error.line, 2);
    }
}
