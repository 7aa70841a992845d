//! Builds the answers to admin commands.

/// A literal of a `#[non_exhaustive]` struct, which Rust allows only in the struct's own crate.
/// Like a literal, it must name every field once, or end with a base.
macro_rules! answer {
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?),+ $(,)? }) => {{
        const _: () = assert!(
            [$(stringify!($field)),+].len() == <$($type)::+>::FIELD_COUNT,
            "this answer lacks a field"
        );
        answer!($($type)::+ { $($field $(: $value)?,)+ ..Default::default() })
    }};
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?,)+ ..$base:expr }) => {{
        let mut answer: $($type)::+ = $base;
        // This pattern refuses a field that is named twice, which would hide a missing one.
        let $($type)::+ { $($field: _,)+ .. } = answer;
        $(answer.$field = answer!(@value $field $($value)?);)+
        answer
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}

pub(super) use answer;
