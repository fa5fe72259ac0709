//! Returns freed memory to the system, without depending on the allocator that a program has chosen.

use std::sync::OnceLock;

static HOOK: OnceLock<fn(Release)> = OnceLock::new();

/// The free pages to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// The pages that have been free for a while.
    Idle,
    /// All free pages, even those that may be needed again soon.
    All,
}

/// Registers the function that makes the global allocator return free pages. Only the first call has an effect.
pub fn set_release_hook(hook: fn(Release)) {
    HOOK.get_or_init(|| hook);
}

/// Returns free pages to the system. Does nothing unless the program has called [`set_release_hook`].
pub fn release(pages: Release) {
    if let Some(hook) = HOOK.get() {
        hook(pages);
    }
}
