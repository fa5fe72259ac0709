//! The report that the simulator produces when an invariant is violated.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A violation of a checked property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the violated property.
    pub property: &'static str,
    /// A description of what was observed.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.what)
    }
}

/// Turns a panic of `run` into a violation.
pub(crate) fn catch_panic(run: impl FnOnce() -> Result<(), Violation>) -> Result<(), Violation> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
        Err(Violation { property: "assertion", what: text.unwrap_or_default() })
    })
}
