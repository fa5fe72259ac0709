//! Text files with or without a byte-order mark.

pub use zabra_types::text::{ByteOrderMark, NotText, TextFile};
