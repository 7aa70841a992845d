//! Code recognises an error by its type, never by its text, so that any message can be reworded.

use super::source::{Source, line_of, sources};

/// The files that have nothing but the text, because a released format carries no more.
const EXCEPTIONS: &[&str] = &[
    // A FIX counterparty states the number that it expects only in a Logout's text.
    "src/engine/machine/fix/session/dialling/dial.rs",
    // The refusals of released nodes.
    "src/admin/protocol/codec.rs",
    // The codec of the notices to subscribers.
    "src/engine/subscription/notice.rs",
    // `ClientError::NotSent` holds only a text.
    "tools/clients/java/native/src/failure.rs",
];

/// The names of variables and fields that hold errors.
const ERRORS: &[&str] = &["cause", "error", "failure", "fault", "reason", "refusal", "why"];
/// Calls that turn an error into its text.
const CONVERSIONS: &[&str] = &[".to_string()", ".message()", ".as_str()"];
const SEARCHES: &[&str] = &[
    ".contains(",
    ".ends_with(",
    ".replacen(",
    ".split_once(",
    ".starts_with(",
    ".strip_prefix(",
    ".strip_suffix(",
    " == \"",
    " != \"",
];

#[test]
fn no_code_outside_the_codecs_matches_on_the_text_of_an_error() {
    let sources = sources(&["src", "tools"]);
    for path in EXCEPTIONS {
        assert!(sources.iter().any(|source| source.path == *path), "{path} does not exist");
    }
    let checked = sources.iter().filter(|source| !EXCEPTIONS.contains(&source.path.as_str()));
    let found: Vec<_> = checked.flat_map(text_matches).collect();
    assert!(found.is_empty(), "give these errors a variant:\n{}", found.join("\n"));
}

#[test]
fn matches_on_error_texts_are_found() {
    let found = |code| text_matches(&Source::of("src/x.rs", code)).len();
    assert_eq!(found("if why.contains(NOT_LEADER) {}"), 1);
    assert_eq!(found("if error\n    .to_string()\n    .ends_with(\"failed\") {}"), 1);
    assert_eq!(found("if answer[\"error\"] == \"busy\" {}"), 1);
    assert_eq!(found("if text.contains(\"does not lead\") {}"), 1);
    assert_eq!(found("if name.starts_with(\"group.\") || voters.contains(&node) {}"), 0);
    assert_eq!(found("#[cfg(test)]\nfn f() { assert!(why.contains(\"no space left\")); }"), 0);
}

/// The searches in a variable that is named like an error, and the searches for a phrase.
fn text_matches(source: &Source) -> Vec<String> {
    let code = source.code_without_tests();
    let mut found = Vec::new();
    for (at, search) in SEARCHES.iter().flat_map(|search| code.match_indices(search)) {
        let mut subject = source.text[..at].trim_end();
        while let Some(rest) = CONVERSIONS.iter().find_map(|call| subject.strip_suffix(call)) {
            subject = rest.trim_end();
        }
        let mut names = subject.trim_end_matches(['"', ']']).rsplit(|c: char| !c.is_alphanumeric());
        let is_error = names.next().is_some_and(|name| ERRORS.contains(&name));
        let argument = source.text[at + search.trim_end_matches('"').len()..].strip_prefix('"');
        let literal = argument.and_then(|rest| rest.split('"').next()).unwrap_or_default();
        let words = literal.split(' ').filter(|word| word.starts_with(char::is_lowercase));
        if is_error || words.count() >= 3 {
            found.push(format!("{}:{}", source.path, line_of(&code, at)));
        }
    }
    found
}
