//! Loads a schema file and the files that it includes (`xi:include`) into one tree of elements.

use core::fmt::Display;
use core::str::FromStr;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use roxmltree::{Document, Node, ParsingOptions};

use quorate::text::escape::{self, excerpt, quoted};
use quorate::text::read_to_string;

/// The largest total size of a schema and its included files.
const SCHEMA_BYTES_MAX: u64 = 64 << 20;
/// The most XML nodes (elements, text and comments) in a schema and its included files.
const NODES_MAX: u32 = 1 << 20;
/// The longest chain of includes.
const INCLUDE_DEPTH_MAX: usize = 8;
/// The most includes in one schema.
const INCLUDES_MAX: usize = 256;
/// The deepest nesting of elements in one file.
const NESTING_MAX: usize = 64;
const XINCLUDE: [&str; 2] = ["http://www.w3.org/2001/XInclude", "http://www.w3.org/2003/XInclude"];

/// Why a schema cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SchemaError {
    #[error("cannot read the SBE schema {}: {source}", escape::path(.path))]
    Read { path: PathBuf, source: io::Error },
    /// `place` is the file and, where known, the line and the element.
    #[error("{place}: {reason}")]
    Invalid { place: String, reason: String },
}

pub(super) type Result<T> = core::result::Result<T, SchemaError>;

/// An XML element that remembers where it came from. Namespace prefixes are dropped.
pub(super) struct Element {
    pub(super) tag: String,
    attributes: Vec<(String, String)>,
    pub(super) text: String,
    pub(super) children: Vec<Element>,
    file: Rc<SourceFile>,
    offset: usize,
}

struct SourceFile {
    path: PathBuf,
    text: String,
}

impl Element {
    pub(super) fn attribute(&self, key: &str) -> Option<&str> {
        self.attributes.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    pub(super) fn required(&self, key: &str) -> Result<&str> {
        let missing = || self.error(format_args!("missing attribute \"{key}\""));
        self.attribute(key).ok_or_else(missing)
    }

    pub(super) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            text.trim().parse().map_err(|_| {
                self.error(format_args!("{key}={} is not a non-negative integer", quoted(text)))
            })
        };
        self.attribute(key).map(parse).transpose()
    }

    /// An error that names this element's file and line.
    pub(super) fn error(&self, reason: impl Display) -> SchemaError {
        let line = 1 + self.file.text[..self.offset].matches('\n').count();
        let name = self.attribute("name").map(|name| format!(" name={}", quoted(name)));
        let (path, tag) = (escape::path(&self.file.path), excerpt(&self.tag));
        let place = format!("{path}: line {line}: <{tag}{}>", name.unwrap_or_default());
        SchemaError::Invalid { place, reason: reason.to_string() }
    }
}

/// Reads a schema file and returns its root element, with every include replaced by the included content.
pub(super) fn load(path: &Path) -> Result<Element> {
    let mut loader = Loader {
        bytes_left: SCHEMA_BYTES_MAX,
        nodes_left: NODES_MAX,
        includes_left: INCLUDES_MAX,
        chain: Vec::new(),
    };
    let bytes = loader.read(path);
    loader.parse(path, &bytes.map_err(|source| SchemaError::Read { path: path.into(), source })?)
}

/// What remains of the limits, which all files of a schema share.
struct Loader {
    bytes_left: u64,
    nodes_left: u32,
    includes_left: usize,
    /// The canonical paths of the files being parsed, outermost first.
    chain: Vec<PathBuf>,
}

impl Loader {
    fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let too_large = || {
            io::Error::other(format!(
                "a schema and its included files may take at most {} MiB",
                SCHEMA_BYTES_MAX >> 20
            ))
        };
        let file = File::open(path)?;
        if file.metadata()?.len() > self.bytes_left {
            return Err(too_large());
        }
        // A pipe or device has no length.
        let mut bytes = Vec::new();
        let length = file.take(self.bytes_left + 1).read_to_end(&mut bytes)?;
        self.bytes_left = self.bytes_left.checked_sub(length as u64).ok_or_else(too_large)?;
        Ok(bytes)
    }

    fn parse(&mut self, path: &Path, bytes: &[u8]) -> Result<Element> {
        let invalid =
            |reason: String| SchemaError::Invalid { place: escape::path(path).into(), reason };
        let text =
            read_to_string(bytes, bytes.len()).map_err(|error| invalid(error.to_string()))?;
        let file = Rc::new(SourceFile { path: path.into(), text });
        let options = ParsingOptions { nodes_limit: self.nodes_left, ..ParsingOptions::default() };
        let document = Document::parse_with_options(&file.text, options).map_err(|error| {
            invalid(if error == roxmltree::Error::NodesLimitReached {
                format!("the schema has more than {NODES_MAX} XML nodes")
            } else {
                format!("line {}: invalid XML: {}", error.pos().row, excerpt(&error.to_string()))
            })
        })?;
        self.nodes_left = self.nodes_left.saturating_sub(document.descendants().count() as u32);
        self.chain.push(path.canonicalize().unwrap_or_else(|_| path.into()));
        let root = self.element(document.root_element(), &file);
        self.chain.pop();
        root
    }

    fn element(&mut self, node: Node<'_, '_>, file: &Rc<SourceFile>) -> Result<Element> {
        let mut element = childless(node, file);
        if node.ancestors().nth(NESTING_MAX + 1).is_some() {
            return Err(element.error(format!("elements are nested more than {NESTING_MAX} deep")));
        }
        for child in node.children().filter(Node::is_element) {
            if is_xinclude(child, "include") {
                element.children.extend(self.include(child, file)?);
            } else {
                element.children.push(self.element(child, file)?);
            }
        }
        Ok(element)
    }

    /// The root element of the included file, or the content of `xi:fallback` if that file does not exist.
    fn include(&mut self, node: Node<'_, '_>, file: &Rc<SourceFile>) -> Result<Vec<Element>> {
        let include = childless(node, file);
        let href = include.required("href")?;
        let refuse = |reason: &dyn Display| {
            include.error(format_args!("cannot include {}: {reason}", quoted(href)))
        };
        if include.attribute("xpointer").is_some() || include.attribute("parse") == Some("text") {
            return Err(refuse(&"xpointer and parse=\"text\" are not supported"));
        }
        if self.chain.len() > INCLUDE_DEPTH_MAX {
            return Err(refuse(&format!("includes are nested more than {INCLUDE_DEPTH_MAX} deep")));
        }
        let too_many = || refuse(&format!("the schema has more than {INCLUDES_MAX} includes"));
        self.includes_left = self.includes_left.checked_sub(1).ok_or_else(too_many)?;
        let not_local = || refuse(&"only local files can be included; download it first");
        let path = file.path.with_file_name("").join(local_path(href).ok_or_else(not_local)?);
        let fallback = node.children().find(|child| is_xinclude(*child, "fallback"));
        let canonical = match (path.canonicalize(), fallback) {
            (Ok(canonical), _) => canonical,
            (Err(error), Some(fallback)) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(self.element(fallback, file)?.children);
            }
            (Err(error), _) => return Err(refuse(&error)),
        };
        if self.chain.contains(&canonical) {
            return Err(refuse(&"the file includes itself"));
        }
        // Opening a named pipe would wait forever.
        if !canonical.is_file() {
            return Err(refuse(&"not a regular file"));
        }
        let bytes = self.read(&path).map_err(|error| refuse(&error))?;
        Ok(vec![self.parse(&path, &bytes)?])
    }
}

fn childless(node: Node<'_, '_>, file: &Rc<SourceFile>) -> Element {
    let attributes = node.attributes().filter(|attribute| attribute.namespace().is_none());
    Element {
        tag: node.tag_name().name().into(),
        attributes: attributes.map(|found| (found.name().into(), found.value().into())).collect(),
        text: node.children().filter(Node::is_text).filter_map(|child| child.text()).collect(),
        children: Vec::new(),
        file: Rc::clone(file),
        offset: node.range().start,
    }
}

fn is_xinclude(node: Node<'_, '_>, tag: &str) -> bool {
    XINCLUDE.iter().any(|&namespace| node.has_tag_name((namespace, tag)))
}

/// The path of a relative reference or `file:` URI, with `%XX` decoded. `None` if it names a host or another scheme.
fn local_path(href: &str) -> Option<PathBuf> {
    let path = href.strip_prefix("file:").unwrap_or(href);
    let path = path.strip_prefix("//").filter(|rest| rest.starts_with('/')).unwrap_or(path);
    if path.starts_with("//") || path.split('/').next()?.contains(':') {
        return None;
    }
    let mut parts = path.split('%');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend([b'%'].into_iter().chain(part.bytes())),
        }
    }
    Some(String::from_utf8_lossy(&bytes).into_owned().into())
}
