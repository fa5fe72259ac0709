//! This crate has no code. Both binaries depend on it, so that Cargo enables the same features in their common
//! dependencies and compiles them once.
