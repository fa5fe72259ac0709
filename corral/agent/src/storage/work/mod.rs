//! The tools with which a storage task works: its context, temporary files, `qemu-img`, and progress reports.

pub(super) mod context;
pub(super) mod files;
pub(super) mod partial;
pub(super) mod pool;
pub(super) mod progress;
pub(super) mod qemu_img;
