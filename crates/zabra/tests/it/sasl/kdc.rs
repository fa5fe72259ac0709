//! A test Kerberos realm: an MIT KDC on loopback, with all its files in one temporary directory.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use zabra_testkit::free_port;

/// The realm of the test KDC.
pub(crate) const REALM: &str = "ZABRA.TEST";

/// A KDC that runs until it is dropped.
pub(crate) struct Kdc {
    folder: TempDir,
    child: Child,
}

impl Kdc {
    /// Starts a KDC with the given principals, and creates a keytab for each. The keytab's name is the part
    /// of the principal before the `/`.
    pub(crate) fn start(principals: &[&str]) -> Self {
        let programs =
            ["krb5kdc", "kdb5_util", "kadmin.local"].map(|name| PathBuf::from("/usr/sbin").join(name));
        if let Some(missing) = programs.iter().find(|program| !program.exists()) {
            panic!("{} not found: install krb5-kdc and krb5-admin-server", missing.display());
        }
        let [kdc, database, admin] = programs;
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().display();
        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let client = format!(
            "[libdefaults]\n default_realm = {REALM}\n dns_lookup_kdc = false\n dns_lookup_realm = false\n \
             dns_canonicalize_hostname = false\n rdns = false\n udp_preference_limit = 1\n\
             [realms]\n {REALM} = {{\n  kdc = {address}\n }}\n"
        );
        let server = format!(
            "[kdcdefaults]\n kdc_listen = \"\"\n kdc_tcp_listen = {address}\n\
             [realms]\n {REALM} = {{\n  database_name = {place}/principal\n  key_stash_file = {place}/stash\n }}\n\
             [logging]\n kdc = FILE:{place}/kdc.log\n"
        );
        fs::write(folder.path().join("krb5.conf"), client).unwrap();
        fs::write(folder.path().join("kdc.conf"), server).unwrap();
        let command = |program: &PathBuf| {
            let mut command = Command::new(program);
            command
                .env("KRB5_CONFIG", folder.path().join("krb5.conf"))
                .env("KRB5_KDC_PROFILE", folder.path().join("kdc.conf"))
                .stdin(Stdio::null())
                .stdout(Stdio::null());
            command
        };
        let made = command(&database).args(["create", "-s", "-r", REALM, "-P", "master"]).status();
        assert!(made.unwrap().success());
        for principal in principals {
            let name = principal.split('/').next().unwrap();
            let made =
                command(&admin).args(["-r", REALM, "-q", &format!("addprinc -randkey {principal}")]).status();
            assert!(made.unwrap().success());
            let key = format!("ktadd -k {place}/{name}.keytab {principal}");
            assert!(command(&admin).args(["-r", REALM, "-q", &key]).status().unwrap().success());
        }
        let child = command(&kdc).args(["-n", "-r", REALM]).spawn().unwrap();
        let mut kdc = Self { folder, child };
        while std::net::TcpStream::connect(&address).is_err() {
            let log = || fs::read_to_string(kdc.folder.path().join("kdc.log"));
            assert!(kdc.child.try_wait().unwrap().is_none(), "the KDC exited: {:?}", log());
            std::thread::sleep(Duration::from_millis(10));
        }
        kdc
    }

    /// Runs an MIT Kerberos tool against this realm.
    pub(crate) fn run(&self, program: &str, args: &[&str]) {
        let done = Command::new(program)
            .args(args)
            .env("KRB5_CONFIG", self.config())
            .env("KRB5_KDC_PROFILE", self.file("kdc.conf"))
            .output()
            .unwrap();
        assert!(done.status.success(), "{program}: {done:?}");
    }

    /// Returns the path of the `krb5.conf` for clients.
    pub(crate) fn config(&self) -> String {
        self.file("krb5.conf")
    }

    /// Returns the path of a principal's keytab.
    pub(crate) fn keytab(&self, name: &str) -> String {
        self.file(&format!("{name}.keytab"))
    }

    /// Returns the path of a file in the KDC's directory.
    pub(crate) fn file(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().to_owned()
    }

    /// Returns a JAAS section that logs in as `principal` with its keytab.
    pub(crate) fn section(&self, section: &str, principal: &str) -> String {
        let keytab = self.keytab(principal.split(['/', '@']).next().unwrap());
        format!(
            "{section} {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
             useTicketCache=false keyTab=\"{keytab}\" principal=\"{principal}@{REALM}\"; }};\n"
        )
    }
}

impl Drop for Kdc {
    fn drop(&mut self) {
        // The KDC may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
