//! Recognizes secrets among settings and tags.
//!
//! CloudStack marks secret settings with a category, but a plug-in or an old release may not, and tags have
//! no such mark. Names and values are therefore checked too. The checks err on the side of withholding.

use serde_json::Value;

use super::rules::Rules;

/// Parts of a name, without its punctuation, that indicate a secret.
const SECRET_PARTS: &[&str] = &[
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "userdata",
    "apikey",
    "accesskey",
    "privatekey",
];

/// Whole words of a name that indicate a secret.
const SECRET_WORDS: &[&str] = &["pass", "pw", "pwd", "psk", "salt", "community", "keystore"];

/// Parts of a value that indicate a secret.
const SECRET_MARKERS: &[&str] =
    &["private key-----", "password=", "passwd=", "pwd=", "secret=", "token=", "key="];

pub(crate) fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let words: Vec<_> = name.split(|character: char| !character.is_ascii_alphanumeric()).collect();
    let joined = words.concat();
    SECRET_PARTS.iter().any(|part| joined.contains(part))
        || words
            .iter()
            .any(|word| SECRET_WORDS.contains(word) || word.ends_with("key") || word.ends_with("keys"))
}

/// Returns whether a value contains a private key, a URL with a login, or a parameter such as `password=`.
pub(crate) fn is_secret_value(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    // The search does not stop at a slash, because passwords in URLs are often not escaped.
    let has_login = |rest: &str| rest.split_whitespace().next().is_some_and(|url| url.contains('@'));
    SECRET_MARKERS.iter().any(|marker| value.contains(marker)) || value.split("://").skip(1).any(has_login)
}

/// Returns whether a row of `listConfigurations` must stay out of the znodes.
pub(crate) fn is_secret_setting(row: &Value, rules: &Rules) -> bool {
    let (Some(name), Some(category)) = (row["name"].as_str(), row["category"].as_str()) else { return true };
    ["Hidden", "Secure"].iter().any(|secret| category.eq_ignore_ascii_case(secret))
        || row["type"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("Password"))
        || is_secret_name(name)
        || row["value"].as_str().is_some_and(is_secret_value)
        || rules.excludes_setting(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secret_settings_are_recognized_by_category_type_name_value_or_prefix() {
        let rules = Rules { excluded_settings: vec!["ldap.".into()], ..Rules::default() };
        let plain = json!({ "name": "expunge.delay", "category": "Advanced", "value": "http://a/b c@d" });
        assert!(!is_secret_setting(&plain, &rules));
        for (field, value) in [
            ("category", json!("Secure")),
            ("category", json!("Hidden")),
            ("category", Value::Null),
            ("type", json!("Password")),
            ("name", json!("alert.smtp.password")),
            ("name", json!("security.singlesignon.key")),
            ("name", json!("plugin.apiKeyId")),
            ("name", json!("router.user.data")),
            ("name", json!("ldap.basedn")),
            ("value", json!("amqp://guest:a/b@broker/")),
            ("value", json!("jdbc:mysql://db/cloud?user=a&Password=b")),
            ("value", json!("-----BEGIN RSA PRIVATE KEY-----")),
        ] {
            let mut row = plain.clone();
            row[field] = value;
            assert!(is_secret_setting(&row, &rules), "{row}");
        }
    }
}
