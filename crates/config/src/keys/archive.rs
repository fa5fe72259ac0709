//! Continuous archiving.

use std::time::Duration;

use super::Parse::{Bool, Family, Long, Path, Special, Text};
use super::{Bound, InvalidValue, Key};
use crate::draft::Draft;
use crate::settings::Secret;
use crate::units::parse_duration;

/// The longest duration that a key accepts, which keeps arithmetic on times from overflowing.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Parses a positive duration. The unit is required, because assuming the wrong unit for the retention could
/// delete archived data.
pub(super) fn duration(text: &str) -> Result<Duration, InvalidValue> {
    // The comma in `1,000h` would be read as a decimal point.
    parse_duration(text, None)
        .filter(|duration| {
            !text.contains(',') && (Duration::from_millis(1)..=DURATION_MAX).contains(duration)
        })
        .ok_or_else(|| {
            InvalidValue::expected(
                "expected a positive duration with a unit, such as 500ms, 30s, 1h30m or 7d",
            )
        })
}

fn text(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

fn secret(value: &str) -> Option<Secret> {
    text(value).map(Secret::new)
}

fn retention(draft: &mut Draft, value: &str) -> Result<(), InvalidValue> {
    draft.config.archive.retention = if value == "forever" { None } else { Some(duration(value)?) };
    Ok(())
}

/// The limit leaves room for a retry before the alert rules report that the last check is a day old.
fn verify_interval(draft: &mut Draft, value: &str) -> Result<(), InvalidValue> {
    let interval = duration(value)?;
    if interval > Duration::from_secs(12 * 3600) {
        return Err(InvalidValue::expected("expected at most 12h"));
    }
    draft.config.archive.verify_interval = interval;
    Ok(())
}

fn recipients(draft: &mut Draft, value: &str) -> Result<(), InvalidValue> {
    let keys: Vec<_> = value.split(',').map(|key| key.trim().to_owned()).collect();
    // An empty value is an error too: an unset template variable must not turn encryption off.
    if !keys.iter().all(|key| key.starts_with("age1")) {
        return Err(InvalidValue::expected("expected age public keys, which start with age1"));
    }
    draft.config.archive.recipients = keys;
    Ok(())
}

/// Rejects an unknown `archive.*` key instead of ignoring it. Otherwise a typo in `archive.recipients` would
/// cause the data to be uploaded unencrypted.
fn unknown(_: &mut Draft, _: &str, _: &str) -> Result<(), InvalidValue> {
    let names: Vec<_> = KEYS.iter().filter(|key| !key.is_family()).map(|key| key.name).collect();
    Err(InvalidValue::expected(format!("unknown key; expected one of {}", names.join(", "))))
}

pub(super) static KEYS: &[Key] = &[
    Key::new("archive.url", Text(|d, url| d.config.archive.url = text(url)))
        .default("none")
        .unit("file:///DIR or s3://BUCKET/PREFIX")
        .about("Enables [continuous archiving](../operate/archive.md) to this location. Defaults to `ZABRA_ARCHIVE`."),
    Key::new("archive.retention", Special(retention))
        .strict()
        .default("7d")
        .unit("duration, or forever")
        .about("How far back the archive can be restored."),
    // Hidden, because an operator may paste the private key by mistake.
    Key::new("archive.recipients", Special(recipients))
        .strict()
        .secret()
        .default("none")
        .unit("age public keys, comma-separated")
        .about("Encrypts the archive, so that only the holders of the matching private keys can read it."),
    Key::new("archive.endEncryption", Bool(|d, on| d.config.archive.ends_encryption = on))
        .strict()
        .default("false")
        .about("Allows a server without `archive.recipients` to write clear text to an [encrypted archive](../operate/archive.md#encrypt-the-archive)."),
    Key::new("archive.signingKeyFile", Path(|d, path| d.config.archive.signing_key_file = Some(path)))
        .strict()
        .default("generated in dataDir")
        .unit("path")
        .about("The private key that signs the archive's checkpoints."),
    Key::new("archive.interval", Special(|d, value| duration(value).map(|time| d.config.archive.interval = time)))
        .strict()
        .default("1s")
        .unit("duration")
        .about("The time between uploads while clients write."),
    Key::new("archive.takeover", Special(|d, value| duration(value).map(|time| d.config.archive.takeover = time)))
        .strict()
        .default("30s")
        .unit("duration")
        .about("How far the archive may fall behind, in addition to `archive.interval`, before a follower starts archiving in place of the leader."),
    Key::new("archive.verifyInterval", Special(verify_interval))
        .strict()
        .default("6h")
        .unit("duration, at most 12h")
        .about("The time between two [checks](../operate/verify-archive.md#automatic-verification) that the archive can be restored."),
    Key::new("archive.keepLogBytes", Long(|d, n| d.config.archive.kept_log_bytes_max = n.unsigned_abs()))
        .strict()
        .bound(Bound::Min(0))
        .default("10737418240")
        .unit(super::SIZE)
        .about("The maximum size of the old files that purging keeps because their transactions are not archived yet."),
    Key::new("archive.s3.endpoint", Text(|d, url| d.config.archive.s3.endpoint = text(url)))
        .default("Amazon S3")
        .unit("URL")
        .about("The address of an S3-compatible service. Defaults to `AWS_ENDPOINT_URL`."),
    Key::new("archive.s3.region", Text(|d, region| d.config.archive.s3.region = text(region)))
        .default("us-east-1")
        .unit("text")
        .about("The bucket's region. Defaults to `AWS_REGION`."),
    Key::new("archive.s3.accessKeyId", Text(|d, key| d.config.archive.s3.access_key_id = secret(key)))
        .secret()
        .default("none")
        .unit("text")
        .about("The access key. Defaults to `AWS_ACCESS_KEY_ID`."),
    Key::new("archive.s3.secretAccessKey", Text(|d, key| d.config.archive.s3.secret_access_key = secret(key)))
        .secret()
        .default("none")
        .unit("text")
        .about("The secret key. Defaults to `AWS_SECRET_ACCESS_KEY`."),
    Key::new("archive.s3.sessionToken", Text(|d, token| d.config.archive.s3.session_token = secret(token)))
        .secret()
        .default("none")
        .unit("text")
        .about("The token of temporary credentials. Defaults to `AWS_SESSION_TOKEN`."),
    Key::new("archive.s3.caFile", Path(|d, path| d.config.archive.s3.ca_file = Some(path)))
        .strict()
        .default("the system's CAs")
        .unit("path")
        .about("A PEM file with the CA certificates to trust for the endpoint. Defaults to `AWS_CA_BUNDLE`."),
    Key::new("archive.s3.instanceCredentials", Bool(|d, on| d.config.archive.s3.instance_credentials = on))
        .strict()
        .default("false")
        .about("Gets credentials from the cloud's metadata service. No metadata address is contacted otherwise."),
    Key::new("archive.", Family(unknown))
        .strict()
        .secret()
        .about("Any other key with this prefix is an error, so that a typo cannot disable encryption."),
];
