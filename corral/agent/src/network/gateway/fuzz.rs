//! Runs the parsers of a gateway on arbitrary text.

use super::haproxy::{Servers, sections};
use super::links::Observed;

/// Returns whether any parser found an entry in `text`.
pub(in crate::network) fn check_output(text: &str) -> bool {
    let mut servers = Servers::parse(text);
    let has_servers = servers != Servers::default();
    servers.update(Servers::parse(text));
    assert_eq!(servers, Servers::parse(text), "a repeated report changed the states");
    let has_links = Observed::parse(text).is_ok_and(|observed| !observed.delete_all().is_empty());
    let has_balancers = !super::statistics::parse(text).is_empty() | !sections(text).is_empty();
    has_balancers || has_servers || has_links
}
