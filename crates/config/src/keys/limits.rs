//! Limits on clients, the disk reserve and the memory limit.

use zabra_types::{LimitError, LimitRule};

use super::Parse::{Family, Long};
use super::{Bound, InvalidValue, Key};
use crate::draft::Draft;

fn rule(draft: &mut Draft, name: &str, value: &str) -> Result<(), InvalidValue> {
    let invalid = |error: LimitError| InvalidValue::expected(error.to_string());
    LimitRule::check_name(name).map_err(invalid)?;
    let rule = value.parse::<LimitRule>().map_err(invalid)?;
    draft.config.limits.rules.insert(name.to_owned(), rule);
    Ok(())
}

pub(super) static KEYS: &[Key] = &[
    Key::new("limit.", Family(rule))
        .strict()
        .default("none")
        .unit("rule")
        .about("A named [limit on clients](../operate/limits.md), such as `limit.batch=address=10.1.0.0/16 rate=500`."),
    Key::new("diskReserveBytes", Long(|d, n| d.config.limits.disk_reserve = Some(n.unsigned_abs())))
        .strict()
        .bound(Bound::Min(0))
        .default("5 % of the disk, at most 256 MiB")
        .unit(super::SIZE)
        .about("With less free space, the server [refuses to create or enlarge znodes](../operate/full-disk.md). 0 disables the reserve."),
    Key::new("memoryLimitBytes", Long(|d, n| d.config.limits.memory_limit = Some(n.unsigned_abs())))
        .strict()
        .bound(Bound::Min(0))
        .default("the cgroup's limit, if any")
        .unit(super::SIZE)
        .about("The memory that the process may use. The server [refuses to create or enlarge znodes](../operate/full-memory.md) once they take 60% of it, or 75% if standalone. Sessions and watches may take up to a third. 0 disables the guard."),
];
