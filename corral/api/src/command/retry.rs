//! Request IDs, with which a client can repeat a command that got no response.
//!
//! The command's transaction also creates a receipt whose path is derived from the request ID. A second attempt
//! therefore cannot commit, on any server, and responds with the answer in that receipt.

use std::sync::atomic::Ordering;

use corral_model::{JobId, Purpose, Receipt, Secret, World, hex, path};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;
use uuid::Builder;

use super::declaration::{Action, Command};
use crate::auth::caller::Caller;
use crate::change::{Change, ENSEMBLE_UNREACHABLE, WRITE_TIMEOUT};
use crate::context::api::Api;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::{Parameters, empty_error};
use crate::time::now_ms;

/// The parameter that holds the request ID.
pub(super) const PARAMETER: &str = "corralrequestid";

/// The parameters that may differ between attempts.
pub(super) const TRANSPORT: [&str; 7] =
    ["_", "apikey", "expires", "response", "sessionkey", "signature", "signatureversion"];

const PURPOSE: Purpose = Purpose::REPEATABLE_ANSWER;

/// The result in the receipt. It is sealed, because a request or its answer may contain a secret.
#[derive(Serialize, Deserialize)]
struct FirstAttempt {
    digest: String,
    answer: Value,
}

/// Fails if the request has a request ID that its command cannot honour.
pub(super) fn check(command: &Command, parameters: &Parameters) -> Result<(), ApiError> {
    if parameters.has(PARAMETER) && parameters.list(PARAMETER).iter().all(|item| item.is_empty()) {
        return Err(empty_error(PARAMETER));
    }
    let is_repeatable = matches!(command.action, Action::Change(_)) && !command.is_granting;
    if is_repeatable || parameters.text(PARAMETER)?.is_none() {
        return Ok(());
    }
    Err(ApiError::parameter(format_args!("{} does not support {PARAMETER}; omit it", command.name)))
}

/// Like [`Api::change`], but commits at most one change for each request ID of a user.
pub(crate) async fn change_once(
    api: &Api,
    caller: Caller,
    command: &str,
    parameters: &Parameters,
    mut plan: impl FnMut(&World) -> Result<Change, ApiError>,
) -> Result<Answer, ApiError> {
    let Some(request) = parameters.text(PARAMETER)? else { return api.change(plan).await };
    let zone = api.cache.world().zone().ok_or_else(|| ApiError::internal("the cloud is not set up yet"))?.0;
    let (id, digest) = (receipt_id(caller, request), digest(parameters));
    let (znode, sealer) = (path::receipt(zone, id), api.store.sealer());
    let changed = api.change(|world| {
        if world.receipts.contains_key(&id) {
            return Err(ApiError::internal("the request's receipt has just expired; try again"));
        }
        let Change { transaction, answer } = plan(world)?;
        let first = FirstAttempt { digest: digest.clone(), answer: answer.fields().clone().into() };
        let first = serde_json::to_string(&first).expect("an answer should serialize to JSON");
        let receipt = Receipt {
            command: command.into(),
            account: caller.account,
            at_ms: now_ms(),
            result: sealer.seal(PURPOSE, &first).as_stored().into(),
            // No job has this ID, so the receipt is never listed as one.
            has_job: true,
            event: None,
        };
        Ok(Change { transaction: transaction.create(znode.clone(), &receipt), answer })
    });
    let error = match changed.await {
        Ok(answer) => return Ok(answer),
        Err(error) => error,
    };

    // Any error may be an effect of the first attempt, such as a name that is now taken. The cache may have that
    // effect without the receipt, so ask the ensemble's leader.
    let read = async {
        api.store.exists(&znode).await?;
        api.store.read([znode.clone()]).await
    };
    let Ok(Ok(stored)) = timeout(WRITE_TIMEOUT, read).await else {
        return Err(ApiError::internal(format_args!("{ENSEMBLE_UNREACHABLE}. Repeat the request")));
    };
    let Some(receipt) = stored.receipts.get(&id) else { return Err(error) };
    let sealed = Secret::from_stored(receipt.result.as_str().unwrap_or_default().into());
    match serde_json::from_str::<FirstAttempt>(&sealer.open(PURPOSE, &sealed)?) {
        Ok(first) if first.digest == digest && first.answer.is_object() => {
            // Later commands to this server must see the change, as they would after the first attempt.
            let _ = timeout(WRITE_TIMEOUT, api.cache.until(|world| world.receipts.contains_key(&id))).await;
            // The first attempt has recorded the event.
            api.acting.iter().for_each(|acting| acting.has_planned.store(true, Ordering::Relaxed));
            Ok(Answer::new(&first.answer))
        }
        _ => Err(ApiError::parameter(format_args!(
            "{PARAMETER}={request} was already used for another request; choose a new ID"
        ))),
    }
}

fn receipt_id(caller: Caller, request: &str) -> JobId {
    let hash = Sha256::digest(format!("request {} {request}", caller.user));
    Builder::from_custom_bytes(std::array::from_fn(|index| hash[index])).into_uuid().into()
}

/// Returns a hash of the command and its parameters.
fn digest(parameters: &Parameters) -> String {
    let pairs: Vec<_> = parameters.iter().filter(|(name, _)| !TRANSPORT.contains(name)).collect();
    hex(&Sha256::digest(serde_json::to_vec(&pairs).expect("strings should serialize to JSON")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_the_parameters_but_not_on_their_order_or_the_signature() {
        let of = |query: &str| {
            let pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
            digest(&Parameters::new(&pairs))
        };
        assert_eq!(of("command=a&name=b&signature=1"), of("Name=b&command=a&signature=2&expires=3"));
        assert_ne!(of("command=a&name=b"), of("command=a&name=c"));
        assert_ne!(of("command=a&name=b"), of("command=b&name=b"));
    }
}
