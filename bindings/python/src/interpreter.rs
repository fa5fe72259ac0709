//! Calls into Python from threads that Python did not start.

use std::sync::{PoisonError, RwLock};

use pyo3::prelude::*;

use crate::process::PerProcess;

/// Whether the program is ending. A thread holds the read lock for as long as it is inside Python.
fn has_ended() -> &'static RwLock<bool> {
    static HAS_ENDED: PerProcess<RwLock<bool>> = PerProcess::new();
    HAS_ENDED.get_or_init(RwLock::default)
}

/// Does something with Python on a thread that is not Python's, unless the program is ending. Errors are told as those of
/// other threads.
pub(crate) fn with_python(work: impl FnOnce(Python<'_>) -> PyResult<()>) {
    let has_ended = has_ended().read().unwrap_or_else(PoisonError::into_inner);
    if !*has_ended {
        Python::try_attach(|py| work(py).unwrap_or_else(|error| error.write_unraisable(py, None)));
    }
}

/// Keeps native threads out of Python from now on, and waits for those that are inside: they would crash once the
/// interpreter is finalized.
#[pyfunction]
pub(crate) fn end(py: Python<'_>) {
    py.detach(|| *has_ended().write().unwrap_or_else(PoisonError::into_inner) = true);
}
