//! The macro behind the table in `fault/mod.rs`: rows become [`NEMESES`](super::NEMESES) and the
//! enum [`Fault`](super::Fault), whose variants delegate to the fault's own file.

macro_rules! nemeses {
    ($($NAME:ident in $group:ident::$file:ident: $($Fault:ident),+;)+) => {
        $(pub use $group::$file::{$($Fault),+};)+

        impl Nemesis {
            $(
                #[doc = concat!("The nemesis of", $(" [`struct@", stringify!($Fault), "`]",)+ ".")]
                pub const $NAME: &'static Self = &$group::$file::NEMESIS;
            )+
        }

        /// All nemeses, in the order in which they are listed.
        pub static NEMESES: &[&Nemesis] = &[$(&$group::$file::NEMESIS),+];

        /// A fault injected into a cluster. It is undone when it ends, unless it is permanent.
        #[derive(Clone, Debug, Eq, Hash, PartialEq, serde::Deserialize, serde::Serialize)]
        #[serde(rename_all = "kebab-case", tag = "kind")]
        pub enum Fault {
            $($(
                #[doc = concat!("See [`struct@", stringify!($Fault), "`].")]
                $Fault($Fault),
            )+)+
            /// See [`CommandFault`]. It has no row in the table.
            Command(CommandFault),
        }

        impl Fault {
            /// Returns the nemesis that generates this fault.
            pub fn nemesis(&self) -> &'static Nemesis {
                match self {
                    $($(Self::$Fault(_))|+ => &$group::$file::NEMESIS,)+
                    Self::Command(_) => &command::NEMESIS,
                }
            }

            fn describe(&self) -> &dyn describe::Describe {
                match self {
                    $($(Self::$Fault(fault) => fault,)+)+
                    Self::Command(fault) => fault,
                }
            }
        }

        $($(
            impl From<$Fault> for Fault {
                fn from(fault: $Fault) -> Self {
                    Self::$Fault(fault)
                }
            }
        )+)+
    };
}
