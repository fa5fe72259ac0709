//! The search, order and page that a request for a list asks for.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::str::FromStr;

use crate::error::ApiError;

/// The maximum number of rows in one response.
pub(super) const ROWS_MAX: usize = 500;

/// The parsed query string of a request for a list.
#[derive(Debug)]
pub(super) struct Listing {
    parameters: BTreeMap<String, String>,
    /// The search text in lower case.
    text: String,
    offset: usize,
    limit: usize,
    is_descending: bool,
}

impl Listing {
    pub(super) fn parse(query: Option<&str>) -> Result<Self, ApiError> {
        let mut parameters = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned() {
            parameters.entry(name).or_insert(value);
        }
        let text = parameters.get("text").map_or_default(|text| text.trim().to_lowercase());
        let mut listing = Self { parameters, text, offset: 0, limit: ROWS_MAX, is_descending: false };
        listing.offset = listing.value("offset", "a whole number")?.unwrap_or(0);
        listing.limit = listing.value("limit", "a whole number")?.unwrap_or(ROWS_MAX).min(ROWS_MAX);
        listing.is_descending = listing.value("descending", "true or false")?.unwrap_or(false);
        Ok(listing)
    }

    /// Returns a parameter. An empty one counts as missing.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Parses a parameter. `expected` describes the valid values for the error message.
    pub(super) fn value<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
        self.get(name).map(|value| value.parse().map_err(|_| invalid(name, expected))).transpose()
    }

    /// Returns the entry of `orders` that the parameter `sort` names, or the first one without that parameter.
    pub(super) fn order<T: Copy>(&self, orders: &[(&str, T)]) -> Result<T, ApiError> {
        let found = orders.iter().find(|(name, _)| self.get("sort").is_none_or(|wanted| wanted == *name));
        found.map(|(_, order)| *order).ok_or_else(|| {
            let names: Vec<_> = orders.iter().map(|(name, _)| *name).collect();
            invalid("sort", &format!("one of {}", names.join(", ")))
        })
    }

    /// Returns the search text in lower case.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn has_text(&self) -> bool {
        !self.text.is_empty()
    }

    /// Returns whether `field` contains the search text, ignoring case.
    pub(super) fn is_found_in(&self, field: &str) -> bool {
        field.to_lowercase().contains(&self.text)
    }

    /// Returns the rows of the requested page. `compare` must be a total order, so that pages do not overlap.
    pub(super) fn page<T>(&self, mut rows: Vec<T>, compare: impl Fn(&T, &T) -> Ordering) -> Vec<T> {
        let compare = |a: &T, b: &T| if self.is_descending { compare(b, a) } else { compare(a, b) };
        let end = self.offset.saturating_add(self.limit);
        if end < rows.len() {
            rows.select_nth_unstable_by(end, compare);
            rows.truncate(end);
        }
        rows.sort_unstable_by(compare);
        rows.split_off(self.offset.min(rows.len()))
    }
}

fn invalid(name: &str, expected: &str) -> ApiError {
    ApiError::new(400, format!("The parameter {name} must be {expected}."))
}

/// Compares names with their numbers by value, so that `web-2` comes before `web-10`.
pub(super) fn compare_names(a: &str, b: &str) -> Ordering {
    fn parts(name: &str) -> impl Iterator<Item = (u8, usize, &[u8])> {
        let parts = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
        parts.map(|part| if part[0].is_ascii_digit() { (b'0', part.len(), part) } else { (part[0], 0, part) })
    }
    parts(a).cmp(parts(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_compared_by_value() {
        let sorted = ["", "db", "web", "web-2", "web-2a", "web-10", "web-a", "web1", "webé"];
        for (first, a) in sorted.iter().enumerate() {
            for (second, b) in sorted.iter().enumerate() {
                assert_eq!(compare_names(a, b), first.cmp(&second), "{a} and {b}");
            }
        }
    }

    #[test]
    fn page_has_the_requested_part_of_the_sorted_rows() {
        let page = |query| Listing::parse(Some(query)).unwrap().page(vec![3, 0, 4, 1, 2], i32::cmp);
        assert_eq!(page(""), [0, 1, 2, 3, 4]);
        assert_eq!(page("offset=1&limit=2"), [1, 2]);
        assert_eq!(page("offset=1&limit=2&descending=true"), [3, 2]);
        assert_eq!(page("offset=4&limit=2"), [4]);
        assert!(page("limit=0").is_empty() && page("offset=18446744073709551615").is_empty());
        assert_eq!(Listing::parse(Some("limit=9999")).unwrap().limit, ROWS_MAX);
        for query in ["offset=-1", "limit=many", "descending=1"] {
            assert_eq!(Listing::parse(Some(query)).unwrap_err().code, 400, "{query}");
        }
    }
}
