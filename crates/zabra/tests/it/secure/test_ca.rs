//! A test CA based on openssl, with an OCSP responder and a CRL served on loopback.
//!
//! `openssl ocsp -port` would listen on every address, so this module serves HTTP itself and runs openssl to
//! produce each response.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;
use zabra_client::{StoreOptions, TlsOptions};
use zabra_testkit::{Program, ServerProcess, ServerSpec, free_port};

const NEW_KEY: &str = "req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
const CONFIG: &str = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\nserial=serial\n\
                      certificate=ca.pem\nprivate_key=ca.key\ndefault_md=sha256\ndefault_days=2\ndefault_crl_days=2\n\
                      policy=any\n[any]\ncommonName=supplied\n";

/// A test certificate authority with an HTTP server. The path `/list` serves the CRL. The path `/NAME` is an
/// OCSP responder that signs its responses with the certificate `NAME`, or returns 503 if that certificate
/// does not exist.
pub(crate) struct TestCa {
    folder: Arc<TempDir>,
    address: SocketAddr,
}

/// A running server with a TLS client port, using a certificate issued by the test CA.
pub(crate) struct TlsServer {
    pub(crate) process: ServerProcess,
    /// The address of the TLS port.
    pub(crate) address: SocketAddr,
}

impl TestCa {
    /// Creates the CA and issues the certificate `server` for 127.0.0.1.
    pub(crate) fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let authority =
            Self { folder: Arc::new(tempfile::tempdir().unwrap()), address: listener.local_addr().unwrap() };
        authority.write("config", CONFIG);
        authority.write("index", "");
        authority.self_signed("ca", "");
        authority
            .issue("server", &format!("subjectAltName=IP:127.0.0.1\n{}", authority.ocsp_extension("ca")));
        let folder = Arc::downgrade(&authority.folder);
        std::thread::spawn(move || {
            while let (Ok((stream, _)), Some(folder)) = (listener.accept(), folder.upgrade()) {
                // The client may have disconnected.
                let _ = serve_request(folder.path(), &stream);
            }
        });
        authority
    }

    pub(crate) fn file(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().to_owned()
    }

    /// Writes a file in the CA's directory and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.file(name), text).unwrap();
        self.file(name)
    }

    /// Concatenates the files `parts` into the file `name` and returns its path.
    pub(crate) fn concat_files(&self, name: &str, parts: &[&str]) -> String {
        self.write(
            name,
            &parts.iter().map(|part| fs::read_to_string(self.file(part)).unwrap()).collect::<String>(),
        )
    }

    /// Returns the certificate extension that points to the given OCSP responder.
    pub(crate) fn ocsp_extension(&self, responder: &str) -> String {
        format!("authorityInfoAccess=OCSP;URI:http://{}/{responder}\n", self.address)
    }

    /// Returns the certificate extension that points to the CRL.
    pub(crate) fn crl_extension(&self) -> String {
        format!("crlDistributionPoints=URI:http://{}/list\n", self.address)
    }

    /// Writes a Java security properties file that sends all OCSP requests to `responder`, and returns its
    /// path.
    pub(crate) fn responder_override_file(&self, responder: &str) -> String {
        self.write(
            &format!("{responder}.security"),
            &format!("ocsp.responderURL=http://{}/{responder}\n", self.address),
        )
    }

    /// Creates a self-signed certificate `NAME.pem`, its key `NAME.key` and the key store `NAME.store.pem`.
    /// The certificate is not recorded in the test CA's database. `options` is passed to `openssl req`.
    pub(crate) fn self_signed(&self, name: &str, options: &str) {
        self.openssl(&format!(
            "{NEW_KEY} -x509 -subj /CN={name} -keyout {name}.key -out {name}.pem {options}"
        ));
        self.concat_files(&format!("{name}.store.pem"), &[&format!("{name}.key"), &format!("{name}.pem")]);
    }

    /// Issues a certificate from the CA, creating `NAME.key`, `NAME.pem` and `NAME.store.pem`.
    pub(crate) fn issue(&self, name: &str, extensions: &str) {
        self.issue_with(name, extensions, "");
    }

    /// Issues a certificate from the test CA, as `issue` does, and passes `options` to `openssl ca`.
    pub(crate) fn issue_with(&self, name: &str, extensions: &str, options: &str) {
        self.write("extensions", &format!("basicConstraints=CA:false\n{extensions}\n"));
        self.openssl(&format!("{NEW_KEY} -subj /CN={name} -keyout {name}.key -out request"));
        self.openssl(&format!(
            "ca -config config -batch -notext -in request -extfile extensions -out {name}.pem {options}"
        ));
        self.concat_files(
            &format!("{name}.store.pem"),
            &[&format!("{name}.key"), &format!("{name}.pem"), "ca.pem"],
        );
    }

    pub(crate) fn revoke(&self, name: &str) {
        self.openssl(&format!("ca -config config -revoke {name}.pem"));
    }

    /// Returns the TLS options for a client that uses the certificate `name`.
    pub(crate) fn client(&self, name: &str) -> TlsOptions {
        let store =
            |file: &str| StoreOptions { location: Some(self.file(file).into()), ..StoreOptions::default() };
        TlsOptions {
            key_store: store(&format!("{name}.store.pem")),
            trust_store: store("ca.pem"),
            ..TlsOptions::client()
        }
    }

    /// Returns the JVM flags for a client that uses the certificate `name`.
    pub(crate) fn flags(&self, name: &str) -> String {
        format!(
            "-Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
             -Dzookeeper.ssl.keyStore.location={}.store.pem -Dzookeeper.ssl.trustStore.location={}",
            self.file(name),
            self.file("ca.pem")
        )
    }

    /// Starts a server that trusts this CA.
    pub(crate) fn serve(&self, program: Program, more: impl FnOnce(ServerSpec) -> ServerSpec) -> TlsServer {
        let port = free_port().unwrap();
        let spec = crate::secure::with_tls_port(ServerSpec::new(program), port)
            .with("ssl.keyStore.location", &self.file("server.store.pem"))
            .with("ssl.keyStore.password", "")
            .with("ssl.trustStore.location", &self.file("ca.pem"));
        TlsServer { process: more(spec).start().unwrap(), address: ([127, 0, 0, 1], port).into() }
    }

    fn openssl(&self, line: &str) {
        openssl(self.folder.path(), line).unwrap();
    }
}

impl TlsServer {
    /// Makes a single attempt to open a session.
    pub(crate) fn try_connect(&self, client: TlsOptions) -> io::Result<()> {
        let route = zabra_load::Route::from(self.address).with_tls(client, "127.0.0.1").unwrap();
        zabra_load::connect(route, 1, zabra_load::Handshake::default()).map(drop)
    }

    /// Returns an error unless the server's log contains `words`.
    pub(crate) fn has_logged(&self, words: &str) -> Result<(), String> {
        crate::secure::check_contains(&self.process.log_tail(200), words)
    }
}

fn openssl(folder: &Path, line: &str) -> io::Result<()> {
    let done = Command::new("openssl").args(line.split_whitespace()).current_dir(folder).output()?;
    if done.status.success() { Ok(()) } else { Err(io::Error::other(format!("openssl {line}: {done:?}"))) }
}

fn serve_request(folder: &Path, mut stream: &TcpStream) -> io::Result<()> {
    let mut input = BufReader::new(stream);
    let head: Vec<_> =
        input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.split(' ').nth(1)?.strip_prefix('/')).unwrap_or_default();
    // Java sends short OCSP requests as part of the URL path.
    let (name, encoded) = path.split_once('/').unwrap_or((path, ""));
    let mut ocsp_request =
        STANDARD.decode(encoded.replace("%2B", "+").replace("%2F", "/").replace("%3D", "=")).unwrap();
    let len = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    input.take(len.unwrap_or(0)).read_to_end(&mut ocsp_request)?;
    fs::write(folder.join("question"), ocsp_request)?;
    let made = match name {
        "list" => openssl(folder, "ca -config config -gencrl -out list")
            .and_then(|()| openssl(folder, "crl -in list -outform der -out answer")),
        _ => openssl(
            folder,
            &format!(
                "ocsp -index index -CA ca.pem -rsigner {name}.pem -rkey {name}.key -reqin question -respout answer"
            ),
        ),
    };
    let (status, body) = match made {
        Ok(()) => ("200 OK", fs::read(folder.join("answer"))?),
        Err(_) => ("503 Service Unavailable", Vec::new()),
    };
    write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body)
}
