//! Finds the messages in lines of JSON: one on each line, pretty-printed, or in an array.

use std::collections::VecDeque;
use std::mem;

use quorate_machine::typed::Schema;
use quorate_machine::typed::schema::Shape;

/// The longest line. Programs save a whole array on one line.
pub(crate) const LINE_BYTES_MAX: usize = 256 << 20;
/// The longest text of one message.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The line on which a message starts, and its encoding or what is wrong with it.
pub(crate) type Parsed = (u64, Result<Vec<u8>, String>);

/// The line on which a value starts, and its text.
type Text = (u64, Vec<u8>);

/// Whether one message can be written as an array.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AsArray {
    Never,
    /// A struct, by the positions of its fields, or a message with several forms.
    Rarely,
    Always,
}

/// Splits the input only by its brackets, commas and quotes. The syntax is the parser's business.
pub(crate) struct JsonInput {
    as_array: AsArray,
    /// The value that has not ended yet.
    value: Text,
    /// Its open brackets.
    depth: usize,
    /// The line on which the array around it starts.
    array: Option<u64>,
    /// The earlier values of that array and their size, while the array may still be one message.
    held: Option<(Vec<Text>, usize)>,
    ready: VecDeque<Text>,
    fault: Option<(u64, String)>,
}

impl JsonInput {
    /// Returns `None` if the messages of this shape may have a text form other than JSON.
    pub(crate) fn new(schema: &Schema, shape: &Shape) -> Option<Self> {
        // Bounded, because a type may contain only itself.
        let inner = std::iter::successors(Some(shape), |shape| match shape {
            Shape::Type(key) if !schema.changed.contains_key(key) => schema.types.get(key),
            Shape::Option(inner) | Shape::Since(_, inner) | Shape::Added(_, inner) => {
                Some(&**inner)
            }
            _ => None,
        });
        let as_array = match inner.take(128).last()? {
            Shape::Unknown => return None,
            Shape::List(_) | Shape::Array(..) | Shape::Tuple(_) => AsArray::Always,
            Shape::Struct(_) | Shape::Type(_) => AsArray::Rarely,
            _ => AsArray::Never,
        };
        let (value, ready) = (Text::default(), VecDeque::new());
        Some(Self { as_array, value, depth: 0, array: None, held: None, ready, fault: None })
    }

    /// Whether [`JsonInput::next`] has a result.
    pub(crate) fn is_ready(&self) -> bool {
        !self.ready.is_empty() || self.fault.is_some()
    }

    /// Encodes the next message whose end has been read.
    pub(crate) fn next(&mut self, parse: &impl Parse) -> Option<Parsed> {
        match self.ready.pop_front() {
            Some((line, text)) => Some((line, parse(&text))),
            None => self.fault.take().map(|(line, why)| (line, Err(why))),
        }
    }

    /// Reads a line, without its line end.
    ///
    /// # Errors
    /// A message is too long, so the rest of the input cannot be read.
    pub(crate) fn read_line(
        &mut self,
        line: u64,
        text: &[u8],
        parse: &impl Parse,
    ) -> Result<(), String> {
        let opens = matches!(text.trim_ascii_start().first(), Some(b'{' | b'['));
        // A line that lacks its closing bracket must not swallow the following messages.
        let continues = matches!(self.value.1.trim_ascii_end().last(), Some(b'[' | b',' | b':'));
        if opens && !continues && self.array.is_none() {
            self.end_value();
        }
        let (mut in_string, mut is_escaped) = (false, false);
        for (index, &byte) in text.iter().enumerate() {
            let (is_outermost, is_empty) = (!in_string && self.depth == 0, self.value.1.is_empty());
            match byte {
                b' ' | b'\t' if is_empty => {}
                b'[' if is_empty && self.array.is_none() => {
                    self.array = Some(line);
                    self.held = (self.as_array != AsArray::Never).then(Default::default);
                }
                b']' if is_outermost && self.array.is_some() => self.end_array(parse),
                b',' if is_outermost && self.array.is_some() => {
                    if is_empty {
                        self.value = (line, vec![byte]); // for the parser to refuse
                    }
                    self.end_value();
                }
                // Between objects that were copied from an array.
                b',' if is_empty && text.trim_ascii_start().first() != Some(&b',') => {}
                _ => {
                    if is_empty {
                        self.value.0 = line;
                    }
                    self.value.1.push(byte);
                    match byte {
                        _ if mem::take(&mut is_escaped) => {}
                        b'\\' if in_string => is_escaped = true,
                        b'"' => in_string = !in_string,
                        b'{' | b'[' if !in_string => self.depth += 1,
                        b'}' | b']' if !in_string => self.close_bracket(&text[index + 1..]),
                        _ => {}
                    }
                }
            }
            if self.value.1.len() > MESSAGE_BYTES_MAX {
                let start = self.value.0;
                return Err(format!(
                    "line {start}: the message is longer than the limit of {MESSAGE_BYTES_MAX} bytes"
                ));
            }
        }
        let is_open_object = self.value.1.starts_with(b"{") && self.depth > 0;
        if self.array.is_none() && (in_string || !is_open_object) {
            self.end_value();
        } else if !self.value.1.is_empty() && self.value.1.len() <= MESSAGE_BYTES_MAX {
            self.value.1.push(b'\n');
        }
        Ok(())
    }

    /// Ends the input.
    pub(crate) fn finish(&mut self) {
        match self.array.take() {
            Some(line) => {
                (self.value, self.held) = (Text::default(), None);
                let why = "the array that starts here does not end; look for a missing bracket";
                self.fault = Some((line, why.to_owned()));
            }
            None => self.end_value(),
        }
    }

    /// `rest` follows the bracket on its line.
    fn close_bracket(&mut self, rest: &[u8]) {
        self.depth = self.depth.saturating_sub(1);
        if self.depth > 0 || self.array.is_some() || !self.value.1.starts_with(b"{") {
            return;
        }
        // Anything but another object may be a field after a stray brace. It stays part of the
        // message, which would otherwise be sent without that field.
        if rest.iter().find(|byte| !b" \t\r,".contains(byte)).is_none_or(|byte| *byte == b'{') {
            self.end_value();
        }
    }

    fn end_value(&mut self) {
        let (line, mut text) = mem::take(&mut self.value);
        text.truncate(text.trim_ascii_end().len());
        self.depth = 0;
        if text.is_empty() {
            return;
        }
        let Some((values, bytes)) = &mut self.held else {
            return self.ready.push_back((line, text));
        };
        *bytes += text.len() + 1;
        values.push((line, text));
        if *bytes > MESSAGE_BYTES_MAX {
            self.ready.extend(mem::take(values));
            self.held = None;
        }
    }

    /// An array that is a valid message is one message. Any other is a list of messages.
    fn end_array(&mut self, parse: &impl Parse) {
        self.end_value();
        let (Some(line), Some((values, _))) = (self.array.take(), self.held.take()) else { return };
        let texts: Vec<_> = values.iter().map(|(_, text)| text.as_slice()).collect();
        let whole = [&b"["[..], &texts.join(&b',')[..], &b"]"[..]].concat();
        // If neither reading is valid, choose the one whose error will make sense.
        let resembles_list = match self.as_array {
            AsArray::Always => texts.iter().all(|text| text.starts_with(b"[")),
            _ => texts.iter().all(|text| matches!(text.first(), Some(b'{' | b'['))),
        };
        if parse(&whole).is_err() && (resembles_list || texts.iter().all(|it| parse(it).is_ok())) {
            self.ready.extend(values);
        } else {
            self.ready.push_back((line, whole));
        }
    }
}

/// Encodes the text of one message.
pub(crate) trait Parse: Fn(&[u8]) -> Result<Vec<u8>, String> {}

impl<F: Fn(&[u8]) -> Result<Vec<u8>, String>> Parse for F {}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use quorate_machine::typed::{Message, Types};

    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Command {
        Ping,
        Note { text: String },
    }

    #[derive(Serialize, Deserialize)]
    struct Order {
        size: u64,
    }

    /// Each message as its line and its compact JSON, or as its line and `!`.
    fn messages<T: Serialize + DeserializeOwned + Send + 'static>(
        text: &str,
        top: &Shape,
    ) -> String {
        let parse = |text: &[u8]| -> Result<Vec<u8>, String> {
            Ok(T::from_text(str::from_utf8(text).unwrap())?.to_text().unwrap().into_bytes())
        };
        let mut input = JsonInput::new(&Schema::default(), top).unwrap();
        for (line, text) in (1..).zip(text.lines()) {
            input.read_line(line, text.as_bytes(), &parse).unwrap();
        }
        input.finish();
        let found = std::iter::from_fn(|| input.next(&parse)).map(|(line, json)| {
            format!("{line}{}", String::from_utf8(json.unwrap_or(vec![b'!'])).unwrap())
        });
        found.collect::<Vec<_>>().join(" ")
    }

    fn commands(text: &str) -> String {
        messages::<Command>(text, &Shape::Enum(Vec::new()))
    }

    #[test]
    fn messages_are_found_in_every_layout() {
        let note = r#"{"Note":{"text":"]}\",[{\\"}}"#;
        let pretty = note.replace(r#"{"Note":{"#, "{\n  \"Note\":\n  {\n    ");
        for (text, [first, second]) in [
            (format!("{note}\n\n\"Ping\""), [1, 3]),
            (format!("{pretty}\n\"Ping\"\n"), [1, 5]),
            (format!("{note},\n\"Ping\""), [1, 2]),
            (format!("[{note},\"Ping\"]"), [1, 1]),
            (format!(" [\n{pretty},\n  \"Ping\"\n]\n"), [2, 6]),
            (format!("[{note}]\n[]\n[\"Ping\"]"), [1, 3]),
        ] {
            assert_eq!(commands(&text), format!("{first}{note} {second}\"Ping\""), "{text}");
        }
    }

    #[test]
    fn damaged_input_is_refused_at_its_line() {
        let note = r#"{"Note":{"text":""}}"#;
        assert_eq!(commands(&format!("{}\n{note}", &note[..19])), format!("1! 2{note}"));
        assert_eq!(commands(&format!("{}\n{note}", &note[..17])), format!("1! 2{note}"));
        assert_eq!(commands("[\n\"Ping\",\n\"Ping\""), "2\"Ping\" 1!");
        assert_eq!(commands("[\"Ping\"\n\"Ping\"]"), "1!");
        assert_eq!(commands("[,]\n]\n,\n{"), "1! 2! 3! 4!");
    }

    #[test]
    fn stray_brace_does_not_cut_a_message_short() {
        let orders = |text| messages::<Order>(text, &Shape::Struct(Vec::new()));
        assert_eq!(orders("{\"size\":1},\"limit\":5}\n{\"size\":2}"), r#"1! 2{"size":2}"#);
        assert_eq!(orders("{\"size\":1} x\n[2]"), r#"1! 2{"size":2}"#);
        assert_eq!(orders(r#"{"size":1}, {"size":2},"#), r#"1{"size":1} 1{"size":2}"#);
    }

    #[test]
    fn array_is_one_message_if_it_is_a_valid_one() {
        let lists = |text| messages::<Vec<u8>>(text, &Types::default().of::<Vec<u8>>());
        assert_eq!(lists("[1,\n2]\n[]\n[[3],\n[4]]\n[5,\"x\"]"), "1[1,2] 3[] 4[3] 5[4] 6!");
        let orders = |text| messages::<Order>(text, &Shape::Struct(Vec::new()));
        assert_eq!(orders("[7]\n[{\"size\":8.0},\n{}]"), r#"1{"size":7} 2{"size":8} 3!"#);
    }

    #[test]
    fn endless_message_stops_the_input() {
        let mut input = JsonInput::new(&Schema::default(), &Shape::String).unwrap();
        input.value = (1, vec![b'{'; MESSAGE_BYTES_MAX]);
        let error = input.read_line(2, b"1", &|_: &[u8]| Ok(Vec::new())).unwrap_err();
        assert!(error.starts_with("line 1: the message is longer than"), "{error}");
    }
}
