//! Declares the `#[non_exhaustive]` answers that a node builds with `answer!`.

/// Declares a struct and the number of its fields, with which `answer!` notices a forgotten one.
macro_rules! counted {
    (
        $(#[$about:meta])*
        pub struct $name:ident { $($(#[$attribute:meta])* pub $field:ident: $type:ty,)* }
    ) => {
        $(#[$about])*
        pub struct $name {
            $($(#[$attribute])* pub $field: $type,)*
        }

        impl $name {
            #[doc(hidden)]
            pub const FIELD_COUNT: usize = [$(stringify!($field)),*].len();
        }
    };
}

pub(crate) use counted;
