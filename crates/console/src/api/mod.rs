//! The HTTP API: the route table and request handling.

mod across;
mod actions;
mod body;
mod budget;
mod change;
mod declared;
mod links;
#[cfg(test)]
mod openapi;
mod past;
mod permissions;
mod read;

use std::pin::Pin;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinError;
use tokio::time::Instant;
use tracing::{error, info, warn};
use zabra_admin_api::peers::Operator;
use zabra_net::Peer;
use zabra_net::budget::{MIB, WAIT_MAX};
use zabra_server::authority::{Download, ListPaths, Operate, Permit};
use zabra_server::inspect::Inspector;
use zabra_system::Clock;

use crate::Console;
use crate::access::{self, Caller, Grant, Need};
use crate::response::{ApiError, download, json, shorten};
use body::RequestBody;
pub(crate) use budget::Budget;
use declared::{OPENAPI, Operation};

/// Maximum number of query parameters. No route has more than a few.
const PARAMETERS_MAX: usize = 64;
/// The memory to reserve for one API read request, in bytes. It is enough for a large znode or a list of
/// paths, plus the JSON encoding.
const READ_COST: usize = 16 * MIB;
/// The memory to reserve for one page of an export. A page has up to 4 MiB of znode data, which can become
/// six times larger when encoded as JSON.
const EXPORT_COST: usize = 32 * MIB;
/// The memory to reserve for combining the members' cached replies.
const COMBINE_COST: usize = 4 * MIB;
/// The memory reserved for the client session that makes a change.
const SESSION_COST: usize = MIB;

/// The route whose response is a file.
const BACKUP: &str = "/api/v1/backup";

/// An API route.
struct Route {
    method: Method,
    path: &'static str,
    needs: Need,
    run: Handler,
}

/// The handler of a route.
#[derive(Clone, Copy)]
enum Handler {
    /// Reads this server's state, on a blocking thread.
    Read(fn(&Console, &ApiRequest) -> ApiResult),
    /// A handler that queries the other ensemble members for their status.
    Probe(for<'a> fn(&'a Console) -> HandlerFuture<'a>),
    /// Searches the history, which has its own limits on time, memory and concurrency.
    Scan(AsyncHandler),
    /// Changes znodes through a client session.
    Change(AsyncHandler),
    /// Takes an operator's action.
    Act(AsyncHandler),
    /// Combines the data of several members.
    Combine(AsyncHandler),
    /// Acts like `Combine` if the request has the parameter `server`, and otherwise like `Read`.
    ReadOrCombine(fn(&Console, &ApiRequest) -> ApiResult, AsyncHandler),
}

type AsyncHandler = for<'a> fn(&'a Console, &'a ApiRequest) -> HandlerFuture<'a>;

/// An API request whose caller has passed access control.
#[derive(Debug)]
struct ApiRequest {
    operation: Operation,
    caller: Caller,
    grant: Grant,
    /// Whether the caller sent a token instead of a password.
    has_token: bool,
    /// The query parameters.
    parameters: Vec<(String, String)>,
    body: RequestBody,
}

/// The future returned by an asynchronous handler.
type HandlerFuture<'a> = Pin<Box<dyn Future<Output = ApiResult> + Send + 'a>>;

/// A JSON response body, or an error.
type ApiResult = Result<Bytes, ApiError>;

const fn read_route(path: &'static str, needs: Need, run: fn(&Console, &ApiRequest) -> ApiResult) -> Route {
    Route { method: Method::GET, path, needs, run: Handler::Read(run) }
}

const fn post_route(path: &'static str, needs: Need, run: fn(&Console, &ApiRequest) -> ApiResult) -> Route {
    Route { method: Method::POST, path, needs, run: Handler::Read(run) }
}

const fn members_route(
    path: &'static str,
    needs: Need,
    own: fn(&Console, &ApiRequest) -> ApiResult,
    all: AsyncHandler,
) -> Route {
    Route { method: Method::GET, path, needs, run: Handler::ReadOrCombine(own, all) }
}

const fn change_route(method: Method, path: &'static str, run: AsyncHandler) -> Route {
    Route { method, path, needs: Need::Change, run: Handler::Change(run) }
}

const fn action_route(
    method: Method,
    path: &'static str,
    operation: &'static str,
    run: AsyncHandler,
) -> Route {
    Route { method, path, needs: Need::Act(operation), run: Handler::Act(run) }
}

const fn scan_route(path: &'static str, run: AsyncHandler) -> Route {
    Route { method: Method::GET, path, needs: Need::View, run: Handler::Scan(run) }
}

static ROUTES: &[Route] = &[
    Route {
        method: Method::GET,
        path: "/api/v1/ensemble",
        needs: Need::Health,
        run: Handler::Probe(|console| {
            Box::pin(async { Ok(console.monitor.json(&console.inspector, &console.peers).await) })
        }),
    },
    read_route("/api/v1/server", Need::Health, read::server),
    read_route("/api/v1/ports", Need::View, read::ports),
    read_route("/api/v1/history", Need::Health, read::history),
    read_route("/api/v1/login", Need::View, read::login),
    post_route("/api/v1/ticket", Need::Login, links::ticket),
    post_route(links::ENTER, Need::Login, links::enter),
    post_route(links::LOG_OUT, Need::View, links::log_out),
    read_route("/api/v1/node", Need::View, read::node),
    read_route("/api/v1/children", Need::View, read::children),
    read_route("/api/v1/search", Need::View, read::search),
    read_route("/api/v1/deletion", Need::View, change::preview_delete),
    read_route("/api/v1/export", Need::View, read::export),
    members_route("/api/v1/sessions", Need::View, read::sessions, |console, call| {
        Box::pin(across::sessions(console, call))
    }),
    members_route("/api/v1/session", Need::Paths, read::session, |console, call| {
        Box::pin(across::session(console, call))
    }),
    members_route("/api/v1/lost-connections", Need::View, read::lost_connections, |console, call| {
        Box::pin(across::lost_connections(console, call))
    }),
    members_route("/api/v1/queues", Need::Paths, read::queues, |console, call| {
        Box::pin(across::queues(console, call))
    }),
    members_route("/api/v1/groups", Need::Paths, read::groups, |console, call| {
        Box::pin(across::groups(console, call))
    }),
    members_route("/api/v1/traffic", Need::Paths, read::traffic, |console, call| {
        Box::pin(across::traffic(console, call))
    }),
    change_route(Method::POST, "/api/v1/node", |console, call| Box::pin(change::create(console, call))),
    change_route(Method::PUT, "/api/v1/node", |console, call| Box::pin(change::set_data(console, call))),
    change_route(Method::DELETE, "/api/v1/node", |console, call| Box::pin(change::delete(console, call))),
    change_route(Method::PUT, "/api/v1/acl", |console, call| Box::pin(change::set_acl(console, call))),
    Route {
        method: Method::GET,
        path: "/api/v1/series",
        needs: Need::Health,
        run: Handler::Combine(|console, call| Box::pin(across::series(console, call))),
    },
    Route {
        method: Method::GET,
        path: "/api/v1/limits",
        needs: Need::Login,
        run: Handler::Combine(|console, call| Box::pin(across::limits(console, call))),
    },
    Route {
        method: Method::GET,
        path: "/api/v1/namespaces",
        needs: Need::View,
        run: Handler::Combine(|console, call| Box::pin(across::namespaces(console, call))),
    },
    action_route(Method::DELETE, "/api/v1/session", "closeSession", |console, call| {
        Box::pin(actions::close_session(console, call))
    }),
    action_route(Method::PUT, "/api/v1/limit", "setLimit", |console, call| {
        Box::pin(actions::set_limit(console, call))
    }),
    action_route(Method::DELETE, "/api/v1/limit", "removeLimit", |console, call| {
        Box::pin(actions::remove_limit(console, call))
    }),
    action_route(Method::DELETE, "/api/v1/lock", "releaseLock", |console, call| {
        Box::pin(actions::release_lock(console, call))
    }),
    action_route(Method::PUT, "/api/v1/leader", "transferLeader", |console, call| {
        Box::pin(actions::transfer_leader(console, call))
    }),
    action_route(Method::POST, "/api/v1/reload", "reload", |console, call| {
        Box::pin(actions::reload(console, call))
    }),
    Route {
        method: Method::POST,
        path: BACKUP,
        needs: Need::Backup,
        run: Handler::Act(|console, call| Box::pin(actions::back_up(console, call))),
    },
    change_route(Method::POST, "/api/v1/import", |console, call| Box::pin(change::import(console, call))),
    post_route("/api/v1/permissions", Need::View, permissions::evaluate),
    scan_route("/api/v1/node-history", |console, call| Box::pin(past::history(console, call))),
    scan_route("/api/v1/deleted", |console, call| Box::pin(past::deleted(console, call))),
    scan_route("/api/v1/restore", |console, call| Box::pin(past::preview(console, call))),
    change_route(Method::POST, "/api/v1/restore", |console, call| Box::pin(past::restore(console, call))),
];

/// Returns the method and the path of each route of the API.
pub fn routes() -> impl Iterator<Item = (&'static str, &'static str)> {
    ROUTES.iter().map(|route| (route.method.as_str(), route.path))
}

/// Handles an API request.
pub(crate) async fn answer(console: Arc<Console>, peer: &Peer, request: Request) -> Response {
    if request.uri().path() == "/api/openapi.json" {
        return json(StatusCode::OK, Bytes::from_static(OPENAPI));
    }
    let is_backup = request.uri().path() == BACKUP;
    match dispatch(Arc::clone(&console), peer, request).await {
        Ok(body) if is_backup => download(&backup_name(Clock::wall().millis()), body)
            .map(|body| console.inspector.count_as_backup(body)),
        Ok(body) => json(StatusCode::OK, body),
        Err(refusal) => refusal.into_response(),
    }
}

/// Returns the name of a backup file. It has no colons, because some file systems do not allow them.
fn backup_name(millis: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(millis).unwrap_or_default();
    time.strftime("zabra-%Y-%m-%dT%H%M%SZ.backup").to_string()
}

async fn dispatch(console: Arc<Console>, peer: &Peer, request: Request) -> ApiResult {
    let (mut head, body) = request.into_parts();
    let path = head.uri.path();
    let route = find(&head.method, path)?;
    let has_token = links::resolve(&console, path, &mut head.headers).inspect_err(|refusal| {
        warn!(client = %peer.address(), path, why = refusal.failure.error, "the web console refused a login");
    })?;
    let (caller, grant) = access::authorize(&console.inspector, &head.headers, peer, route.needs)
        .await
        .inspect_err(|_| audit_refusal(&console.inspector, route, &head, peer))?;
    let parameters = parameters(head.uri.query().unwrap_or_default())?;
    let operation = Operation { method: &route.method, path: route.path };
    operation.check_parameters(&parameters)?;
    let budget = &console.budget;
    let body = match head.method {
        Method::POST | Method::PUT => body::read(body, &budget.bodies).await?,
        _ => RequestBody::default(),
    };
    let call = ApiRequest { operation, caller, grant, has_token, parameters, body };
    // Mark the connection as busy only after the body has arrived, so that a stalled upload still triggers
    // the idle timeout.
    let _working = peer.working();
    let deadline = Instant::now() + WAIT_MAX;
    let handler = match route.run {
        Handler::ReadOrCombine(_, all) if call.parameter("server").is_some() => Handler::Combine(all),
        handler => handler,
    };
    match handler {
        // The ensemble status is cached and shared by all callers, so no memory is reserved for it.
        Handler::Probe(run) => run(&console).await,
        Handler::Scan(run) => {
            let answer = run(&console, &call).await?;
            Ok(budget.responses.hold(answer, Instant::now() + WAIT_MAX).await?)
        }
        Handler::Change(run) | Handler::Act(run) => {
            let packet_max = console.inspector.config().requests.packet_max as usize;
            let listing = if call.is_set("recursive") { READ_COST } else { 0 };
            let cost = SESSION_COST + listing + body::cost(&call.body.bytes, packet_max)?;
            let work = budget.work.reserve_by(cost, deadline).await?;
            let (console, client, method, path) =
                (Arc::clone(&console), peer.address(), &route.method, route.path);
            // A disconnect drops the request's future. In a task of its own, a change that has begun is still
            // finished, logged and audited.
            let change = tokio::spawn(async move {
                let _work = work;
                let response = run(&console, &call).await;
                if matches!(handler, Handler::Act(..)) {
                    console.peers.forget_clients();
                }
                let who: Vec<_> = call
                    .caller
                    .identities
                    .iter()
                    .map(|identity| console.inspector.name_of(identity))
                    .collect();
                let result =
                    response.as_ref().map_or_else(|refusal| refusal.failure.error.as_str(), |_| "done");
                let node = call.subject();
                info!(%client, who = who.join(" "), %method, path, node, result, "a change was requested through the web console");
                response
            });
            // Send the response without reserving memory for it: the change has been made and must be
            // reported, and the response holds at most one path.
            change.await.map_err(internal_error)?
        }
        Handler::Combine(run) => {
            let _work = budget.work.reserve_by(COMBINE_COST, deadline).await?;
            let answer = run(&console, &call).await?;
            Ok(budget.responses.hold(answer, deadline).await?)
        }
        Handler::Read(run) | Handler::ReadOrCombine(run, _) => {
            let cost = if path == "/api/v1/export" { EXPORT_COST } else { READ_COST };
            let work = budget.work.reserve_by(cost, deadline).await?;
            let console = Arc::clone(&console);
            // Move the memory reservation into the blocking thread, so that it lasts until the handler ends
            // even if the client disconnects.
            let joined = tokio::task::spawn_blocking(move || (run(&console, &call), work)).await;
            let (answer, _work) = joined.map_err(internal_error)?;
            Ok(budget.responses.hold(answer?, deadline).await?)
        }
    }
}

fn internal_error(failure: JoinError) -> ApiError {
    error!(%failure, "a request handler of the web console failed");
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "Internal error. See the server's log for details.")
}

/// Audits a refused request for an action, unless it is anonymous. The user's name may be unverified.
fn audit_refusal(inspector: &Inspector, route: &Route, head: &Parts, peer: &Peer) {
    let operation = match route.needs {
        Need::Act(operation) => operation,
        Need::Backup => "backup",
        Need::Health | Need::View | Need::Paths | Need::Change | Need::Login => return,
    };
    if let Ok((identities, true)) = inspector.identify(&head.headers, peer) {
        let requester = inspector.requester(identities, &head.headers, peer);
        inspector.audit(requester.operator(), operation, &shorten(head.uri.to_string()), false);
    }
}

fn find(method: &Method, path: &str) -> Result<&'static Route, ApiError> {
    let at_path: Vec<_> = ROUTES.iter().filter(|route| route.path == path).collect();
    if at_path.is_empty() {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "Unknown API path. See /api/openapi.json for the available routes.",
        ));
    }
    at_path.into_iter().find(|route| route.method == *method).ok_or_else(|| {
        ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "This path does not support this HTTP method.")
    })
}

fn parameters(query: &str) -> Result<Vec<(String, String)>, ApiError> {
    let parameters: Vec<_> =
        form_urlencoded::parse(query.as_bytes()).into_owned().take(PARAMETERS_MAX + 1).collect();
    if parameters.len() > PARAMETERS_MAX {
        return Err(ApiError::bad_request(format!(
            "The URL query has more than {PARAMETERS_MAX} parameters. Remove the unused ones."
        )));
    }
    Ok(parameters)
}

fn to_json(value: &impl Serialize) -> ApiResult {
    // Release the buffer's spare capacity, because the memory budget counts only the response's length.
    serde_json::to_vec(value).map(|json| json.into_boxed_slice().into()).map_err(|error| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("Cannot serialize the API response: {error}."),
        )
    })
}

/// The paths named in the body of a change request.
#[derive(Deserialize)]
struct Subject {
    path: Option<String>,
    #[serde(default)]
    nodes: Vec<Self>,
}

/// Returns the error for a handler that uses a right which its route does not declare.
fn undeclared_right() -> ApiError {
    ApiError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "Internal error: this route lacks a right that it needs.",
    )
}

impl ApiRequest {
    /// Returns the caller, as the audit log shows it.
    fn operator(&self) -> &Operator {
        self.caller.requester.operator()
    }

    fn permit_to_list_paths(&self) -> Result<&Permit<ListPaths>, ApiError> {
        if let Grant::ListPaths(permit) = &self.grant { Ok(permit) } else { Err(undeclared_right()) }
    }

    fn permit_to_operate(&self) -> Result<&Permit<Operate>, ApiError> {
        if let Grant::Operate(permit) = &self.grant { Ok(permit) } else { Err(undeclared_right()) }
    }

    fn permit_to_download(&self) -> Result<&Permit<Download>, ApiError> {
        if let Grant::Download(permit) = &self.grant { Ok(permit) } else { Err(undeclared_right()) }
    }

    /// Returns the path being changed, for the log. For an import, this is the first znode.
    fn subject(&self) -> String {
        let said: Option<Subject> = serde_json::from_slice(&self.body.bytes).ok();
        let said = said.and_then(|said| said.path.or_else(|| said.nodes.into_iter().next()?.path));
        shorten(said.unwrap_or_else(|| self.path().to_owned()))
    }

    /// Returns the first value of a query parameter.
    fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(have, _)| have == name).map(|(_, value)| value.as_str())
    }

    /// Returns the `path` parameter, which defaults to the root.
    fn path(&self) -> &str {
        self.parameter("path").unwrap_or("/")
    }

    /// Parses a numeric parameter, returning `otherwise` if it is absent.
    fn number<T: std::str::FromStr>(&self, name: &str, otherwise: T) -> Result<T, ApiError> {
        self.parameter(name).map_or(Ok(otherwise), |text| {
            text.parse().map_err(|_| {
                ApiError::bad_request(format!("The parameter {name} must be a number, not {text:?}."))
            })
        })
    }

    /// Returns whether a parameter is `true`.
    fn is_set(&self, name: &str) -> bool {
        self.parameter(name) == Some("true")
    }

    /// Deserializes the JSON request body.
    fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let invalid = |error| ApiError::bad_request(format!("Invalid request body: {error}."));
        self.operation.check_fields(&serde_json::from_slice(&self.body.bytes).map_err(invalid)?)?;
        serde_json::from_slice(&self.body.bytes).map_err(invalid)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn backup_file_is_named_after_the_date_and_time_in_utc() {
        assert_eq!(super::backup_name(1_798_563_602_999), "zabra-2026-12-29T170002Z.backup");
    }
}
