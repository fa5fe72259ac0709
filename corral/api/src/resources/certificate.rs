//! The certificates with which load balancers terminate TLS.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use corral_model::{
    AccountId, Balancer, BalancerProtocol, Certificate, CertificateId, NetworkId, NetworkSpec, Resource as _,
    Rule, RuleAction, RuleId, Transaction, Versioned, World,
};
use corral_planner::certificate::{Validity, validity};
use corral_responses as responses;
use percent_encoding::percent_decode_str;
use sha1::{Digest as _, Sha1};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use uuid::Uuid;
use zabra_tls::ServerIdentity;

use super::balancer::{REPORTS_TCP, balancer, operation};
use super::rule::Found;
use crate::change::Change;
use crate::command::{Command, OWNER, OWNERS, PAGE, PreparationFuture, flag, id, text};
use crate::context::networks::is_held;
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::time::{now_ms, time};

/// The longest PEM text in a parameter, in characters.
const PEM_MAX: usize = 64 * 1024;

/// The most bytes of a stored certificate with its chain. Every API server and controller caches them.
const STORED_MAX: usize = 32 * 1024;

/// Lets the decryption of keys occupy only one CPU, because the sender of a key chooses how long it takes.
static DECRYPTION_PERMIT: Semaphore = Semaphore::const_new(1);

pub(super) const COMMANDS: &[Command] = &[
    Command::change("uploadSslCert", "Stores a certificate and its private key for load balancers", upload)
        .takes(&[
            text("name").required(),
            text("certificate")
                .about("The server's certificate in PEM, with or without its chain")
                .required(),
            text("privatekey").about("The private key in PEM").required(),
            text("certchain")
                .empty_is_omitted("Ansible sends options that are blank")
                .about("The certificates of the issuers in PEM, in any order"),
            text("password")
                .empty_is_omitted("Ansible sends options that are blank")
                .about("The password of an encrypted private key"),
            flag("enabledrevocationcheck").about("Has no effect, because Corral never contacts an issuer"),
        ])
        .shares(&[OWNER])
        .prepared_by(decrypt_key)
        .event("LB.CERT.UPLOAD", "SslCert")
        .returns::<responses::SslCert>(),
    Command::read("listSslCerts", "Lists the certificates of load balancers", list)
        .takes(&[
            id("certid").about("The ID of a certificate"),
            id("lbruleid"),
            id("accountid").about("The ID of an account (see listAccounts)"),
        ])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::SslCert>(),
    Command::change("deleteSslCert", "Deletes a certificate that no load balancer uses", delete)
        .takes(&[id("id").about("The ID of a certificate (see listSslCerts)").required()])
        .serialized()
        .event("LB.CERT.DELETE", "SslCert")
        .returns::<responses::Success>(),
    Command::change(
        "assignCertToLoadBalancer",
        "Makes a load balancer terminate TLS with a certificate",
        assign,
    )
    .takes(&[
        id("lbruleid").required(),
        id("certid").about("The ID of a certificate (see listSslCerts)").required(),
        flag("forced").about("Whether to replace the load balancer's current certificate"),
    ])
    .serialized()
    .asynchronous()
    .event("LB.CERT.ASSIGN", "LoadBalancerRule")
    .returns::<responses::Success>(),
    Command::change(
        "removeCertFromLoadBalancer",
        "Removes the certificate of a load balancer, which then refuses all connections",
        remove,
    )
    .takes(&[id("lbruleid").required()])
    .serialized()
    .asynchronous()
    .event("LB.CERT.REMOVE", "LoadBalancerRule")
    .returns::<responses::Success>(),
];

/// Undoes the additional URL encoding that CloudStack's web interface and older scripts apply to PEM text. Text that was
/// not encoded has a space in each marker.
fn decoded(text: &str) -> Cow<'_, str> {
    if text.trim().contains(char::is_whitespace) {
        return text.into();
    }
    // An encoder that writes spaces as plus signs also escapes the plus signs of base64.
    let text = if text.contains("%20") { text.into() } else { text.replace('+', " ") };
    percent_decode_str(&text).decode_utf8_lossy().into_owned().into()
}

fn identity(parameters: &Parameters, password: Option<&str>) -> Result<ServerIdentity, ApiError> {
    let pem = |name| parameters.long_text(name, PEM_MAX).map(|text| decoded(text.unwrap_or_default()));
    let (certificate, key, chain) = (pem("certificate")?, pem("privatekey")?, pem("certchain")?);
    ServerIdentity::from_pem(&certificate, &key, &chain, password, SystemTime::now())
        .map_err(ApiError::parameter)
}

/// Replaces an encrypted `privatekey` with the plain key.
fn decrypt_key(parameters: &Parameters) -> PreparationFuture<'_> {
    let parameters = parameters.clone();
    Box::pin(async move {
        if !parameters.is_set("password") {
            return Ok(parameters);
        }
        let turn = DECRYPTION_PERMIT.acquire().await.expect("the semaphore should never be closed");
        let work = move || {
            // The blocking thread holds the permit, because it keeps running if the client disconnects.
            let _turn = turn;
            let key = identity(&parameters, parameters.text("password")?)?.key;
            Ok(parameters.with("privatekey", key.expose()))
        };
        spawn_blocking(work).await.expect("the decryption task should not panic or be aborted")
    })
}

fn upload(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_overlay("certificates")?;
    let (parameters, account, (zone, _)) = (request.parameters, request.owner()?, request.zone()?);
    let name = parameters.required("name")?;
    if name.contains("-----BEGIN") {
        return Err(ApiError::parameter(
            "the name holds PEM text; pass the certificate and the key separately",
        ));
    }
    let ServerIdentity { leaf, leaf_der, chain, key, summary } = identity(parameters, None)?;
    if leaf.len() + chain.len() > STORED_MAX {
        return Err(ApiError::parameter(format_args!(
            "the certificate and its chain have more than {STORED_MAX} bytes; use a certificate with fewer names"
        )));
    }
    let expires_ms = summary.not_after.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let record = Certificate {
        name: name.into(),
        account,
        leaf,
        chain,
        key: request.sealer.seal(Certificate::KEY, key.expose()),
        fingerprint: Sha1::digest(leaf_der)
            .iter()
            .map(|byte| format!("{byte:02X}"))
            .collect::<Vec<_>>()
            .join(":"),
        hosts: summary.hosts,
        expires_ms: expires_ms.try_into().unwrap_or(i64::MAX),
        assigned: BTreeMap::new(),
        created_ms: now_ms(),
    };
    let id: CertificateId = Uuid::new_v4().into();
    Ok(Change {
        transaction: Transaction::default().create(Certificate::path(zone, id), &record),
        answer: Answer::named("sslcert", &describe_certificate(request.world, id, &record)),
    })
}

/// Looks up the certificate whose ID is in parameter `name`, and checks that the caller may access it.
fn requested<'a>(
    request: &Request<'a>,
    name: &str,
) -> Result<(CertificateId, &'a Versioned<Certificate>), ApiError> {
    let id: CertificateId = request.parameters.required_id(name)?;
    let known = request.world.certificates.get(&id).ok_or_else(|| ApiError::no_such(name, id))?;
    request.check_access(known.account)?;
    Ok((id, known))
}

fn cached_rule(world: &World, network: NetworkId, rule: RuleId) -> Option<&Versioned<Rule>> {
    world.nets.get(&network)?.rules.get(&rule)
}

/// Returns the load balancers that use a certificate. Those whose address is released are about to be deleted.
fn users<'a>(world: &'a World, id: CertificateId, certificate: &Certificate) -> Vec<(RuleId, &'a Balancer)> {
    let assigned = certificate.assigned.iter().filter_map(|(&rule, &network)| {
        let found = balancer(&cached_rule(world, network, rule)?.action)?;
        let address = world.public_addresses.spec(found.address)?;
        (found.certificate == Some(id) && is_held(world, address)).then_some((rule, found))
    });
    assigned.collect()
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let owners = request.owners_by(&["certid", "lbruleid", "accountid"])?;
    let rule =
        parameters.is_set("lbruleid").then(|| Found::requested(request, "lbruleid", balancer)).transpose()?;
    List::owned(request, owners, world.certificates.specs(), |(_, certificate)| certificate.account)
        .ids(|&(id, _)| id)
        .among(parameters.id::<CertificateId>("certid")?, |&(id, _)| id)
        .relation("accountid", |(_, certificate), account: AccountId| certificate.account == account)
        .filter(rule, |&(id, _), rule| rule.action.certificate == Some(id))
        .name_and_keyword(&[])
        .sorted_by(|&(id, certificate)| (certificate.created_ms, id))
        .answer("sslcert", |&(id, certificate)| describe_certificate(world, id, certificate))
}

/// Returns a transaction that fails if one of the load balancers in `rules` differs from the cached one.
fn check_rules(request: &Request<'_>, rules: &BTreeMap<RuleId, NetworkId>) -> Result<Transaction, ApiError> {
    let (zone, _) = request.zone()?;
    Ok(rules.iter().fold(Transaction::default(), |all, (&rule, &network)| {
        all.check_same(NetworkSpec::rule_path(zone, network, rule), cached_rule(request.world, network, rule))
    }))
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, known) = requested(request, "id")?;
    if let Some((_, user)) = users(request.world, id, known).first() {
        return Err(ApiError::in_use(format_args!(
            "the load balancer {} uses the certificate {}; give it another certificate, or delete it first",
            user.name, known.name
        )));
    }
    let transaction = check_rules(request, &known.assigned)?
        .delete_unchanged(Certificate::path(request.zone()?.0, id), known);
    Ok(Change { transaction, answer: Answer::success() })
}

fn assign(request: &Request<'_>) -> Result<Change, ApiError> {
    let (found, (id, known)) =
        (Found::requested(request, "lbruleid", balancer)?, requested(request, "certid")?);
    let (world, name) = (request.world, &found.action.name);
    if known.account != found.rule.account {
        return Err(ApiError::denied(format_args!(
            "the certificate {} and the load balancer {name} belong to different accounts",
            known.name
        )));
    }
    // CloudStack accepts only `ssl`, which Terraform's provider refuses to send.
    if !matches!(found.action.protocol, BalancerProtocol::Ssl | BalancerProtocol::Tcp) {
        return Err(ApiError::parameter(format_args!(
            "the load balancer {name} uses UDP or the PROXY protocol; a certificate needs plain TCP, which the API calls ssl"
        )));
    }
    if found.action.certificate.is_some() && !request.parameters.flag("forced", false) {
        return Err(ApiError::parameter(format_args!(
            "the load balancer {name} already has a certificate; replace it"
        ))
        .with_hint("forced=true"));
    }
    if validity(known, now_ms()) == Validity::Expired {
        return Err(ApiError::parameter(format_args!(
            "the certificate {} has expired; upload a new one",
            known.name
        )));
    }
    // The list would grow for ever if it kept the load balancers that have stopped using the certificate.
    let (mut assigned, former): (BTreeMap<_, _>, _) =
        known.assigned.clone().into_iter().partition(|&(rule, network)| {
            let cached = cached_rule(world, network, rule).and_then(|rule| balancer(&rule.action));
            cached.is_some_and(|it| it.certificate == Some(id))
        });
    let holder = world.nets.iter().find(|(_, entry)| entry.rules.contains_key(&found.id));
    assigned.extend(holder.map(|(&network, _)| (found.id, network)));
    let record = Certificate { assigned, ..known.record.clone() };
    let transaction =
        check_rules(request, &former)?.set(Certificate::path(request.zone()?.0, id), known, &record);
    store(request, &found, Some(id), transaction, "assigning a certificate to")
}

fn remove(request: &Request<'_>) -> Result<Change, ApiError> {
    let found = Found::requested(request, "lbruleid", balancer)?;
    if found.action.certificate.is_none() {
        return Err(ApiError::parameter(format_args!(
            "the load balancer {} has no certificate",
            found.action.name
        )));
    }
    store(request, &found, None, Transaction::default(), "removing the certificate of")
}

fn store(
    request: &Request<'_>,
    found: &Found<'_, Balancer>,
    certificate: Option<CertificateId>,
    transaction: Transaction,
    doing: &str,
) -> Result<Change, ApiError> {
    let mut action = Balancer { protocol: BalancerProtocol::Ssl, certificate, ..found.action.clone() };
    action.is_http = super::balancer::is_http(request, found.rule.account, Some(found.action), &action)?;
    let mut rule = found.with_action(RuleAction::Balance(action));
    if found.action.protocol == BalancerProtocol::Tcp {
        rule.notes.settings.insert(REPORTS_TCP.into(), true.into());
    }
    let transaction = transaction.set(found.path(), found.rule, &rule);
    operation(found.id, found.rule, found.action, doing).apply(
        request,
        found.network.id,
        transaction,
        Answer::success(),
    )
}

fn describe_certificate(world: &World, id: CertificateId, certificate: &Certificate) -> responses::SslCert {
    let state = match validity(certificate, now_ms()) {
        Validity::Valid => "valid",
        Validity::Expiring => "expiring",
        Validity::Expired => "expired",
    };
    responses::SslCert {
        id: id.to_string(),
        name: certificate.name.clone(),
        certificate: certificate.leaf.clone(),
        certchain: Some(certificate.chain.clone()).filter(|chain| !chain.is_empty()),
        fingerprint: certificate.fingerprint.clone(),
        loadbalancerrulelist: users(world, id, certificate)
            .iter()
            .map(|(rule, _)| rule.to_string())
            .collect(),
        corralhosts: certificate.hosts.clone(),
        corralexpires: time(certificate.expires_ms),
        corralstate: state.into(),
        owner: describe::owner(world, certificate.account),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_is_decoded_only_if_it_was_url_encoded() {
        let plain = "-----BEGIN A-----\na+b/c=\n";
        for sent in [
            plain,
            "-----BEGIN%20A-----%0Aa%2Bb%2Fc%3D%0A",
            "-----BEGIN+A-----%0Aa%2Bb/c=%0A",
            "-----BEGIN%20A-----%0Aa+b/c=%0A",
        ] {
            assert_eq!(decoded(sent), plain);
        }
        assert_eq!(decoded("100%25 a+b"), "100%25 a+b");
    }
}
