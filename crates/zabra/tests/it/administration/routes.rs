//! Tries every route of the [table](super::table) as every caller.

use std::collections::BTreeSet;

use zabra_proto::OpCode;

use super::scene::{Response, Scene};
use super::site::{PASSWORD, Site, digest_of};
use super::table::{ALL, Caller, DATA, NAME, Port, Request, Row, rows};

#[test]
fn table_has_every_route_of_the_product() {
    let tried = rows().into_iter().filter_map(|row| match row.request {
        Request::Http(Port::Client, ..) => None,
        Request::Http(Port::Admin, line, _) => {
            let route = line.split('?').next().unwrap();
            let command = route.split_once(" /commands/").map(|(_, name)| format!("command {name}"));
            Some(command.unwrap_or_else(|| route.to_owned()))
        }
        Request::Word(word) => Some(format!("word {word}")),
        Request::Extension(op, _) => Some(format!("{op:?}")),
    });
    let tried: BTreeSet<_> = tried.collect();
    let commands = zabra_server::admin_commands().map(|name| format!("command {name}"));
    let words = zabra_server::four_letter_words().map(|word| format!("word {word}"));
    let console = zabra_console::routes().map(|(method, path)| format!("{method} {path}"));
    let extensions = OpCode::ALL.iter().filter(|op| op.is_extension()).map(|op| format!("{op:?}"));
    let missing: Vec<_> = commands
        .chain(words)
        .chain(console)
        .chain(extensions)
        .filter(|route| !tried.contains(route))
        .collect();
    assert!(missing.is_empty(), "decide who may use these routes, and add them to table.rs: {missing:?}");
}

/// The part of the table that needs neither a second user nor a second host.
// Test tags: slow
#[test]
fn proxied_callers_and_the_servers_user_have_only_their_rights() {
    check(Scene::new(None));
}

#[test]
#[ignore = "needs root"]
fn callers_of_all_hosts_and_users_have_only_their_rights() {
    Site::visit(|site| check(Scene::new(Some(site))));
}

fn check(mut scene: Scene<'_>) {
    let (rows, mut faults) = (rows(), Vec::new());
    // The refusals come first, because some effects of a granted request follow its response.
    let mut before = scene.state();
    for row in rows.iter().filter(|row| row.callers != ALL) {
        for &caller in ALL.iter().filter(|caller| !row.callers.contains(caller)) {
            faults.extend(try_route(&mut scene, row, caller));
        }
        let after = scene.state();
        if after != before {
            faults.push(format!("{:?} was refused, but changed\n  {before}\nto\n  {after}", row.request));
            before = after;
        }
    }
    assert!(faults.is_empty(), "{} faults in refusals:\n{}", faults.len(), faults.join("\n"));
    for row in &rows {
        for &caller in row.callers {
            faults.extend(try_route(&mut scene, row, caller));
        }
    }
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

/// Sends a row's request, and describes the fault in the response, if there is one.
fn try_route(scene: &mut Scene<'_>, row: &Row, caller: Caller) -> Option<String> {
    if !scene.has(caller) {
        return None;
    }
    let response = scene.send(caller, &row.request);
    let is_read = matches!(&row.request, Request::Word(_))
        || matches!(&row.request, Request::Http(_, line, _) if line.starts_with("GET "));
    if response.status == 200 && !is_read {
        scene.reset();
    }
    let fault = find_fault(row, caller, &response)?;
    let text = String::from_utf8_lossy(&response.bytes);
    Some(format!("{caller:?}, {:?}: {fault}: {:.600}", row.request, text.escape_debug().to_string()))
}

fn find_fault(row: &Row, caller: Caller, response: &Response) -> Option<String> {
    let (is_granted, text) = (row.callers.contains(&caller), String::from_utf8_lossy(&response.bytes));
    if let Some(secret) = secrets(caller, is_granted).into_iter().find(|secret| text.contains(secret)) {
        return Some(format!("leaks {secret}"));
    }
    if is_granted {
        // In the console, ACLs hide znodes from every caller but the super user.
        let is_filtered = matches!(&row.request, Request::Http(_, line, _) if line.contains(" /api/"));
        return if response.status != row.status {
            Some(format!("expected status {}", row.status))
        } else if !text.contains(row.shows) && (caller == Caller::SuperUser || !is_filtered) {
            Some(format!("lacks {}", row.shows))
        } else {
            None
        };
    }
    let needs_remedy =
        response.status == 403 && matches!(row.request, Request::Http(..)) && !text.contains("NoAuth");
    if ![401, 403].contains(&response.status) {
        Some("expected a refusal".to_owned())
    } else if needs_remedy && !text.contains("super user") {
        Some("names no remedy".to_owned())
    } else {
        None
    }
}

/// Returns the texts that a response to `caller` must not have.
fn secrets(caller: Caller, is_granted: bool) -> Vec<String> {
    let mut secrets = vec![PASSWORD.to_owned(), digest_of("super"), digest_of("job")];
    match caller {
        Caller::SuperUser | Caller::ServerUser | Caller::Root | Caller::BackupIdentity if is_granted => {}
        Caller::ConsoleAdmin if is_granted => secrets.push(DATA.to_owned()),
        _ => secrets.extend([DATA, NAME].map(str::to_owned)),
    }
    secrets
}
