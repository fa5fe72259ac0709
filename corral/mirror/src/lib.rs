//! Mirrors a CloudStack cloud into a ZooKeeper ensemble. `docs/corral/reference/mirror.md` describes the znodes.
//!
//! [`pure`] makes every decision: it turns API responses and the current znodes into writes. [`run`] is the
//! driver, which joins the election, keeps time and commits those writes. The caller supplies the HTTP
//! transport as an [`Api`](pure::Api).

mod driver;
pub mod pure;

pub use driver::{Access, Error, Identity, Options, run};
