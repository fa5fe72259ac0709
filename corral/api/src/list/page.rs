//! Selects a page of a list, and builds its response. Only this module writes `count` and the rows.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::ApiError;
use crate::list_limit::ListLimit;
use crate::output::answer::{Answer, serialize};
use crate::parameters::Parameters;

/// The maximum page size, in rows.
const PAGE_MAX: i64 = 500;

/// The range of rows that a list command returns.
pub(super) struct Window {
    first: usize,
    size: usize,
    limit: ListLimit,
}

impl Window {
    /// Reads `page` and `pagesize`. The default is the first page.
    pub(super) fn requested(parameters: &Parameters) -> Result<Self, ApiError> {
        let (first, size) = match (parameters.read::<i64>("page")?, parameters.read::<i64>("pagesize")?) {
            (None, None) => (0, PAGE_MAX as usize),
            (None, Some(-1)) => (0, usize::MAX),
            (Some(page @ 1..), Some(size @ 1..=PAGE_MAX)) => {
                ((page as usize - 1).saturating_mul(size as usize), size as usize)
            }
            (Some(..=0), Some(_)) => return Err(invalid!("page", "must be at least 1")),
            (Some(_), Some(_)) => {
                return Err(invalid!(
                    "pagesize",
                    "must be from 1 to {PAGE_MAX}, or -1 without page for all rows"
                ));
            }
            _ => return Err(ApiError::parameter("page and pagesize must be passed together")),
        };
        Ok(Self { first, size, limit: parameters.list_limit().clone() })
    }

    pub(super) fn whole() -> Self {
        Self { first: 0, size: usize::MAX, limit: ListLimit::default() }
    }

    /// Returns the number of rows up to the end of the page.
    pub(super) const fn end(&self) -> usize {
        self.first.saturating_add(self.size)
    }

    /// Returns the number of rows before the page, and the page's size.
    pub(super) const fn range(&self) -> (usize, usize) {
        (self.first, self.size)
    }

    pub(super) fn rendered<T>(&self, matches: &[T], render: impl Fn(&T) -> Value) -> Page<Value> {
        self.rendered_page(matches.len(), self.page_of(matches), render)
    }

    /// Renders `page`, which is the requested part of `count` matches.
    pub(super) fn rendered_page<T>(
        &self,
        count: usize,
        page: &[T],
        render: impl Fn(&T) -> Value,
    ) -> Page<Value> {
        let rows = self.allowed(page).map(render).inspect(|row| self.limit.add(row));
        Page { count, rows: rows.collect() }
    }

    pub(super) fn described<T, R: Serialize>(&self, matches: &[T], describe: impl Fn(&T) -> R) -> Page<R> {
        let rows = self.allowed(self.page_of(matches)).map(describe).inspect(|row| {
            if self.limit.has_size_limit() {
                self.limit.add(&serialize(row));
            }
        });
        Page { count: matches.len(), rows: rows.collect() }
    }

    fn page_of<'m, T>(&self, matches: &'m [T]) -> &'m [T] {
        &matches[self.first.min(matches.len())..self.end().min(matches.len())]
    }

    fn allowed<'m, T>(&self, page: &'m [T]) -> impl Iterator<Item = &'m T> {
        page.iter().take_while(|_| self.limit.allows_row())
    }
}

/// The rows on one page of a list.
pub(crate) struct Page<R> {
    /// The number of rows on all pages.
    count: usize,
    rows: Vec<R>,
}

impl<R> Page<R> {
    /// Reads the response of another list command, whose rows are under `key`.
    pub(crate) fn parse(answer: Answer, key: &str) -> Result<Self, ApiError>
    where
        R: DeserializeOwned,
    {
        let mut fields = answer.into_fields();
        let count = fields.get("count").and_then(Value::as_u64).unwrap_or(0) as usize;
        let rows = fields.remove(key).map_or_else(|| Ok(Vec::new()), serde_json::from_value);
        let rows =
            rows.map_err(|error| ApiError::internal(format_args!("cannot read the rows of {key}: {error}")))?;
        Ok(Self { count, rows })
    }

    pub(crate) fn rows(&self) -> &[R] {
        &self.rows
    }

    /// Returns the response, with the row that `extend` makes of each row.
    pub(crate) fn answer<E: Serialize>(self, key: &str, extend: impl FnMut(R) -> E) -> Answer {
        let rows = self.rows.into_iter().map(extend).map(|row| serialize(&row)).collect();
        Page { count: self.count, rows }.into_answer(key)
    }
}

impl Page<Value> {
    pub(super) fn into_answer(self, key: &str) -> Answer {
        let mut answer = Answer::default();
        if self.count > 0 {
            answer.insert("count", self.count);
        }
        if !self.rows.is_empty() {
            answer.insert(key, self.rows);
        }
        answer
    }
}
