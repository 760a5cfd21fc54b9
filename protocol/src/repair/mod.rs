//! Repair: how copies that differ come together again, and how what nobody needs goes (paper §4.6,
//! §4.7).

pub(crate) mod anti_entropy;
pub(crate) mod catch_up;
pub(crate) mod copies;
pub(crate) mod damage;
pub(crate) mod hints;
pub(crate) mod owed;
pub(crate) mod pages;
pub(crate) mod reaping;
