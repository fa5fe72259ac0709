//! Finds a command by its name, checks its parameters and runs it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use corral_model::{Transaction, World};

use crate::auth::caller::Caller;
use crate::change::audit;
use crate::command::discovery::CommandAnswer;
use crate::command::retry;
use crate::command::summary;
use crate::command::{self, Action, COUNT_ONLY, Command, text};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::redaction::redact;
use crate::parameters::Parameters;
use crate::resources::TABLES;
use crate::time::now_ms;

const LIST_APIS: &[Command] =
    &[Command::read("listApis", "Lists the available commands", apis).takes(&[text("name")])];

/// Returns the commands that the caller's role allows.
pub(crate) fn available(caller: Caller) -> impl Iterator<Item = &'static Command> {
    LIST_APIS.iter().chain(TABLES.iter().copied().flatten()).filter(move |command| command.is_open_to(caller))
}

/// Runs a command and returns its response.
pub(crate) async fn run(
    api: &Api,
    caller: Caller,
    name: &str,
    parameters: &Parameters,
) -> Result<Answer, ApiError> {
    let command = available(caller).find(|command| command.name == name);
    let command = command.ok_or_else(|| ApiError::unknown_command(name))?;
    command::check(command, parameters)?;
    let may_change = matches!(command.action, Action::Change(_) | Action::Wait(_));
    let acting = may_change.then(|| Arc::new(summary::acting(command, caller, parameters)));
    let api = &Api { acting: acting.clone(), ..api.clone() };
    let mut answer = match command.action {
        Action::Read(read) => read(&Request::new(api, &api.cache.world(), caller, parameters)),
        Action::Change(plan) => {
            let _turn = if command.is_serialized { Some(api.wait_for_turn().await?) } else { None };
            retry::change_once(api, caller, name, parameters, |world| {
                plan(&Request::new(api, world, caller, parameters))
            })
            .await
        }
        Action::Wait(wait) => wait(api, caller, parameters).await,
        Action::EmptyList => Ok(Answer::default()),
    }?;
    // A command can act outside the cluster state, for example on a host.
    if let Some(acting) = acting.filter(|it| !command.is_reading && !it.has_planned.load(Ordering::Relaxed)) {
        let nothing = (World::default(), Transaction::default());
        api.record(|world| Some(audit::describe(&acting, (world, &nothing.0), &nothing.1, now_ms()))).await;
    }
    if caller.is_read_only {
        redact(answer.fields_mut());
    }
    // Return an empty list if a filter can match no Corral resource. This is checked after the handler has
    // run, so that the other parameters are still validated.
    if command.all_parameters().any(|parameter| parameter.excludes_all_rows(parameters)) {
        return Ok(Answer::default());
    }
    if parameters.flag(COUNT_ONLY.name, false)
        && command.all_parameters().any(|parameter| parameter.name == COUNT_ONLY.name)
    {
        answer.keep_only_count();
    }
    Ok(answer)
}

fn apis(request: &Request<'_>) -> Result<Answer, ApiError> {
    let name = request.parameters.text("name")?;
    let found = available(request.caller).filter(|command| name.is_none_or(|name| name == command.name));
    let names: Vec<_> = available(request.caller).map(|command| command.name).collect();
    let rows: Vec<_> = found.map(|command| CommandAnswer::new(command, &names)).collect();
    Ok(Answer::list("api", rows.len(), &rows))
}

#[cfg(test)]
mod tests {
    use corral_model::{DomainId, Role};
    use uuid::Uuid;

    use super::*;

    fn admin(is_read_only: bool) -> Caller {
        let id = Uuid::nil();
        Caller {
            user: id.into(),
            account: id.into(),
            domain: DomainId::ROOT,
            role: Role::Admin,
            is_read_only,
        }
    }

    #[test]
    fn every_command_that_changes_something_has_an_event_type() {
        let changing = available(admin(false)).filter(|command| !command.is_reading);
        let missing: Vec<_> = changing.filter(|it| it.event.name.is_empty()).map(|it| it.name).collect();
        assert!(missing.is_empty(), "declare the event of {missing:?}");
    }

    #[test]
    fn read_only_role_has_only_commands_that_list() {
        for command in available(admin(true)) {
            let name = command.name;
            let lists = ["list", "find", "query"].iter().any(|verb| name.starts_with(verb));
            assert!(
                lists || ["generateClusterDrsPlan", "updateResourceCount"].contains(&name),
                "check that {name} returns no secret, and allow it here"
            );
            assert!(!matches!(command.action, Action::Change(_)), "{name}");
        }
        let denied =
            available(admin(false)).filter(|it| it.name.starts_with("list") && !it.is_open_to(admin(true)));
        let denied: Vec<_> = denied.filter(|it| !it.is_granting).map(|it| it.name).collect();
        assert!(denied.is_empty(), "declare {denied:?} with only_reads()");
    }
}
