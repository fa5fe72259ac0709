//! Filtering and pagination for list commands. A row is rendered only if a filter reads it or if it is on the requested
//! page, and every loop over rows obeys the request's [`ListLimit`].

use std::borrow::Cow;
use std::cell::OnceCell;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::rc::Rc;

use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::error::ApiError;
use crate::list_limit::ListLimit;
use crate::output::answer::{Answer, serialize};
use crate::parameters::Parameters;
use crate::time::parse_timestamp;

/// Applies the common filters (`id`, `ids`, `name` and `keyword`) and returns the requested page.
pub(crate) fn filtered(
    key: &str,
    mut rows: Vec<Row<'_>>,
    parameters: &Parameters,
) -> Result<Answer, ApiError> {
    let page = Page::from_parameters(parameters)?;
    let (id, ids, name) = (parameters.text("id")?, parameters.list("ids"), parameters.text("name")?);
    search(&mut rows, parameters, &["name", "displayname", "displaytext", "state"])?;
    if id.is_some() || !ids.is_empty() {
        keep_if(&mut rows, parameters, |row| {
            let is =
                |wanted: &str| row.field("id").as_str().is_some_and(|id| id.eq_ignore_ascii_case(wanted));
            id.is_none_or(is) && (ids.is_empty() || ids.iter().copied().any(is))
        });
    }
    if let Some(wanted) = name {
        keep_if(&mut rows, parameters, |row| {
            is_same_text(row.field("name").as_str().unwrap_or_default(), wanted)
        });
    }
    keep_named(&mut rows, name, |row| row.field("name").as_str().unwrap_or_default().into());
    Ok(page.of(key, rows))
}

/// Compares two texts as CloudStack's database does, ignoring case.
pub(crate) fn is_same_text(one: &str, other: &str) -> bool {
    one.chars().flat_map(char::to_lowercase).eq(other.chars().flat_map(char::to_lowercase))
}

/// Keeps the items named `wanted`. Case is ignored unless an item has exactly that name. Corral allows names that differ
/// only in case, and clients change or delete the first row of a list. Apply this filter after all others.
pub(crate) fn keep_named<T>(items: &mut Vec<T>, wanted: Option<&str>, name: impl Fn(&T) -> Cow<'_, str>) {
    let Some(wanted) = wanted else { return };
    items.retain(|item| is_same_text(&name(item), wanted));
    if items.iter().any(|item| name(item) == wanted) {
        items.retain(|item| name(item) == wanted);
    }
}

/// Returns a predicate that checks a resource's ID against the `id` parameter. Clients often list a single
/// resource by ID, so list commands apply this predicate before they do the costly work of building each row.
pub(crate) fn id_filter(parameters: &Parameters) -> Result<impl Fn(Uuid) -> bool + use<>, ApiError> {
    let wanted = parameters.text("id")?.map(|text| Uuid::try_parse(text).ok());
    Ok(move |id: Uuid| wanted.is_none_or(|wanted| wanted == Some(id)))
}

/// The filters of [`filtered`], for a long list that builds only the rows on the requested page.
pub(crate) struct CommonFilter<'a> {
    id: Option<&'a str>,
    ids: Vec<&'a str>,
    name: Option<&'a str>,
    keyword: Option<String>,
    state: Option<&'a str>,
}

impl<'a> CommonFilter<'a> {
    pub(crate) fn new(parameters: &'a Parameters) -> Result<Self, ApiError> {
        Ok(Self {
            id: parameters.text("id")?,
            ids: parameters.list("ids"),
            name: parameters.text("name")?,
            keyword: parameters.text("keyword")?.map(str::to_lowercase),
            state: None,
        })
    }

    /// Also requires this state, ignoring case.
    pub(crate) fn with_state(self, state: Option<&'a str>) -> Self {
        Self { state, ..self }
    }

    /// Returns whether a resource matches. `describe` returns its name and state, and is called only if needed.
    /// Names match in any case, so pass the matches to [`keep_named`] if a client may select one by its name.
    pub(crate) fn matches<N: AsRef<str>>(
        &self,
        id: Uuid,
        describe: impl FnOnce() -> (N, &'static str),
    ) -> bool {
        if self.id.is_some() || !self.ids.is_empty() {
            let mut buffer = Uuid::encode_buffer();
            let id = &*id.hyphenated().encode_lower(&mut buffer);
            let is = |wanted: &str| wanted.eq_ignore_ascii_case(id);
            if !self.id.is_none_or(is) || !(self.ids.is_empty() || self.ids.iter().copied().any(is)) {
                return false;
            }
        }
        if self.name.is_none() && self.keyword.is_none() && self.state.is_none() {
            return true;
        }
        let (name, state) = describe();
        let name = name.as_ref();
        let mentions =
            |keyword: &String| [name, state].iter().any(|text| text.to_lowercase().contains(keyword));
        self.name.is_none_or(|wanted| is_same_text(wanted, name))
            && self.state.is_none_or(|wanted| wanted.eq_ignore_ascii_case(state))
            && self.keyword.as_ref().is_none_or(mentions)
    }
}

/// Like [`keep`] for one field, before the rows are built. Returns a predicate that compares the field's value with
/// the parameter `name`.
pub(crate) fn field_filter<'a, T: Display>(
    parameters: &'a Parameters,
    name: &str,
) -> Result<impl Fn(Option<T>) -> bool + use<'a, T>, ApiError> {
    let wanted = parameters.text(name)?;
    Ok(move |value: Option<T>| {
        wanted.is_none_or(|wanted| value.is_some_and(|value| wanted.eq_ignore_ascii_case(&value.to_string())))
    })
}

/// Keeps the rows that satisfy `is_wanted`.
pub(crate) fn keep_if(
    rows: &mut Vec<Row<'_>>,
    parameters: &Parameters,
    is_wanted: impl Fn(&Row<'_>) -> bool,
) {
    rows.retain(|row| parameters.list_limit().allows_row() && is_wanted(row));
}

/// Keeps the rows in which one of `fields` contains the `keyword` parameter, ignoring case.
pub(crate) fn search(
    rows: &mut Vec<Row<'_>>,
    parameters: &Parameters,
    fields: &[&str],
) -> Result<(), ApiError> {
    if let Some(keyword) = parameters.text("keyword")?.map(str::to_lowercase) {
        let matches =
            |value: &Value| value.as_str().is_some_and(|text| text.to_lowercase().contains(&keyword));
        keep_if(rows, parameters, |row| fields.iter().any(|field| matches(row.field(field))));
    }
    Ok(())
}

/// Filters `rows` by request parameters. For each parameter in `names` that the client sent, keeps only the
/// rows whose field of the same name equals the parameter's value.
pub(crate) fn keep(rows: &mut Vec<Row<'_>>, parameters: &Parameters, names: &[&str]) -> Result<(), ApiError> {
    for name in names {
        let wanted = parameters.text(name);
        if let Some(wanted) = wanted? {
            keep_if(rows, parameters, |row| match row.field(name) {
                Value::String(text) => is_same_text(text, wanted),
                Value::Bool(flag) => parameters.maybe_flag(name) == Some(*flag),
                Value::Null => false,
                other => wanted.eq_ignore_ascii_case(&other.to_string()),
            });
        }
    }
    Ok(())
}

/// Returns the range from `startdate` to `enddate` in Unix milliseconds. A date without a time covers the
/// whole day, and a time without seconds the whole minute. A time without an offset is in UTC.
pub(crate) fn period(parameters: &Parameters) -> Result<RangeInclusive<i64>, ApiError> {
    let bound = |name, [time_of_day, seconds]: [&str; 2], open| {
        let Some(text) = parameters.if_declared(name, Parameters::text)?.map(str::trim) else {
            return Ok(open);
        };
        let joined = text.replace(' ', "T");
        let forms = [
            text.to_owned(),
            format!("{joined}Z"),
            format!("{joined}:{seconds}Z"),
            format!("{text}T{time_of_day}Z"),
        ];
        // 30-12-26 would be read as a day in the year 30, and select events that the caller did not mean.
        let has_year = text.bytes().take_while(u8::is_ascii_digit).count() == 4;
        let found = forms.iter().filter(|_| has_year).find_map(|form| parse_timestamp(form));
        let found = found.map(|at| at.as_millisecond());
        found.ok_or_else(|| invalid!(name = text, "is not a date like 2026-01-31 or 2026-01-31 12:00:00"))
    };
    Ok(bound("startdate", ["00:00:00", "00"], i64::MIN)?
        ..=bound("enddate", ["23:59:59.999", "59.999"], i64::MAX)?)
}

/// A row of a list, which is rendered when it is first needed. Filters read its fields by name, so they see exactly the
/// values that clients see.
pub(crate) struct Row<'a> {
    render: Box<dyn Fn() -> Answer + 'a>,
    /// The fields other than lists, such as tags. Those would take far more memory, and no filter reads them.
    filtered_fields: OnceCell<Answer>,
}

impl Row<'_> {
    pub(crate) fn field(&self, name: &str) -> &Value {
        let render = || {
            let mut row = (self.render)();
            row.fields_mut().retain(|_, value| !value.is_array());
            row
        };
        self.filtered_fields.get_or_init(render).field(name)
    }
}

/// Returns a row for each item. `describe` converts an item to its response.
pub(crate) fn to_rows<'a, T: Clone + 'a, R: Serialize>(
    items: impl IntoIterator<Item = T>,
    describe: impl Fn(T) -> R + 'a,
) -> Vec<Row<'a>> {
    let describe = Rc::new(describe);
    let row = |item: T| {
        let describe = Rc::clone(&describe);
        Row {
            render: Box::new(move || Answer::new(&describe(item.clone()))),
            filtered_fields: OnceCell::new(),
        }
    };
    items.into_iter().map(row).collect()
}

/// Like [`to_rows`], for responses that exist already. Use it only for lists that ordinary accounts cannot lengthen.
pub(crate) fn described_rows<'a, R: Serialize + Clone + 'a>(
    responses: impl IntoIterator<Item = R>,
) -> Vec<Row<'a>> {
    to_rows(responses, |response| response)
}

/// The range of rows that a list command returns, as selected by the `page` and `pagesize` parameters.
#[derive(Debug)]
pub(crate) struct Page {
    first: usize,
    size: usize,
    list_limit: ListLimit,
}

/// The maximum page size, in rows.
const PAGE_MAX: i64 = 500;

impl Page {
    /// Reads `page` and `pagesize`. The default is the first page.
    pub(crate) fn from_parameters(parameters: &Parameters) -> Result<Self, ApiError> {
        let (page, size) = (parameters.read::<i64>("page")?, parameters.read::<i64>("pagesize")?);
        let list_limit = parameters.list_limit().clone();
        match (page, size) {
            (None, None) => Ok(Self { first: 0, size: PAGE_MAX as usize, list_limit }),
            (None, Some(-1)) => Ok(Self { first: 0, size: usize::MAX, list_limit }),
            (Some(page @ 1..), Some(size @ 1..=PAGE_MAX)) => Ok(Self {
                first: (page as usize - 1).saturating_mul(size as usize),
                size: size as usize,
                list_limit,
            }),
            (Some(_), Some(_)) => {
                Err(invalid!("page", "must be at least 1, and pagesize must be at most {PAGE_MAX}"))
            }
            _ => Err(ApiError::parameter("page and pagesize must be passed together")),
        }
    }

    /// Builds a list response that contains only those `rows` that fall on this page.
    pub(crate) fn of(self, key: &str, rows: Vec<Row<'_>>) -> Answer {
        self.list(key, rows, |row| (row.render)().into_fields().into())
    }

    /// Builds a list response from the items of `matches` that fall on this page. `describe` converts an item
    /// to a response row, and is not called for items on other pages.
    pub(crate) fn render<T, R: Serialize>(
        self,
        key: &str,
        matches: Vec<T>,
        mut describe: impl FnMut(T) -> R,
    ) -> Answer {
        self.list(key, matches, |item| serialize(&describe(item)))
    }

    fn list<T>(self, key: &str, matches: Vec<T>, render: impl FnMut(T) -> Value) -> Answer {
        let (count, limit) = (matches.len(), self.list_limit.clone());
        let rows = self.select(matches).map(render).inspect(|row| limit.add(row));
        Answer::list_of_values(key, count, rows.collect())
    }

    /// Returns the items of `matches` that fall on this page.
    pub(crate) fn select<T>(self, matches: Vec<T>) -> impl Iterator<Item = T> {
        let Self { first, size, list_limit } = self;
        matches.into_iter().skip(first).take(size).take_while(move |_| list_limit.allows_row())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::json;

    use super::*;

    #[test]
    fn period_covers_whole_days_and_minutes_and_needs_a_year_of_four_digits() {
        let of = |text: &str| {
            period(&Parameters::new(&["startdate", "enddate"].map(|name| (name.into(), text.into()))))
        };
        for (text, first, length) in [
            ("1970-01-02", 86_400_000, 86_400_000),
            (" 1970-01-01 00:02 ", 120_000, 60_000),
            ("1970-01-01 00:00:03", 3000, 1),
            ("1970-01-01T01:00:03+0100", 3000, 1),
        ] {
            assert_eq!(of(text).unwrap(), first..=first + length - 1, "{text}");
        }
        for text in ["30-12-26", "1-2-3 10:00:00", "026-12-30", "-2026-12-30", "30-12-2026", "2026-12-30 10"]
        {
            assert!(of(text).is_err(), "{text}");
        }
    }

    fn page(pairs: &[(&str, &str)]) -> Result<Page, ApiError> {
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Page::from_parameters(&Parameters::new(&pairs))
    }

    /// Lists 100 rows. Returns the answer, and how many rows were rendered.
    fn list_numbers(query: &str, list_limit: ListLimit) -> (Value, usize) {
        let pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let rendered = Cell::new(0);
        let rows = to_rows(0..100, |number: u8| {
            rendered.set(rendered.get() + 1);
            json!({ "name": number.to_string() })
        });
        let answer = filtered("x", rows, &Parameters::new(&pairs).with_list_limit(list_limit)).unwrap();
        (answer.into_fields().into(), rendered.get())
    }

    #[test]
    fn list_without_a_filter_renders_only_its_page() {
        let listed = |query| list_numbers(query, ListLimit::default());
        assert_eq!(listed("page=4&pagesize=1"), (json!({ "count": 100, "x": [{ "name": "3" }] }), 1));
        assert_eq!(
            listed("page=2&pagesize=1&keyword=7"),
            (json!({ "count": 19, "x": [{ "name": "17" }] }), 101)
        );
    }

    #[test]
    fn only_the_rows_of_the_page_count_towards_the_size_limit() {
        for (query, rendered, is_large) in [("", 8, true), ("keyword=7&page=1&pagesize=1", 101, false)] {
            let limit = ListLimit::new(None, Some(100));
            assert_eq!((list_numbers(query, limit.clone()).1, limit.is_too_large()), (rendered, is_large));
        }
    }

    #[test]
    fn filtered_row_does_not_keep_its_tags() {
        let rows = described_rows([json!({ "name": "a", "tags": [1] })]);
        assert!(*rows[0].field("name") == "a" && rows[0].field("tags").is_null());
        assert_eq!(page(&[]).unwrap().of("x", rows).field("x")[0]["tags"], json!([1]));
    }

    #[test]
    fn long_list_stops_at_its_time_limit() {
        for (query, is_long) in
            [("", true), ("keyword=x", true), ("name=x", true), ("page=1&pagesize=5", false)]
        {
            let limit = ListLimit::new(Some(std::time::Instant::now()), None);
            assert!(list_numbers(query, limit.clone()).1 < 20 && limit.is_late() == is_long, "{query}");
        }
    }

    #[test]
    fn list_returns_only_the_requested_page_and_rejects_invalid_page_parameters() {
        let listed = |pairs: &[_], count: u8| {
            Value::Object(
                page(pairs).unwrap().render("x", (0..count).collect(), |number: u8| number).into_fields(),
            )
        };
        assert_eq!(listed(&[], 0), json!({}));
        assert_eq!(listed(&[], 5), json!({ "count": 5, "x": [0, 1, 2, 3, 4] }));
        assert_eq!(listed(&[("page", "3"), ("PageSize", "2")], 5), json!({ "count": 5, "x": [4] }));
        assert_eq!(listed(&[("page", "4"), ("pagesize", "2")], 5), json!({ "count": 5 }));
        assert_eq!(listed(&[("pagesize", "-1")], 5)["count"], 5);
        for refused in [&[("page", "1")][..], &[("pagesize", "5")], &[("page", "0"), ("pagesize", "5")]] {
            assert_eq!(page(refused).unwrap_err().code, 431, "{refused:?}");
        }
        assert_eq!(page(&[("page", "1"), ("pagesize", "501")]).unwrap_err().code, 431);
        assert_eq!(page(&[("page", "x"), ("pagesize", "5")]).unwrap_err().code, 431);
    }
}
