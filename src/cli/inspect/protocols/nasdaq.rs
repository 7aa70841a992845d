//! The layouts of OUCH 4.2, and of the order messages of ITCH 5.0.
//!
//! A layout lists its fields. `name:4` is a big-endian number of four bytes, and `name:a4` is padded
//! text. A default may follow after `=`.

use serde_json::{Map, Value, json};

use quorate_base::text::escape;

const DAY_NS: u64 = 86_400_000_000_000;

/// The type byte, the name, and the groups of fields.
type Layout = (u8, &'static str, &'static [&'static str]);

const TERMS: &str =
    "token:a14 side:a1 shares:4 symbol:a8 price:4 time_in_force:4=99999 firm:a4= display:a1=Y";
const CONDITIONS: &str = "capacity:a1=P sweep:a1=N minimum:4=0 cross:a1=N";
const HEAD: &str = "locate:2 tracking:2 time:6";
const RESTING: &str = "reference:8 side:a1 shares:4 symbol:a8 price:4";

const REQUESTS: [Layout; 3] = [
    (b'O', "Enter", &[TERMS, CONDITIONS, "customer:a1=R"]),
    (
        b'U',
        "Replace",
        &[
            "old:a14 token:a14 shares:4 price:4 time_in_force:4=99999 display:a1=Y sweep:a1=N minimum:4=0",
        ],
    ),
    (b'X', "Cancel", &["token:a14 shares:4=0"]),
];

/// The reports of OUCH, and then ITCH. No two have both the same type and the same length.
const PUBLISHED: [Layout; 16] = [
    (b'S', "SystemEvent", &["time:8 event:a1"]),
    (b'A', "Accepted", &["time:8", TERMS, "reference:8", CONDITIONS, "state:a1 weight:a1"]),
    (b'U', "Replaced", &["time:8", TERMS, "reference:8", CONDITIONS, "state:a1 old:a14 weight:a1"]),
    (b'C', "Canceled", &["time:8 token:a14 shares:4 reason:a1"]),
    (b'E', "Executed", &["time:8 token:a14 shares:4 price:4 liquidity:a1 trade:8"]),
    (b'J', "Rejected", &["time:8 token:a14 reason:a1"]),
    (b'S', "SystemEvent", &[HEAD, "event:a1"]),
    (
        b'R',
        "Directory",
        &[HEAD, "symbol:a8 category:a2 round_lot:4 flags:a9 leverage:4 inverse:a1"],
    ),
    (b'H', "TradingAction", &[HEAD, "symbol:a8 state:a1 reason:a5"]),
    (b'A', "Added", &[HEAD, RESTING]),
    (b'F', "AddedByFirm", &[HEAD, RESTING, "firm:a4"]),
    (b'E', "Executed", &[HEAD, "reference:8 shares:4 trade:8"]),
    (b'X', "Canceled", &[HEAD, "reference:8 shares:4"]),
    (b'D', "Deleted", &[HEAD, "reference:8"]),
    (b'U', "Replaced", &[HEAD, "old:8 reference:8 shares:4 price:4"]),
    (b'P', "Trade", &[HEAD, RESTING, "trade:8"]),
];

struct Field {
    name: &'static str,
    is_text: bool,
    bytes: usize,
    default: Option<&'static str>,
}

fn fields(groups: &'static [&'static str]) -> impl Iterator<Item = Field> {
    groups.iter().flat_map(|group| group.split(' ')).map(|field| {
        let mut parts = field.split([':', '=']);
        let name = parts.next().unwrap_or_default();
        let size = parts.next().unwrap_or_default();
        let bytes = size.trim_start_matches('a').parse().expect("the layouts are constants");
        Field { name, is_text: size.starts_with('a'), bytes, default: parts.next() }
    })
}

/// Decodes a report or a message of the feed. Nothing declares the protocol, so the type, the length,
/// every text and the time of day must all fit.
pub(crate) fn decode(bytes: &[u8]) -> Option<Value> {
    let (kind, body) = bytes.split_first().filter(|_| escape::printable(bytes).is_none())?;
    PUBLISHED.iter().filter(|layout| layout.0 == *kind).find_map(|(_, name, groups)| {
        let mut rest = body;
        let mut object = Map::new();
        for field in fields(groups) {
            let bytes = rest.split_off(..field.bytes)?;
            let value = if field.is_text {
                json!(escape::printable(bytes)?.trim_end())
            } else {
                json!(bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
            };
            object.insert(field.name.to_owned(), value);
        }
        (rest.is_empty() && object["time"].as_u64()? < DAY_NS).then(|| json!({ *name: object }))
    })
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("expected Enter, Replace or Cancel, as in `Cancel token=T1 shares=0`")]
    Kind,
    #[error("{0} is not FIELD=VALUE with a field of this request, or repeats a field")]
    Unknown(String),
    #[error("the field {0} is missing")]
    Missing(&'static str),
    #[error("{0} must be at most {1} ASCII characters")]
    Text(&'static str, usize),
    #[error("{0} must be a whole number from 0 to 4294967295")]
    Number(&'static str),
}

/// Encodes a line such as `Enter token=T1 side=B shares=100 symbol=ACME price=105000`.
pub(crate) fn encode(line: &str) -> Result<Vec<u8>, RequestError> {
    let mut words = line.split_whitespace();
    let name = words.next().unwrap_or_default();
    let layout = REQUESTS.iter().find(|layout| layout.1.eq_ignore_ascii_case(name));
    let (kind, _, groups) = layout.ok_or(RequestError::Kind)?;
    let mut words: Vec<_> = words.collect();
    let mut message = vec![*kind];
    for Field { name, is_text, bytes, default } in fields(groups) {
        let place = words.iter().position(|it| it.split_once('=').is_some_and(|it| it.0 == name));
        let given = place.map(|place| &words.remove(place)[name.len() + 1..]);
        let value = given.or(default).ok_or(RequestError::Missing(name))?;
        if !is_text {
            let number: u32 = value.parse().map_err(|_| RequestError::Number(name))?;
            message.extend(number.to_be_bytes());
        } else if value.len() <= bytes && value.bytes().all(|byte| byte.is_ascii_graphic()) {
            message.extend(format!("{value:bytes$}").bytes());
        } else {
            return Err(RequestError::Text(name, bytes));
        }
    }
    words.first().map_or(Ok(message), |word| Err(RequestError::Unknown(escape::quoted(word))))
}
