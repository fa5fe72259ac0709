//! The commands that add measurements to the rows of another list command, and the usage history.

pub(super) mod history;
pub(super) mod hosts;
pub(super) mod storage;

use std::str::FromStr;

use serde_json::{Map, Value};

use crate::command::{Action, Command};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;

/// A row of a list response.
type Row = Map<String, Value>;

/// One page of the response of a list command.
struct Listed {
    key: &'static str,
    count: usize,
    rows: Vec<Row>,
}

impl Listed {
    /// Runs a list command, whose rows are under `key`.
    fn by(command: &Command, key: &'static str, request: &Request<'_>) -> Result<Self, ApiError> {
        let Action::Read(list) = command.action else {
            unreachable!("{} should answer from the cache", command.name)
        };
        let mut fields = list(request)?.into_fields();
        let count = fields.get("count").and_then(Value::as_u64).unwrap_or(0) as usize;
        let rows = fields.remove(key).and_then(|rows| serde_json::from_value(rows).ok()).unwrap_or_default();
        Ok(Self { key, count, rows })
    }

    /// Returns the response, after `add` has added fields to each row.
    fn extended(mut self, add: impl FnMut(&mut Row)) -> Answer {
        self.rows.iter_mut().for_each(add);
        Answer::list(self.key, self.count, &self.rows)
    }
}

fn id_in<T: FromStr>(row: &Row, field: &str) -> Option<T> {
    row.get(field)?.as_str()?.parse().ok()
}

fn number_in(row: &Row, field: &str) -> Option<u64> {
    row.get(field)?.as_u64()
}

/// Sets a field, unless its value is unknown.
fn set<T: Into<Value>>(row: &mut Row, field: &str, value: Option<T>) {
    row.extend(value.map(|value| (field.to_owned(), value.into())));
}

/// Formats bytes as CloudStack does, whose GB is 1024 MiB.
pub(super) fn gb(bytes: u64) -> String {
    format!("{:.2} GB", bytes as f64 / f64::from(1 << 30))
}
