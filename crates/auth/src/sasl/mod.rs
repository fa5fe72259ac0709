//! SASL authentication at the start of a connection: the client and server sides of DIGEST-MD5, Kerberos name
//! mapping, and the JAAS files that define users.

pub mod digest_md5;
pub mod jaas;
pub mod kerberos;

/// The ACL scheme for SASL-authenticated users.
pub(crate) const SCHEME: &str = "sasl";
/// The user name that matches every `sasl` ACL entry.
pub(crate) const SUPER: &str = "super";

/// Returns whether `id` is valid in an ACL: a plain name, or a Kerberos principal of the form `name@REALM` or
/// `name/host@REALM`.
pub(crate) fn is_valid_id(id: &str) -> bool {
    match id.split_once('@') {
        None => true,
        Some((name, realm)) => !realm.contains(['@', '/']) && name.matches('/').count() <= 1,
    }
}

#[cfg(test)]
mod tests {
    use super::is_valid_id;

    #[test]
    fn sasl_acl_id_may_be_a_user_name_or_a_kerberos_principal() {
        for (id, is_valid) in [
            ("bob", true),
            ("", true),
            ("bob/host", true),
            ("bob@REALM", true),
            ("bob/host@REALM", true),
            ("bob/host/more@REALM", false),
            ("bob@REALM@OTHER", false),
            ("bob@REALM/host", false),
        ] {
            assert_eq!(is_valid_id(id), is_valid, "{id}");
        }
    }
}
