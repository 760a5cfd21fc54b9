//! The macro that turns the list of monitors into types. The model clones, compares and hashes a
//! monitor's state, so that is an enum and not a trait object.

macro_rules! monitors {
    ($(mod $file:ident;)*) => {
        $(mod $file;)*

        /// The guarantee that one of the monitors states.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        #[expect(non_camel_case_types, reason = "variants are named after their files")]
        pub enum Guarantee {
            $(#[doc = concat!("See `", stringify!($file), ".rs`.")] $file,)*
        }

        impl Guarantee {
            /// All guarantees, in the order of the list.
            pub const ALL: &[Self] = &[$(Self::$file),*];

            /// Returns the name by which it is required and reported.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$file => $file::State::NAME,)*
                }
            }

            /// Returns a one-sentence description.
            pub const fn meaning(self) -> &'static str {
                match self {
                    $(Self::$file => $file::State::MEANING,)*
                }
            }

            /// Returns the guarantee with this name.
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|guarantee| guarantee.name() == name)
            }
        }

        /// The state of any monitor.
        #[derive(Clone, Debug, Eq, Hash, PartialEq)]
        #[expect(non_camel_case_types, reason = "variants are named after their files")]
        enum AnyState {
            $($file($file::State),)*
        }

        impl AnyState {
            fn new(guarantee: Guarantee) -> Self {
                match guarantee {
                    $(Guarantee::$file => Self::$file(Default::default()),)*
                }
            }

            fn invoke(&mut self, request: &Request) {
                match self {
                    $(Self::$file(state) => state.invoke(request),)*
                }
            }

            fn complete(&mut self, request: &Request, outcome: &Outcome) -> Finding {
                match self {
                    $(Self::$file(state) => state.complete(request, outcome),)*
                }
            }

            fn complete_degraded(&mut self, request: &Request, outcome: &Outcome) -> Finding {
                match self {
                    $(Self::$file(state) => state.complete_degraded(request, outcome),)*
                }
            }

            fn lose_disk(&mut self) -> Judging {
                match self {
                    $(Self::$file(state) => state.lose_disk(),)*
                }
            }
        }
    };
}
