//! The fields that show the quota of an account or a domain, such as `vmlimit`, `vmtotal` and `vmavailable`.

use corral_model::World;
use corral_planner::quota::{Holder, ResourceType, Usage};
use serde_json::Value;

use crate::output::answer::Answer;

/// Returns the limit, total and available amount of each resource type. As in CloudStack, only the total is a number.
pub(crate) fn quota_fields(world: &World, usage: &Usage, holder: Holder) -> Answer {
    let (mut fields, usage) = (Answer::default(), usage.of(holder));
    for kind in ResourceType::ALL {
        let (prefix, limit, used) =
            (kind.field_prefix(), holder.limit(world, kind), usage[kind].div_ceil(kind.scale()));
        let text =
            |amount: Option<u64>| amount.map_or_else(|| "Unlimited".into(), |amount| amount.to_string());
        let total = match kind {
            ResourceType::SecondaryStorage => Value::from(usage[kind] as f64 / kind.scale() as f64),
            _ => used.into(),
        };
        fields.insert(&format!("{prefix}limit"), text(limit));
        fields.insert(&format!("{prefix}total"), total);
        fields.insert(&format!("{prefix}available"), text(limit.map(|limit| limit.saturating_sub(used))));
    }
    fields
}
