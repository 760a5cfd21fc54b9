//! Repair: how copies that differ come together again, and how what nobody needs goes (paper §4.6,
//! §4.7).

pub(crate) mod accept_loss;
pub(crate) mod anti_entropy;
pub(crate) mod catch_up;
mod compared;
pub(crate) mod copies;
pub(crate) mod damage;
mod exchange;
pub(crate) mod hints;
mod leaves;
pub(crate) mod loss_requests;
pub(crate) mod marks;
pub(crate) mod owed;
pub(crate) mod pages;
pub(crate) mod reaping;
pub(crate) mod tree_scan;
pub(crate) mod trees;
