//! HTTP routes of the admin server, the console and Corral, confirmed by requests to running servers.

use serde_json::Value;

use crate::entries::Entries;
use crate::fixtures::{Cloud, Standalone};
use crate::http::Client;
use crate::schema::{self, Direction};
use crate::subject::Subject;
use crate::{Result, shape};

/// The admin commands, each with its aliases. The server's index page omits the aliases, so they are listed here.
const ADMIN_COMMANDS: &[&str] = &[
    "configuration conf config",
    "connection_stat_reset crst",
    "connections cons",
    "dirs",
    "dump",
    "environment env envi",
    "get_trace_mask gtmk",
    "hash",
    "initial_configuration icfg",
    "is_read_only isro",
    "last_snapshot lsnp",
    "leader lead",
    "monitor mntr",
    "observer_connection_stat_reset orst",
    "observers obsr",
    "restore rest",
    "ruok",
    "server_stats srvr",
    "set_trace_mask stmk",
    "snapshot snap",
    "stat_reset srst",
    "stats stat",
    "system_properties sysp",
    "voting_view",
    "watch_summary wchs",
    "watches wchc",
    "watches_by_path wchp",
    "zabstate",
    "certificates",
];

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let mut entries = Entries::default();
    let server = Standalone::start(subject)?;
    server.shell("create -e /app")?.success()?;
    let admin = Client { port: server.admin_port, authorization: None };
    // A connected client ensures that the lists of connections, sessions and watches are not empty.
    let _client = server.zabra.start(&format!("shell -s {} watch /app", server.address), || {
        let watches = admin.get("/commands/watches_by_path")?.json();
        Ok(watches["path_to_session_ids"]["/app"].is_array())
    })?;
    add_admin_commands(&mut entries, &admin)?;
    add_pages(&mut entries, "zabra", &admin, &["/", "/commands", "/console", "/console/"])?;
    add_openapi(&mut entries, "zabra", &admin, "/api/openapi.json")?;
    add_pages(
        &mut entries,
        "zabra",
        &Client { port: server.metrics_port, authorization: None },
        &["/metrics"],
    )?;

    let cloud = Cloud::start(subject)?;
    let client = cloud.http()?;
    add_pages(&mut entries, "corral", &client, &["/client", "/client/"])?;
    add_openapi(&mut entries, "corral", &client, "/client/openapi.json")?;
    for method in ["GET", "POST"] {
        let response = client.request(method, "/client/api?command=listZones&response=json")?;
        let route = format!("corral {method} /client/api unsigned");
        entries.add(format!("{route} returns {}", response.status));
        shape::add(&mut entries, &route, &response.json());
    }
    Ok(entries)
}

fn add_pages(entries: &mut Entries, program: &str, client: &Client, paths: &[&str]) -> Result<()> {
    for path in paths {
        entries.add(format!("{program} GET {path} returns {}", client.get(path)?.status));
    }
    Ok(())
}

fn add_admin_commands(entries: &mut Entries, client: &Client) -> Result<()> {
    for names in ADMIN_COMMANDS {
        let method = if names.starts_with("restore") { "POST" } else { "GET" };
        for (index, name) in names.split(' ').enumerate() {
            let response = client.request(method, &format!("/commands/{name}"))?;
            let body = response.json();
            // Like ZooKeeper, the server answers an unknown command with status 200 and this message.
            if body["error"].as_str().is_some_and(|error| error.starts_with("Unknown command")) {
                continue;
            }
            let route = format!("zabra {method} /commands/{name}");
            entries.add(format!("{route} returns {} as {}", response.status, body["command"]));
            if index == 0 {
                shape::add(entries, &route, &body);
            }
        }
    }
    Ok(())
}

/// Adds HTTP operations, with their parameters and fields, to `entries`. An operation is added if the
/// server's OpenAPI document lists it and the server really handles it.
fn add_openapi(entries: &mut Entries, program: &str, client: &Client, location: &str) -> Result<()> {
    add_pages(entries, program, client, &[location])?;
    let document = client.get(location)?.json();
    let fields = |value: &Value| value.as_object().cloned().unwrap_or_default();
    for (path, operations) in fields(&document["paths"]) {
        for (method, operation) in fields(&operations) {
            let method = method.to_uppercase();
            // The probe has no parameters, so an operation that would modify state rejects it as invalid.
            let response = client.request(&method, &path)?;
            // A route may answer 404 for a missing object, so the body is compared with that of an unknown path.
            if response.status == 405 || response == client.request(&method, &format!("{path}-unknown"))? {
                continue;
            }
            add_operation(entries, &format!("{program} {method} {path}"), &document, &operation);
        }
    }
    Ok(())
}

fn add_operation(entries: &mut Entries, route: &str, document: &Value, operation: &Value) {
    entries.add(route);
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let name = parameter["name"].as_str().unwrap_or_default();
        entries.add(format!("{route} parameter {name}"));
        entries.extend((parameter["required"] == true).then(|| format!("{route} requires {name}")));
    }
    for (label, body, direction) in [
        ("request", &operation["requestBody"], Direction::Input),
        ("response", &operation["responses"]["200"], Direction::Output),
        ("error", &operation["responses"]["default"], Direction::Output),
    ] {
        let body = &body["content"]["application/json"]["schema"];
        schema::add(entries, &format!("{route} {label}"), document, body, direction);
    }
}
