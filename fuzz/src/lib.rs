//! Shared code of the fuzz targets.

pub mod libvirt;
pub mod signed;
