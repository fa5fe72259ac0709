//! The JSON API of the web console. `testing/console` tests the pages in a browser.
//!
//! Test tags: slow

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::http_limits;
use crate::user::{User, text};

fn get(user: &User, route: &str) -> Value {
    let (status, body) = http_limits::get(user, &format!("/client/v1/{route}"));
    assert_eq!(status, 200, "{route}: {body}");
    serde_json::from_str(&body).unwrap()
}

fn names(rows: &Value) -> Vec<&str> {
    rows.as_array().unwrap().iter().map(|row| text(&row["name"])).collect()
}

#[test]
fn console_lists_are_filtered_sorted_and_paged_and_hide_hosts_from_users() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ann = admin.create_account("ann");
    admin.deploy(&[("name", "web-10")]);
    ann.deploy(&[("name", "web-2")]);
    admin.deploy(&[("name", "db"), ("startvm", "false")]);

    let tile = &get(&admin, "hosts")["hosts"][0];
    assert_eq!(names(&tile["guests"]), ["web-2", "web-10"]);
    let on_host = format!("host={}", text(&tile["host"]["id"]));
    for (user, query, total, expected) in [
        (&admin, "", 3, &["db", "web-2", "web-10"][..]),
        (&admin, "offset=1&limit=1", 3, &["web-2"]),
        (&admin, "sort=created&descending=true", 3, &["db", "web-2", "web-10"]),
        (&admin, "sort=account", 3, &["db", "web-10", "web-2"]),
        (&admin, "state=stopped", 1, &["db"]),
        (&admin, "text=ANN", 1, &["web-2"]),
        (&admin, &on_host, 2, &["web-2", "web-10"]),
        (&ann, "", 1, &["web-2"]),
        (&ann, &on_host, 0, &[]),
    ] {
        let list = get(user, &format!("machines?{query}"));
        assert_eq!((&list["total"], &*names(&list["machines"])), (&json!(total), expected), "{query}");
    }
    let (status, body) = http_limits::get(&admin, "/client/v1/machines?sort=colour");
    assert!(status == 400 && body.contains("sort must be one of name, state"), "{status} {body}");
    let jobs = get(&admin, "jobs?offset=1&limit=1");
    assert_eq!((&jobs["total"], names(&jobs["jobs"])), (&json!(3), vec!["web-2"]));

    let summary = get(&admin, "summary");
    assert_eq!((&summary["isSimulated"], &summary["hosts"]["up"]), (&json!(true), &json!(1)));
    let summary = get(&ann, "summary");
    assert_eq!(summary["machines"], json!([{ "state": "Running", "count": 1 }]));
    assert!(summary["hosts"].is_null() && get(&ann, "machines")["machines"][0]["hostId"].is_null());
    assert_eq!(get(&ann, "hosts"), json!({ "total": 0, "hosts": [] }));
    let may_list_hosts =
        |user| get(user, "session")["commands"].as_array().unwrap().contains(&json!("listHosts"));
    assert!(may_list_hosts(&admin) && !may_list_hosts(&ann));
}

/// Returns the matches of a search as `kind name`.
fn search(user: &User, query: &str) -> Vec<String> {
    let found = get(user, &format!("search?text={query}"));
    let groups = found["groups"].as_array().unwrap().iter();
    let of_group = |group: &Value| -> Vec<String> {
        names(&group["matches"]).iter().map(|name| format!("{} {name}", text(&group["kind"]))).collect()
    };
    groups.flat_map(of_group).collect()
}

#[test]
fn search_finds_only_the_resources_of_the_caller_and_the_selected_project() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ann = admin.create_account("ann");
    cloud.line_ok("project create annex");
    let project = admin.ok("listProjects", &[])["project"][0]["id"].clone();
    let project = text(&project);
    admin.deploy(&[("name", "old-web")]);
    admin.deploy(&[("name", "web-project"), ("projectid", project)]);
    ann.deploy(&[("name", "web")]);
    admin.register(data.path(), "private-image", &[("ispublic", "false")]);
    let vm = &get(&admin, "machines?text=old-web")["machines"][0];
    let (id, address, host) = (text(&vm["id"]), text(&vm["address"]), text(&vm["hostId"]));

    for (user, query, expected) in [
        (&admin, "WEB", &["vm web", "vm web-project", "vm old-web"][..]),
        (&admin, &format!("web&project={project}"), &["vm web-project"]),
        (&admin, "web&project=none", &["vm web", "vm old-web"]),
        (&admin, id, &["vm old-web"]),
        (&admin, &id[..8], &["vm old-web", "volume ROOT-old-web"]),
        (&admin, address, &["vm old-web"]),
        (&admin, "root-old", &["volume ROOT-old-web"]),
        (&admin, "private-", &["image private-image"]),
        (&admin, "annex", &["project annex"]),
        (&admin, "", &[]),
        (&ann, "web", &["vm web"]),
        (&ann, &format!("web&project={project}"), &[]),
        (&ann, "ann", &["account ann"]),
        (&ann, "guests", &["network guests"]),
    ] {
        assert_eq!(search(user, query), expected, "{query}");
    }
    assert!(search(&admin, host).iter().any(|found| found.starts_with("host ")));
    for hidden in [id, address, host, "root-old", "private-", "admin"] {
        assert_eq!(search(&ann, hidden), [""; 0], "{hidden}");
    }
}

#[test]
fn console_reports_the_usage_of_vms_to_owners_and_that_of_hosts_to_administrators() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ann = admin.create_account("ann");
    cloud.line_ok("set vm.stats.interval 1000");
    ann.deploy(&[("name", "a-stopped"), ("startvm", "false")]);
    ann.deploy(&[("name", "b-running")]);

    for order in ["cpu", "memory"] {
        // A host measures a new VM at its next interval.
        let vms = eventually("the running VM has been measured", || {
            let vms = get(&ann, &format!("machines?sort={order}"))["machines"].take();
            (!vms[1]["usage"].is_null()).then_some(vms)
        });
        assert!(vms[0]["usage"].is_null() && vms[1]["usage"]["residentMib"].as_u64() > Some(0), "{vms}");
    }
    let usage = get(&admin, "usage");
    assert!(usage["measuredHosts"] == 1 && usage["usedMemoryMib"].as_u64() > Some(0), "{usage}");
    eventually("the history has a point", || {
        get(&admin, "usage-history")["points"][0]["usedMemoryMib"].as_u64()
    });
    eventually("a VM's sample has its resident memory", || {
        let history = ann.ok("listVirtualMachinesUsageHistory", &[("name", "b-running")]);
        history["virtualmachine"][0]["stats"][0]["corralmemoryresidentkbs"].as_u64()
    });
    for route in ["usage", "usage-history"] {
        assert_eq!(http_limits::get(&ann, &format!("/client/v1/{route}")).0, 403, "{route}");
    }
}

#[test]
fn novnc_is_served_as_soon_as_it_is_installed() {
    let (data, novnc) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cloud =
        Cloud::start_with(data.path(), |command| command.arg("--pretend").env("CORRAL_NOVNC", novnc.path()));
    let admin = User::admin(&cloud);
    let fetch = |name: &str| http_limits::get(&admin, &format!("/client/novnc/{name}"));
    assert_eq!((fetch("").0, fetch("core/rfb.js").0), (404, 404));
    std::fs::create_dir(novnc.path().join("core")).unwrap();
    for name in ["core/rfb.js", "vnc.html"] {
        std::fs::write(novnc.path().join(name), name).unwrap();
    }
    assert_eq!((fetch("").0, fetch("vnc.html").0), (200, 404));
    assert_eq!(fetch("core/rfb.js"), (200, "core/rfb.js".to_owned()));
}
