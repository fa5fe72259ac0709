//! The global allocator. Unlike glibc's, it returns the pages of a dropped tree to the system.

use mimalloc::{MiMalloc, sys};
use zabra_system::allocator::{self, Release};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Lets the server return freed memory. mimalloc has no thread for that, so an idle process would keep it.
pub(crate) fn configure() {
    // Free pages are returned after one second instead of four.
    mimalloc::option_set(sys::mi_option_arena_purge_mult, 1);
    allocator::set_release_hook(|release| mimalloc::collect(release == Release::All));
}
