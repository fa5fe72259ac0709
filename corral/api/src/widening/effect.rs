//! Measures how wide a change is, from its transaction alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use corral_model::{Cidr, Cidr6, Traffic, Transaction, Transport, Write};
use serde_json::Value;

/// The records of a cluster state, by path.
pub(super) type Records = BTreeMap<String, Value>;

/// The addresses with which rules are probed. `requests.txt` allows some of them and not the others.
const ADDRESSES: [Ipv4Addr; 4] = [
    Ipv4Addr::new(192, 0, 2, 1),
    Ipv4Addr::new(198, 51, 100, 1),
    Ipv4Addr::new(10, 1, 1, 2),
    Ipv4Addr::new(10, 1, 1, 200),
];

const ADDRESSES6: [&str; 3] = ["2001:db8:9::1", "2001:db8:100::2", "2001:db8:100::200"];

/// Returns statements about what a transaction touches, grants and removes. A change is wider than another if it has a
/// statement that the other lacks.
pub(super) fn effect(before: &Records, transaction: &Transaction) -> BTreeSet<String> {
    let known: BTreeSet<_> = before.keys().flat_map(|path| path.split('/')).collect();
    // New IDs differ between runs, and so do the two digits that select a record's directory.
    let masked = |text: &str, separator: &str| {
        let is_random = |part: &str| part.len() == 2 || part.len() >= 36 && !known.contains(part);
        text.split(separator)
            .map(|part| if is_random(part) { "*" } else { part })
            .collect::<Vec<_>>()
            .join(separator)
    };
    let mut all = BTreeSet::new();
    // A receipt only holds the response.
    for write in transaction.writes.iter().filter(|write| !write.path().contains("/receipts/")) {
        let path = masked(write.path(), "/");
        let old = before.get(write.path()).unwrap_or(&Value::Null);
        let new: Value = match write {
            Write::Create { data, .. } | Write::Set { data, .. } => {
                serde_json::from_slice(data).unwrap_or_default()
            }
            Write::Delete { .. } if old.is_object() => {
                all.insert(format!("deletes {path}"));
                continue;
            }
            Write::Delete { .. } | Write::Check { .. } => continue,
        };
        // The other znodes only reserve names.
        if new.is_object() {
            let (old, new) = (Summary::of(old), Summary::of(&new));
            all.insert(format!("writes {path}"));
            all.extend(
                new.grants.difference(&old.grants).map(|it| format!("{path} gets {}", masked(it, " "))),
            );
            all.extend(old.guards.difference(&new.guards).map(|it| format!("{path} loses {it}")));
        }
    }
    all
}

#[derive(Default)]
struct Summary {
    /// What a record allows, and to whom. More of these is wider.
    grants: BTreeSet<String>,
    /// What a record keeps or protects. Fewer of these is wider.
    guards: BTreeSet<String>,
}

impl Summary {
    fn of(record: &Value) -> Self {
        let mut summary = Self::default();
        let is_vm = record.get("template").is_some() && record.get("offering").is_some();
        if is_vm && items(&record["nics"]).is_empty() {
            summary.grants.insert("the shared network".into());
        }
        if is_vm && items(&record["security_groups"]).is_empty() {
            summary.grants.insert("unfiltered traffic".into());
        }
        summary.visit(record);
        summary
    }

    fn visit(&mut self, value: &Value) {
        for item in items(value) {
            self.visit(item);
        }
        let Some(fields) = value.as_object() else { return };
        if fields.contains_key("traffic") || fields.contains_key("sources") {
            self.grants.extend(connections(value));
        }
        for (name, field) in fields {
            let entries = field.as_object().into_iter().flatten();
            match name.as_str() {
                "account" | "parent" | "network" => {
                    self.grants.extend(field.as_str().map(|id| format!("{name} {id}")));
                }
                "role" if *field == "admin" => {
                    self.grants.insert(format!(
                        "the role admin for {}",
                        value["account"].as_str().unwrap_or_default()
                    ));
                }
                "security_groups" | "members" => {
                    self.grants.extend(
                        items(field).iter().filter_map(Value::as_str).map(|id| format!("{name} {id}")),
                    );
                }
                "public" | "featured" | "egress_allowed" | "isextractable" | "start" | "forced"
                | "expunge"
                    if *field == true =>
                {
                    self.grants.insert(name.clone());
                }
                "deleteprotection" | "is_protected" if *field == true => {
                    self.guards.insert(name.clone());
                }
                "tags" => self.guards.extend(entries.map(|(key, _)| format!("the tag {key}"))),
                "limits" => {
                    for (kind, limit) in entries {
                        let allowed =
                            [1, 1000].into_iter().filter(|&n| limit.as_u64().is_none_or(|it| n <= it));
                        self.grants.extend(allowed.map(|count| format!("{count} of {kind}")));
                    }
                }
                _ => {}
            }
            self.visit(field);
        }
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

/// Returns the probes that a firewall rule, a security group's rule or a load balancer lets through.
fn connections(rule: &Value) -> Vec<String> {
    let within = |ranges: &[Value]| -> Vec<String> {
        if let Ok(ranges) = serde_json::from_value::<Vec<Cidr6>>(ranges.into())
            && !ranges.is_empty()
        {
            let allows = |address: &&str| ranges.iter().any(|it| it.contains(address.parse().unwrap()));
            return ADDRESSES6.into_iter().filter(allows).map(Into::into).collect();
        }
        let ranges: Vec<Cidr> = ranges.iter().map(|it| serde_json::from_value(it.clone()).unwrap()).collect();
        let allows =
            |address: &&Ipv4Addr| ranges.is_empty() || ranges.iter().any(|it| it.contains(**address));
        ADDRESSES.iter().filter(allows).map(ToString::to_string).collect()
    };
    let sources = match (rule["remote"].get("range"), rule["remote"].get("group")) {
        (Some(range), _) => within(std::slice::from_ref(range)),
        (_, Some(group)) => vec![group.as_str().unwrap().to_owned()],
        _ => within(items(rule.get("peers").unwrap_or(&rule["sources"]))),
    };
    let traffic = rule.get("traffic").map_or(Traffic::All, |it| serde_json::from_value(it.clone()).unwrap());
    let mut all = Vec::new();
    for destination in within(items(&rule["destinations"])) {
        for packet in packets(traffic) {
            all.extend(sources.iter().map(|source| format!("{packet} from {source} to {destination}")));
        }
    }
    all
}

fn packets(traffic: Traffic) -> Vec<String> {
    let mut all = Vec::new();
    for (protocol, port) in
        [Transport::Tcp, Transport::Udp].into_iter().flat_map(|it| [22, 23, 9999].map(|port| (it, port)))
    {
        let passes = match traffic {
            Traffic::Ports { transport, ports } => {
                transport == protocol && ports.is_none_or(|it| (it.first..=it.last).contains(&port))
            }
            other => other == Traffic::All,
        };
        all.extend(passes.then(|| format!("{protocol:?} {port}")));
    }
    for probe in [(8, 0), (8, 1), (0, 0)] {
        let passes = match traffic {
            Traffic::Icmp { kind, code } => (kind.unwrap_or(probe.0), code.unwrap_or(probe.1)) == probe,
            other => other == Traffic::All,
        };
        all.extend(passes.then(|| format!("ICMP {probe:?}")));
    }
    all
}
