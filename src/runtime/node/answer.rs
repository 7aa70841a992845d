//! Builds the answers to admin commands.

/// A literal of a `#[non_exhaustive]` struct, which Rust allows only in the struct's own crate.
/// The fields that it does not name keep their defaults.
macro_rules! answer {
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?),+ $(,)? }) => {
        answer!($($type)::+ { $($field $(: $value)?,)+ ..Default::default() })
    };
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?,)+ ..$base:expr }) => {{
        let mut answer: $($type)::+ = $base;
        $(answer.$field = answer!(@value $field $($value)?);)+
        answer
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}

pub(super) use answer;
