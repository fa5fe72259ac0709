//! Lists API objects, and finds one by its name or id.

use corral_daemon::Failure;
use corral_model::VmId;
use serde_json::Value;
use zabra_cli::escape::one_field;

use super::Client;

/// Returns all rows of a list command, without paging.
pub(crate) fn all(
    client: &Client,
    command: &str,
    key: &str,
    filters: &[(&str, &str)],
) -> Result<Vec<Value>, Failure> {
    let mut filters = filters.to_vec();
    filters.push(("pagesize", "-1"));
    Ok(client.call(command, &filters)?[key].as_array().cloned().unwrap_or_default())
}

/// Returns a string field of an API object, or `-` if the field is missing.
pub(crate) fn field<'a>(object: &'a Value, name: &str) -> &'a str {
    object[name].as_str().unwrap_or("-")
}

/// Returns whether an API object has this ID, in any letter case.
pub(crate) fn has_id(object: &Value, id: &str) -> bool {
    object["id"].as_str().is_some_and(|own| own.eq_ignore_ascii_case(id))
}

/// Returns the id of the row whose name or id equals `name`. Fails unless exactly one row matches.
pub(crate) fn id_by_name(rows: &[Value], key: &str, name: &str) -> Result<String, Failure> {
    let found: Vec<_> = rows.iter().filter(|row| row["name"] == name || has_id(row, name)).collect();
    if let [row] = found[..] {
        return Ok(row["id"].as_str().unwrap_or_default().to_owned());
    }
    if !found.is_empty() {
        let line = |row: &&Value| {
            ["id", "state", "ipaddress", "created"]
                .iter()
                .filter_map(|field| row[*field].as_str())
                .collect::<Vec<_>>()
                .join("  ")
        };
        let lines: Vec<_> = found.iter().map(line).collect();
        return Err(Failure::Refused(format!(
            "the name {name} is ambiguous; use one of these IDs:\n  {}",
            lines.join("\n  ")
        )));
    }
    let names: Vec<_> = rows.iter().filter_map(|row| row["name"].as_str()).map(one_field).collect();
    let others =
        if names.is_empty() { "there are none".into() } else { format!("available: {}", names.join(", ")) };
    let kind = match key {
        "virtualmachine" => "VM",
        "diskoffering" => "disk offering",
        "serviceoffering" => "service offering",
        other => other,
    };
    let shown = if name.is_empty() || name.trim() != name { format!("{name:?}") } else { name.to_owned() };
    Err(Failure::Refused(format!("no {kind} is named {shown}; {others}")))
}

/// Runs a list command, and returns the ID of the resource with this name or ID.
pub(crate) fn find(
    client: &Client,
    command: &str,
    key: &str,
    name: &str,
    filters: &[(&str, &str)],
) -> Result<String, Failure> {
    id_by_name(&all(client, command, key, filters)?, key, name)
}

/// Returns a VM's ID. A name matches only the caller's own VMs, so that a typo cannot affect another
/// account's VM.
pub(crate) fn find_machine(client: &Client, name: &str) -> Result<String, Failure> {
    let by_id = name.parse::<VmId>().ok().map(|_| ("id", name));
    find(client, "listVirtualMachines", "virtualmachine", name, by_id.as_slice())
}

/// Fails unless the caller is a root administrator. For other callers, some lists are empty instead of refused.
pub(crate) fn require_root_admin(client: &Client, command: &str) -> Result<(), Failure> {
    if client.call("listApis", &[("name", "listHosts")])?["api"][0].is_object() {
        return Ok(());
    }
    Err(Failure::Refused(format!("`corral {command}` needs the API keys of a root administrator")))
}

/// Returns the ID of the cloud's zone.
pub(crate) fn zone(client: &Client) -> Result<String, Failure> {
    Ok(field(&client.call("listZones", &[])?["zone"][0], "id").to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn id_matches_in_any_case_and_an_error_shows_stray_spaces() {
        let rows = [json!({ "id": "ab-12", "name": "web" })];
        assert_eq!(id_by_name(&rows, "host", "AB-12").unwrap(), "ab-12");
        for (name, said) in [("web ", r#"named "web ";"#), ("", r#"named "";"#), ("db", "named db;")] {
            assert!(id_by_name(&rows, "host", name).unwrap_err().to_string().contains(said), "{name}");
        }
    }
}
