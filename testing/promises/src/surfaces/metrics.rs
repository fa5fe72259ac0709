//! Lists the names and types of the Prometheus metrics of both products.

use crate::Result;
use crate::entries::Entries;
use crate::fixtures::{Cloud, Standalone};
use crate::http::Client;
use crate::subject::Subject;

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let server = Standalone::start(subject)?;
    server.shell("create /app\nget /app")?.success()?;
    let zabra = Client { port: server.metrics_port, authorization: None }.get("/metrics")?.body;
    let corral = Cloud::start(subject)?.corral.run("metrics show")?.success()?;
    let mut entries = Entries::default();
    for (product, text) in [("zabra", zabra), ("corral", corral)] {
        let families = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        entries.extend(families.map(|family| format!("{product} {family}")));
    }
    Ok(entries)
}
