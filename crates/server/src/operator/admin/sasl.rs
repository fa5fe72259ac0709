//! SASL logins over HTTP, for the admin commands and the console.
//!
//! The client posts each message of the exchange to `/commands/sasl`. Every response has a token for the header
//! `Authorization: sasl TOKEN` of the next request, and the last token logs in for one request to any route. This
//! needs no session, so it also works on a member without a quorum.

use std::sync::Arc;

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::task::spawn_blocking;
use tracing::{debug, warn};
use zabra_auth::sasl::digest_md5::Service;
use zabra_net::Peer;
use zabra_net::sasl::{ClientLogins, IncomingLogin, LoginFailure, LoginStep};

use super::json::fields;
use super::{CommandResponse, access, origin};
use crate::audit;
use crate::state::Core;
use crate::state::security::SaslExchange;

const SCHEME: &str = "sasl";
const PATH: &str = "/commands/sasl";
/// A Kerberos ticket of Active Directory has up to 48 kB.
const MESSAGE_LEN_MAX: usize = 64 << 10;

type Refusal = (StatusCode, &'static str);

const UNKNOWN_TOKEN: Refusal = (
    StatusCode::UNAUTHORIZED,
    "Not authenticated: the SASL token has expired, has been used, or is for another server or client address; log in again",
);
const REFUSED: Refusal = (
    StatusCode::UNAUTHORIZED,
    "the server refused the credentials; check the Client section of the JAAS file, and the server's log",
);
const UNREADABLE: Refusal =
    (StatusCode::BAD_REQUEST, "the SASL message is incomplete, or longer than 64 KiB");

/// Adds SASL logins to all routes of `router`. The routes see the login's handle in place of the token.
pub(crate) fn accept_logins(router: Router, core: Arc<Core>) -> Router {
    router.layer(from_fn_with_state(core, intercept))
}

async fn intercept(
    State(core): State<Arc<Core>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let refuse = |(status, why): Refusal| CommandResponse::failure(SCHEME, status, why).into_response();
    // The first request needs the header too, because another site's page cannot make a browser send it.
    let login = request.headers().get(header::AUTHORIZATION);
    let Some(token) = login.and_then(|login| login.as_bytes().strip_prefix(SCHEME.as_bytes())) else {
        return next.run(request).await;
    };
    let (token, tokens) = (token.trim_ascii(), &core.security.sasl_tokens);
    let is_step = request.method() == Method::POST && request.uri().path() == PATH;
    let pending = match tokens.redeem(token, peer.address().ip(), core.clock.uptime()) {
        None if is_step && token.is_empty() => None,
        Some(SaslExchange::Pending(login)) if is_step => Some(login),
        Some(SaslExchange::Done(login)) if !is_step => {
            let Ok(login) = HeaderValue::try_from(format!("{SCHEME} {}", tokens.handle_of(login))) else {
                return refuse(UNKNOWN_TOKEN);
            };
            request.headers_mut().insert(header::AUTHORIZATION, login);
            return next.run(request).await;
        }
        _ => return refuse(UNKNOWN_TOKEN),
    };
    step(core, &peer, pending, request).await.map_or_else(refuse, IntoResponse::into_response)
}

/// Answers one message of an exchange.
async fn step(
    core: Arc<Core>,
    peer: &Peer,
    pending: Option<Box<IncomingLogin>>,
    request: Request,
) -> Result<CommandResponse, Refusal> {
    let source = origin::login_source(request.headers(), peer);
    let ip = access::client_address(&core.config, request.headers(), peer).unwrap_or(source.peer);
    let message = to_bytes(request.into_body(), MESSAGE_LEN_MAX).await.map_err(|_| UNREADABLE)?;
    let (answering, received) = (Arc::clone(&core), Bytes::clone(&message));
    let outcome = spawn_blocking(move || answer(&answering, pending, &received)).await;
    let outcome =
        outcome.map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, "the SASL login did not finish"))?;
    let outcome =
        outcome.ok_or((StatusCode::FORBIDDEN, "the server has no JAAS section for client logins"))?;

    let now = core.clock.uptime();
    if core.security.login_throttle.attempt(source, &message, outcome.is_ok(), now).is_err() {
        return Err(access::TOO_MANY_LOGINS);
    }
    let (exchange, challenge) = outcome.map_err(|LoginFailure { who, why }| {
        warn!(client = %ip, user = who, why, "a SASL login over HTTP failed");
        core.stats.auth_failed_count.increment();
        if core.live.audits() {
            audit::refused_login(None, who.as_deref(), ip).write();
        }
        REFUSED
    })?;
    if let SaslExchange::Done(login) = &exchange {
        debug!(client = %ip, user = login.user, "an HTTP client logged in by SASL");
        if core.live.audits() {
            audit::login(None, &login.user, ip).write();
        }
    }
    let token = core.security.sasl_tokens.issue(exchange, source.peer, now);
    let fields =
        fields([("token", token.to_string().into()), ("message", STANDARD.encode(challenge).into())]);
    Ok(CommandResponse { fields, ..CommandResponse::success(SCHEME) })
}

/// Returns the new state of the exchange and the server's message, or `None` if no client can log in with SASL. May
/// block.
fn answer(
    core: &Core,
    pending: Option<Box<IncomingLogin>>,
    message: &[u8],
) -> Option<Result<(SaslExchange, Vec<u8>), LoginFailure>> {
    let clients = core.security.logins.clients.as_ref().and_then(ClientLogins::current)?;
    let begin = || IncomingLogin::begin(&clients.credentials, Service::Clients).map(Box::new);
    Some(pending.map_or_else(begin, Ok).and_then(|mut login| {
        Ok(match login.answer(message, &clients.credentials)? {
            LoginStep::Challenge(challenge) => (SaslExchange::Pending(login), challenge),
            LoginStep::Authenticated { who, reply } => {
                (SaslExchange::Done(clients.login_of(who)?), reply.unwrap_or_default())
            }
        })
    }))
}
