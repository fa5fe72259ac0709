//! Calls into Python from threads that Python did not start.

use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::prelude::*;

/// Set when the program ends: Python must not be entered from other threads any more.
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

/// Does something with Python on a thread that is not Python's, unless the program is ending. Errors are told as those of
/// other threads.
pub(crate) fn with_python(work: impl FnOnce(Python<'_>) -> PyResult<()>) {
    if !HAS_ENDED.load(Ordering::Acquire) {
        Python::try_attach(|py| work(py).unwrap_or_else(|error| error.write_unraisable(py, None)));
    }
}

/// Python is ending.
#[pyfunction]
pub(crate) fn end() {
    HAS_ENDED.store(true, Ordering::Release);
}
