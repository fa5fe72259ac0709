//! Finds a command by its name, checks its parameters and runs it.

use crate::answer::Answer;
use crate::api::Api;
use crate::caller::Caller;
use crate::command::{Action, COUNT_ONLY, Command, text};
use crate::discovery::CommandAnswer;
use crate::error::ApiError;
use crate::limits;
use crate::parameters::Parameters;
use crate::request::Request;
use crate::resources::TABLES;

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
    for parameter in command.parameters.iter().filter(|parameter| parameter.is_required) {
        parameters.require(parameter.name)?;
    }
    limits::check(name, parameters)?;
    let mut answer = match command.action {
        Action::Read(read) => read(&Request {
            host: api.host,
            sealer: api.store.sealer(),
            world: &api.cache.world(),
            caller,
            parameters,
        }),
        Action::Change(plan) => {
            let _turn = if command.is_serialized { Some(api.wait_for_turn().await?) } else { None };
            api.change(|world| {
                plan(&Request { host: api.host, sealer: api.store.sealer(), world, caller, parameters })
            })
            .await
        }
        Action::Wait(wait) => wait(api, caller, parameters).await,
        Action::EmptyList => Ok(Answer::default()),
    }?;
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
