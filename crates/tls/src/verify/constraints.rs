//! Name constraints, which limit the names that a CA may issue certificates for (RFC 5280, 4.2.1.10).

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, NameConstraints};

use crate::name::{alternative_names, canonical, common_name};

/// Returns the first name in a certificate that violates the constraints.
pub(super) fn first_violation(
    constraints: &NameConstraints<'_>,
    certificate: &X509Certificate<'_>,
) -> Option<String> {
    let permitted: Vec<_> = constraints.permitted_subtrees.iter().flatten().map(|tree| &tree.base).collect();
    let excluded: Vec<_> = constraints.excluded_subtrees.iter().flatten().map(|tree| &tree.base).collect();
    let is_allowed = |name: &GeneralName<'_>| {
        let mut applicable = permitted
            .iter()
            .map(|base| compare(name, base))
            .filter(|found| *found != ConstraintMatch::OtherKind)
            .peekable();
        let fits_permitted =
            applicable.peek().is_none() || applicable.any(|found| found == ConstraintMatch::Within);
        let is_excluded = |base: &&GeneralName<'_>| {
            matches!(compare(name, base), ConstraintMatch::Within | ConstraintMatch::Incomparable)
        };
        fits_permitted && !excluded.iter().any(is_excluded)
    };
    let subject = GeneralName::DirectoryName(certificate.subject().clone());
    let has_subject = certificate.subject().iter_rdn().next().is_some();
    let names = alternative_names(certificate);
    // The common name counts as a host name only if there is no DNS alternative name.
    let host = common_name(certificate).filter(|name| {
        name.contains('.')
            && !name.contains(' ')
            && !names.iter().any(|name| matches!(name, GeneralName::DNSName(_)))
    });
    let host = host.as_deref().map(GeneralName::DNSName);
    let all = names.iter().chain(has_subject.then_some(&subject)).chain(&host);
    all.filter(|name| !is_allowed(name)).map(ToString::to_string).next()
}

/// The result of comparing a name with a constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConstraintMatch {
    Within,
    Outside,
    /// The constraint applies to a different type of name, such as an IP address constraint compared with a
    /// DNS name.
    OtherKind,
    /// The certificate's name cannot be compared with the name constraint, because they are malformed or
    /// their type is unsupported. To be safe, the name is treated as violating the constraint, whether that
    /// permits or excludes names.
    Incomparable,
}

fn compare(name: &GeneralName<'_>, base: &GeneralName<'_>) -> ConstraintMatch {
    let is_within = match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            is_host_within(name.trim_start_matches("*."), base)
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => match base.contains('@') {
            true => name.eq_ignore_ascii_case(base),
            false => name.rsplit_once('@').is_some_and(|(_, host)| is_exact_or_below(host, base)),
        },
        (GeneralName::URI(name), GeneralName::URI(base)) => {
            let host =
                name.split_once("://").map(|(_, rest)| rest.split(['/', '?', '#']).next().unwrap_or(rest));
            let host = host.map(|host| host.rsplit('@').next().unwrap_or(host));
            host.is_some_and(|host| is_exact_or_below(host.split(':').next().unwrap_or(host), base))
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(range)) => {
            let (net, mask) = range.split_at(range.len() / 2);
            address.len() == net.len()
                && address.iter().zip(net).zip(mask).all(|((byte, net), mask)| byte & mask == net & mask)
        }
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            canonical(name).starts_with(&canonical(base))
        }
        (GeneralName::OtherName(..), GeneralName::OtherName(..))
        | (GeneralName::RegisteredID(_), GeneralName::RegisteredID(_))
        | (GeneralName::X400Address(_), GeneralName::X400Address(_))
        | (GeneralName::EDIPartyName(_), GeneralName::EDIPartyName(_))
        | (_, GeneralName::Invalid(..))
        | (GeneralName::Invalid(..), _) => return ConstraintMatch::Incomparable,
        _ => return ConstraintMatch::OtherKind,
    };
    if is_within { ConstraintMatch::Within } else { ConstraintMatch::Outside }
}

/// Returns whether `host` is `base` or one of its subdomains.
fn is_host_within(host: &str, base: &str) -> bool {
    let base = base.trim_start_matches('.');
    base.is_empty() || host.eq_ignore_ascii_case(base) || is_below(host, base)
}

/// Returns whether `host` satisfies the name constraint `base`. A constraint with a leading dot matches only
/// subdomains; any other constraint matches only that exact host.
fn is_exact_or_below(host: &str, base: &str) -> bool {
    match base.strip_prefix('.') {
        Some(base) => is_below(host, base),
        None => host.eq_ignore_ascii_case(base),
    }
}

fn is_below(host: &str, base: &str) -> bool {
    let (host, base) = (host.to_ascii_lowercase(), base.to_ascii_lowercase());
    host.strip_suffix(&base).is_some_and(|rest| rest.ends_with('.'))
}
