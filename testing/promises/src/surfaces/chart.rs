//! Lists the values that the Helm chart accepts. Helm rejects values that are not in the chart's schema.

use crate::Result;
use crate::entries::Entries;
use crate::schema::{self, Direction};
use crate::subject::Subject;

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let document = serde_json::from_str(&subject.read("packaging/kubernetes/zabra/values.schema.json")?)?;
    let mut entries = Entries::default();
    schema::add(&mut entries, "values", &document, &document, Direction::Input);
    Ok(entries)
}
