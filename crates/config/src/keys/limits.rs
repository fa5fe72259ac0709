//! Limits on clients, and the disk reserve.

use zabra_types::LimitRule;

use super::Parse::{Family, Long};
use super::{Bound, InvalidValue, Key};
use crate::draft::Draft;

fn rule(draft: &mut Draft, name: &str, value: &str) -> Result<(), InvalidValue> {
    let rule = LimitRule::check_name(name).and_then(|()| value.parse());
    let rule = rule.map_err(|error| InvalidValue::expected(error.to_string()))?;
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
        .about("With less free space, the server [refuses to create or enlarge znodes](../operate/limits.md#a-filling-disk). 0 disables the reserve."),
];
