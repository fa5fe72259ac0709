//! Lists what keeps the cloud from being safe, and previews a switch of its security profile.

use std::time::Duration;

use axum::http::Uri;
use corral_model::settings::SECURITY_PROFILE;
use corral_model::{Role, World};
use corral_planner::outbound::{Blocked, Outbound};
use corral_planner::security_notice::{self, Notice, Severity};
use corral_responses as responses;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture, PAGE, text};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::parameters::Parameters;
use crate::time::now_ms;

/// How long the preview waits for the addresses of a webhook.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const COMMANDS: &[Command] = &[Command::wait(
    "listSecurityNotices",
    "Lists what keeps the cloud from being safe for its accounts, or what a switch of its security profile would change",
    list,
)
.only_reads()
.takes(&[text("profile").about("The profile to preview: strict or trusted")])
.shares(&[PAGE])
.only_for(Role::Admin)
.returns::<responses::SecurityNotice>()];

fn list<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let wanted = parameters.text("profile")?.map(|it| SECURITY_PROFILE.definition.normalize(it));
        let wanted = wanted.transpose().map_err(ApiError::parameter)?;
        let (mut notices, strict) = {
            let world = api.cache.world();
            match (wanted.as_deref(), world.is_strict()) {
                (None, _) => (security_notice::current(&world), None),
                (Some("strict"), false) => {
                    let strict = security_notice::as_strict(&world);
                    (security_notice::before_strict(&world, &strict, now_ms()), Some(strict))
                }
                (Some("trusted"), true) => (security_notice::before_trusted(), None),
                _ => (Vec::new(), None),
            }
        };
        if let Some(strict) = strict.filter(|_| notices.iter().all(|it| it.severity != Severity::Error)) {
            notices.extend(blocked_webhooks(strict).await);
        }
        let world = api.cache.world();
        List::for_root_admins(&Request::new(api, &world, caller, parameters), notices)
            .keyword(|notice, keyword| keyword.is_in(&[&notice.summary]))
            .answer("securitynotice", |notice| describe(notice.clone()))
    })
}

/// Returns a notice for each webhook that has no address which the strict profile allows.
async fn blocked_webhooks(strict: World) -> Vec<Notice> {
    let (mut lookups, outbound) = (JoinSet::new(), Outbound::computed(&strict));
    for webhook in strict.webhooks.values() {
        let (Ok(uri), outbound) = (webhook.origin.parse::<Uri>(), outbound.clone()) else { continue };
        let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
        let (server, name) = (format!("{}:{port}", uri.host().unwrap_or_default()), webhook.name.clone());
        lookups.spawn(async move {
            let found = timeout(LOOKUP_TIMEOUT, lookup_host(server.clone())).await.ok().and_then(Result::ok);
            let (reason, advice) = match found.map(|found| outbound.select(found, false)) {
                Some(Ok(_)) => return None,
                Some(Err(Blocked(address))) => (
                    format!("{address} is a protected address"),
                    "Add that address and port to the setting network.guest.allow.",
                ),
                None => (
                    format!("this host cannot resolve {server}"),
                    "Check its URL, and the host's DNS settings.",
                ),
            };
            let summary = format!("The webhook {name} stops working, because {reason}.");
            Some(Severity::Warning.notice("webhook", summary, advice))
        });
    }
    let mut notices: Vec<_> = lookups.join_all().await.into_iter().flatten().collect();
    notices.sort_by(|a, b| a.summary.cmp(&b.summary));
    notices
}

fn describe(Notice { check, severity, summary, advice }: Notice) -> responses::SecurityNotice {
    responses::SecurityNotice { check: check.into(), severity: severity.name().into(), summary, advice }
}
