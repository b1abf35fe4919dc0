//! Enums whose variants each have a name in the document, in the API or in output.

/// The keywords that a key accepts.
#[derive(Debug)]
pub(crate) struct Keywords<T: 'static> {
    /// Name of the setting in error messages, such as `scheduler` in `invalid scheduler "wlcc"`.
    pub(crate) noun: &'static str,
    pub(crate) all: &'static [T],
    pub(crate) name: fn(T) -> &'static str,
}

/// Declares an enum together with the name of each variant, and gives it `ALL`, `name` and `named`. The enum must be
/// `Copy`.
///
/// In this crate, `enum OnFailure as "failure action"` also gives it `KEYWORDS`, with which a key of the document reads
/// it. The text is the noun for error messages. They, the reference and the schema list the names in declared order.
#[macro_export]
macro_rules! keyword_enum {
    (
        $(#[$meta:meta])*
        $visibility:vis enum $type:ident $(as $noun:literal)? {
            $($(#[$variant_meta:meta])* $variant:ident = $name:literal,)+
        }
    ) => {
        $(#[$meta])*
        $visibility enum $type {
            $($(#[$variant_meta])* $variant,)+
        }

        #[allow(dead_code, reason = "not every enum needs all of these")]
        impl $type {
            /// All variants, in declared order.
            $visibility const ALL: [Self; [$($name),+].len()] = [$(Self::$variant),+];

            $(
                pub(crate) const KEYWORDS: $crate::model::Keywords<Self> =
                    $crate::model::Keywords { noun: $noun, all: &Self::ALL, name: Self::name };
            )?

            /// Returns the variant's name.
            #[must_use]
            $visibility const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns the variant with exactly this name.
            #[must_use]
            $visibility fn named(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|variant| variant.name() == name)
            }
        }
    };
}
pub use keyword_enum;
