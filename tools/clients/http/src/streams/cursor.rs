//! Where a caller is in its stream.

use quorate_base::frame::output::StreamName;
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;

use crate::problem::{Kind, Problem};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cursor {
    /// No node has fixed the start yet. The caller has read nothing before it.
    Unfixed(StreamName, Start),
    /// The caller may have read the messages before this number, and has not said in which generation.
    Number(StreamName, u64),
    After(StreamPosition),
}

impl Cursor {
    /// A browser that reconnects repeats its URL, so `last_event` overrides `start`.
    pub fn parse(
        name: &str,
        start: Option<&str>,
        generation: Option<&str>,
        last_event: Option<&str>,
    ) -> Result<Self, Problem> {
        let stream: StreamName = name.parse().map_err(|error| Kind::Invalid.because(error))?;
        if stream == StreamName::LOG {
            return Err(Kind::Invalid.because("the gateway does not serve the log"));
        }
        if let Some(text) = generation.filter(|text| *text != "current") {
            let detail = format!("generation: expected current, found {text:.40}");
            return Err(Kind::Invalid.because(detail));
        }
        if let Some(position) = last_event.filter(|id| !id.is_empty()) {
            return Self::after(stream, "Last-Event-ID", position);
        }
        let start = match start.unwrap_or_default() {
            "" | "new" => Start::New,
            "oldest" => Start::Oldest,
            position if position.contains(':') => return Self::after(stream, "start", position),
            text => Start::At(text.parse().ok().filter(|it| *it > 0).ok_or_else(|| {
                Kind::Invalid.because(format!(
                    "start: expected new, oldest, a number from 1, or a position; found {text:.40}"
                ))
            })?),
        };
        Ok(match (start, generation) {
            (Start::At(number), None) => Self::Number(stream, number),
            _ => Self::Unfixed(stream, start),
        })
    }

    fn after(stream: StreamName, place: &str, text: &str) -> Result<Self, Problem> {
        let reason = match text.parse::<StreamPosition>() {
            Ok(position) if position.stream == stream => return Ok(Self::After(position)),
            Ok(position) => format!("the position is in {}, not in {stream}", position.stream),
            Err(error) => error.to_string(),
        };
        Err(Kind::Invalid.because(format!("{place}: {reason}")))
    }

    pub(super) fn stream(&self) -> StreamName {
        match self {
            Self::Unfixed(stream, _) | Self::Number(stream, _) => *stream,
            Self::After(position) => position.stream,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::position;
    use super::*;

    #[test]
    fn last_event_overrides_the_start() {
        let parse = |start, last_event| Cursor::parse("trades", start, None, last_event).unwrap();
        let stream = StreamName::public("trades");
        let id = position(5).to_string();
        assert_eq!(parse(None, None), Cursor::Unfixed(stream, Start::New));
        assert_eq!(parse(Some("7"), Some("")), Cursor::Number(stream, 7));
        assert_eq!(parse(Some("oldest"), Some(&id)), Cursor::After(position(5)));
        assert_eq!(parse(Some(&id), None), Cursor::After(position(5)));
    }

    #[test]
    fn position_cannot_lead_into_another_stream() {
        let id = position(5).to_string();
        for (name, start) in [("quotes", id.as_str()), ("log", ""), ("*", ""), ("trades", "0")] {
            let problem = Cursor::parse(name, Some(start), None, None).unwrap_err();
            assert_eq!(problem.kind, Kind::Invalid, "{name}");
        }
    }
}
