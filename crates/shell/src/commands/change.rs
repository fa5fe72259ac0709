//! Shell commands that modify a single znode: `create`, `set` and `delete`.

use std::time::Duration;

use serde_json::json;
use zabra_cli::target::chroot;
use zabra_types::{Acl, CreateMode, KeeperError, Perms};

use super::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::{Fault, keeper_message};
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;
use crate::{Shell, format, path};

/// The commands that modify a single znode.
pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "create",
        usage: "[-s] [-e] [-c] [-t ttl] path [data] [acl]",
        about: "Create a node: -s sequential, -e ephemeral, -c container, -t TTL in milliseconds",
        grammar: Grammar {
            options: &[
                Opt::flag("e", "ephemeral"),
                Opt::flag("s", "sequential"),
                Opt::flag("c", "container"),
                Opt::valued("t", "MS", "ttl"),
                Opt::flag("p", "Create missing parent nodes"),
                Opt::long("parents", "Same as -p"),
            ],
            ..Grammar::NONE
        },
        arguments: &[Argument::Path, Argument::Data, Argument::Acl],
        arguments_min: 1,
        origin: Origin::ZkCli,
        session: SessionUse::Needed,
        run: create,
    },
    Command {
        name: "set",
        usage: "path data [-s] [-v version] [-b]",
        about: "Set the data of a node",
        grammar: Grammar {
            options: &[
                Opt::flag("s", "Print znode stats additionally"),
                Opt::valued("v", "VERSION", "Set with an expected version"),
                Opt::flag("b", "Supply data in base64 format"),
            ],
            destructive: true,
            ..Grammar::NONE
        },
        arguments: &[Argument::Path, Argument::Data],
        arguments_min: 2,
        origin: Origin::ZkCliWithOptions,
        session: SessionUse::Needed,
        run: set,
    },
    Command {
        name: "delete",
        usage: "[-v version] path",
        about: "Delete a node that has no children",
        grammar: Grammar {
            options: &[Opt::valued("v", "VERSION", "version")],
            destructive: true,
            ..Grammar::NONE
        },
        arguments: &[Argument::Path, Argument::Free],
        arguments_min: 1,
        origin: Origin::ZkCli,
        session: SessionUse::Needed,
        run: delete,
    },
];

/// The maximum TTL in milliseconds that servers support with extended types (`EphemeralType.TTL`).
const TTL_MAX: i64 = 0xff_ffff_ffff;

fn create<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let (mode, ttl) = mode_of(call)?;
        let path = call.argument(1);
        let data = call.optional(2);
        let acl = match call.optional(3) {
            Some(_) => call.acl(3)?,
            None => vec![Acl::world(Perms::ALL)],
        };
        if mode.is_sequential() { path::check_sequential(path) } else { path::check(path) }?;
        if acl.is_empty() {
            // The Java client rejects an empty ACL itself, so the error has no path.
            if call.mode().uses_java_messages() {
                call.out.note(keeper_message("InvalidACL", None));
            }
            return Err(Fault::keeper(KeeperError::InvalidAcl, None));
        }
        let client = shell.client()?;
        let parents = call.has("p") || call.has("parents");
        let mut request = client.create(path, data.unwrap_or_default()).mode(mode).acl(acl).without_stat();
        if parents {
            request = request.parents();
        }
        if data.is_none() {
            request = request.null();
        }
        if let Some(ttl) = ttl {
            request = request.ttl(ttl);
        }
        match request.await {
            Ok(created) => {
                if mode.is_ephemeral() {
                    shell.note_ephemeral();
                }
                if call.out.is_json() {
                    return call.out.json(&json!({ "created": created.path }));
                }
                call.out.note(format!("Created {}", created.path));
                // The server chooses the name of a sequential node, so scripts need it on standard output.
                let asked = mode.is_sequential() && !call.mode().prints_zkcli_framing();
                if asked && !call.out.screen().stdout_is_terminal() {
                    call.out.text(created.path)
                } else {
                    Ok(())
                }
            }
            Err(error) => {
                match error.keeper() {
                    Some(KeeperError::EphemeralOnLocalSession) => {
                        call.out.note("Unable to create ephemeral node on a local session");
                    }
                    Some(KeeperError::InvalidAcl) if call.mode().uses_java_messages() => {
                        call.out.note(keeper_message("InvalidACL", Some(path)));
                    }
                    Some(KeeperError::NoNode) if call.mode().makes_extra_checks() => {
                        return Err(missing_parent_error(&client, path, fault_of(&error, Some(path))).await);
                    }
                    _ => {}
                }
                Err(fault_of(&error, Some(path)))
            }
        }
    })
}

/// Builds the error for a `create` that failed because an ancestor znode is missing. The message says which
/// ancestor.
async fn missing_parent_error(client: &zabra_client::Client, path: &str, refused: Fault) -> Fault {
    let ends = path.char_indices().skip(1).filter(|(_, c)| *c == '/').map(|(at, _)| at);
    for parent in ends.map(|at| &path[..at]) {
        match client.exists(parent).await {
            Ok(Some(_)) => {}
            Ok(None) => {
                let text = format!("Node does not exist: {parent}");
                return Fault { text, ..refused }.hint("use --parents to create missing parent nodes");
            }
            Err(_) => break,
        }
    }
    refused
}

/// Returns the create mode and TTL specified by the options of a `create` command.
fn mode_of(call: &Call) -> Result<(CreateMode, Option<Duration>), Fault> {
    let (ephemeral, sequential, container) = (call.has("e"), call.has("s"), call.has("c"));
    if container && (ephemeral || sequential) {
        return Err(Fault::misuse(
            "-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.",
        ));
    }
    let ttl: Option<i64> = call
        .number("t", "long")
        .map_err(|fault| Fault { text: "-t argument must be a long value".to_owned(), ..fault })?;
    if ttl.is_some() && ephemeral {
        return Err(Fault::misuse("TTLs cannot be used with Ephemeral znodes"));
    }
    if ttl.is_some() && container {
        return Err(Fault::misuse("TTLs cannot be used with Container znodes"));
    }
    let mode = match (ephemeral, sequential, container, ttl.is_some()) {
        (true, true, ..) => CreateMode::EphemeralSequential,
        (true, false, ..) => CreateMode::Ephemeral,
        (false, true, _, true) => CreateMode::PersistentSequentialWithTtl,
        (false, true, _, false) => CreateMode::PersistentSequential,
        (false, false, true, _) => CreateMode::Container,
        (false, false, false, true) => CreateMode::PersistentWithTtl,
        (false, false, false, false) => CreateMode::Persistent,
    };
    let Some(ttl) = ttl else { return Ok((mode, None)) };
    if !(1..=TTL_MAX).contains(&ttl) {
        return Err(Fault::misuse(format!("ttl must be positive and cannot be larger than: {TTL_MAX}")));
    }
    Ok((mode, Some(Duration::from_millis(ttl.unsigned_abs()))))
}

fn set<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let (path, data) = (call.argument(1), call.argument(2));
        let data = if call.has("b") {
            format::from_base64(data).map_err(|error| {
                Fault::misuse(format!("the data is not valid base64: {error}")).about(data)
            })?
        } else {
            data.as_bytes().to_vec()
        };
        let version = call.number::<i32>("v", "int")?.unwrap_or(-1);
        path::check(path)?;
        let client = shell.client()?;
        let failed = |error| fault_of(&error, Some(path));
        if call.has("dry-run") {
            let stat = stat_at_version(&client, path, version).await?;
            check_dry_run(client.set(path, &data).version(IMPOSSIBLE_VERSION).await, path)?;
            return call.out.text_or_json(
                format!("would set {path} from {} to {} bytes", stat.data_length, data.len()),
                || json!({ "wouldSet": path, "dataLength": data.len(), "stat": format::stat_json(&stat) }),
            );
        }
        let stat = client.set(path, data).version(version).await.map_err(failed)?;
        if call.has("s") {
            call.out.text(format::stat(&stat))?;
        }
        call.out.json(&json!({ "path": path, "stat": format::stat_json(&stat) }))
    })
}

fn delete<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut version = call.number::<i32>("v", "int")?.unwrap_or(-1);
        if let Some(former) = call.optional(2) {
            call.out.note(
                "'delete path [version]' has been deprecated. Please use 'delete [-v version] path' instead.",
            );
            // zkCli prints the deprecation warning and ignores the version argument. Only zkCli mode does the
            // same.
            if !call.mode().ignores_bad_arguments() {
                let wrong =
                    |_| Fault::misuse(format!("{former} is not a valid version; nothing was done")).at(2);
                version = former.parse().map_err(wrong)?;
            }
        }
        let path = call.argument(1);
        path::check(path)?;
        if call.mode().makes_extra_checks() {
            reject_reserved(shell.server(), path)?;
        }
        let client = shell.client()?;
        if call.has("dry-run") {
            let stat = stat_at_version(&client, path, version).await?;
            if stat.num_children > 0 {
                return Err(Fault::keeper(KeeperError::NotEmpty, Some(path)));
            }
            check_dry_run(client.delete(path).version(IMPOSSIBLE_VERSION).await, path)?;
            return call.out.text_or_json(
                format!("would delete {path}"),
                || json!({ "wouldDelete": path, "stat": format::stat_json(&stat) }),
            );
        }
        client.delete(path).version(version).await.map_err(|error| fault_of(&error, Some(path)))?;
        call.out.json(&json!({ "deleted": path }))
    })
}

/// Reserved nodes, which servers do not allow to be deleted.
const RESERVED_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];

/// Returns an error if `path` is a reserved znode that cannot be deleted. This lets `deleteall` fail early,
/// before it has deleted any descendants.
pub(crate) fn reject_reserved(server: &str, path: &str) -> Result<(), Fault> {
    if path != "/" && !RESERVED_PATHS.contains(&format!("{}{path}", chroot(server)).as_str()) {
        return Ok(());
    }
    let fault = Fault::misuse(format!("{path} cannot be deleted; nothing was done")).about(path);
    Err(fault.hint("delete its children individually"))
}

/// A znode version that never matches, used for dry runs. The server checks permissions, paths and quotas
/// before the version, so a `BadVersion` error means that the change would otherwise succeed.
pub(crate) const IMPOSSIBLE_VERSION: i32 = -2;

/// Checks the result of a dry-run request sent with [`IMPOSSIBLE_VERSION`]. `BadVersion` counts as success,
/// and any other error is returned.
pub(crate) fn check_dry_run<T>(answer: Result<T, zabra_client::Error>, path: &str) -> Result<(), Fault> {
    match answer {
        Err(error) if !error.is_bad_version() => Err(fault_of(&error, Some(path))),
        _ => Ok(()),
    }
}

/// Returns a znode's `Stat`. If the znode is missing or does not have the expected version, returns the error
/// that a write to it would get.
async fn stat_at_version(
    client: &zabra_client::Client,
    path: &str,
    version: i32,
) -> Result<zabra_types::Stat, Fault> {
    let stat = client.exists(path).await.map_err(|error| fault_of(&error, Some(path)))?;
    let stat = stat.ok_or_else(|| Fault::keeper(KeeperError::NoNode, Some(path)))?;
    if version != -1 && version != stat.version {
        return Err(Fault::keeper(KeeperError::BadVersion, Some(path)));
    }
    Ok(stat)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleting_reserved_zookeeper_paths_is_rejected() {
        for (server, path, refused) in [
            ("a:1", "/", true),
            ("a:1", "/zookeeper", true),
            ("a:1", "/zookeeper/quota", true),
            ("a:1", "/zookeeper/quota/app", false),
            ("a:1", "/app", false),
            ("a:1/app", "/", true),
            ("a:1/app", "/zookeeper", false),
            ("a:1/zookeeper", "/config", true),
        ] {
            assert_eq!(reject_reserved(server, path).is_err(), refused, "{server} {path}");
        }
    }
}
