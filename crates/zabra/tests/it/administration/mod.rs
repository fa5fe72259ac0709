//! The rule for who administers a server, on every route and through the tools.
//!
//! Test tags: suite=security

mod routes;
mod scene;
mod site;
mod table;
mod tools;
