//! The API commands and responses for storage pools.

mod answer;
pub(super) mod list;
pub(super) mod manage;
