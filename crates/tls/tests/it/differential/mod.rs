//! Generates keys, certificates and stores with openssl, keytool and Bouncy Castle, and compares Zabra's
//! handshakes with those of ZooKeeper's key and trust managers on Java 25. `docs/reference/tls.md` also lists the known
//! differences.
//!
//! The tests generate hundreds of key stores and have Java read each one, which takes minutes on a busy machine.
//! Test tags: serial, timeout=10m

mod lab;

use zabra_tls::ClientAuth::{Need, Want};

use self::lab::KnownDifference::{Accepted, Refused};
use self::lab::{Lab, Stores};

const CA: &str = "-addext basicConstraints=critical,CA:true";
const NO_CA: &str = "-addext basicConstraints=CA:false";

/// The file names of a default key store and trust store that both Zabra and Java accept. [`lab`] generates
/// them.
const BASELINE: Stores<'static> = ("usual.pem", "usual.crt");

fn lab() -> Lab {
    let lab = Lab::new();
    generate(&lab, "usual", "p256", NO_CA);
    lab
}

/// Writes the key NAME.key, the certificate NAME.crt, and both together as NAME.pem and NAME.p12. The
/// certificate is self-signed unless `options` specifies a CA.
fn generate(lab: &Lab, name: &str, key: &str, options: &str) {
    let curve = |curve| format!("-algorithm EC -pkeyopt ec_paramgen_curve:{curve}");
    let algorithm = match key {
        "p256" => curve("P-256"),
        "p384" => curve("P-384"),
        "p521" => curve("P-521"),
        "brainpoolP256r1" | "secp256k1" => curve(key),
        "ed25519" | "ed448" => format!("-algorithm {key}"),
        "pss" => "-algorithm RSA-PSS".to_owned(),
        "rsa-exponent-3" => "-algorithm RSA -pkeyopt rsa_keygen_pubexp:3".to_owned(),
        _ => format!("-algorithm RSA -pkeyopt rsa_keygen_bits:{}", key.strip_prefix("rsa").unwrap()),
    };
    lab.openssl(&format!("genpkey {algorithm} -out {name}.key"));
    certify(lab, name, name, options);
}

/// Writes the certificate NAME.crt and the stores NAME.pem and NAME.p12 for the existing key KEY.key.
fn certify(lab: &Lab, name: &str, key: &str, options: &str) {
    lab.openssl(&format!(
        "req -config /dev/null -new -x509 -key {key}.key -subj /CN={name} -out {name}.crt {options}"
    ));
    lab.join(&format!("{name}.pem"), &[&format!("{key}.key"), &format!("{name}.crt")]);
    lab.openssl(&format!("pkcs12 -export -in {name}.pem -name {name} -passout pass:secret -out {name}.p12"));
}

fn signed_by(ca: &str) -> String {
    format!("-CA {ca}.crt -CAkey {ca}.key")
}

/// Uses keytool to add keys to the key store `store`, importing the file `NAME.p12` for each name in `names`.
fn merge(lab: &mut Lab, store: &str, names: &[&str]) {
    for name in names {
        let format = if store.ends_with(".jks") { "JKS" } else { "PKCS12" };
        lab.java(&format!(
            "keytool -importkeystore -noprompt -srckeystore {name}.p12 -srcstorepass secret -destkeystore {store} \
             -deststoretype {format} -deststorepass secret"
        ));
    }
}

#[test]
#[ignore = "needs ZooKeeper, Bouncy Castle and openssl"]
fn same_certificate_signature_algorithms_are_supported_as_in_java() {
    let mut lab = lab();
    lab.keytool("usual.p12", "-certreq -alias usual -file usual.csr");
    let hashes = ["sha1", "sha224", "sha256", "sha384", "sha512", "sha3-256"];
    let pss = "-sigopt rsa_padding_mode:pss";
    for ca in [
        "rsa1024",
        "rsa2048",
        "pss",
        "p256",
        "p384",
        "p521",
        "ed25519",
        "ed448",
        "brainpoolP256r1",
        "secp256k1",
    ] {
        generate(&lab, ca, ca, CA);
        let mut openssl: Vec<_> =
            hashes.iter().map(|hash| ((*hash).to_owned(), format!("-{hash}"))).collect();
        let (keytool, bouncy): (&[&str], &[&str]) = match ca {
            "rsa1024" | "rsa2048" => {
                openssl.push(("md5".to_owned(), "-md5".to_owned()));
                openssl
                    .extend(hashes[..5].iter().map(|hash| (format!("pss-{hash}"), format!("-{hash} {pss}"))));
                for salt in ["0", "20", "digest"] {
                    openssl
                        .push((format!("pss-salt-{salt}"), format!("{pss} -sigopt rsa_pss_saltlen:{salt}")));
                }
                openssl.push(("pss-mixed-hashes".to_owned(), format!("{pss} -sigopt rsa_mgf1_md:sha1")));
                (&["SHA384withRSA", "RSASSA-PSS"], &["SHA512withRSA", "SHA256withRSAandMGF1"])
            }
            "pss" => {
                openssl.pop();
                (&["RSASSA-PSS"], &[])
            }
            "p256" | "p384" | "p521" => (&["SHA256withECDSA", "SHA512withECDSA"], &["SHA384withECDSA"]),
            _ => {
                openssl = vec![("default".to_owned(), String::new())];
                (if ca == "ed25519" { &["Ed25519"] } else { &[] }, &[])
            }
        };
        let trusted = format!("{ca}-trust.pem");
        lab.join(&trusted, &[&format!("{ca}.crt")]);
        let compare = |lab: &mut Lab, how: String| {
            lab.join("leaf.pem", &["usual.key", "leaf.crt"]);
            lab.compare(&format!("ca={ca} {how}"), Need, ("leaf.pem", &trusted), ("leaf.pem", &trusted));
        };
        for (name, options) in openssl {
            lab.openssl(&format!("x509 -req -in usual.csr {} {options} -out leaf.crt", signed_by(ca)));
            compare(&mut lab, format!("openssl {name}"));
        }
        for algorithm in keytool {
            let line =
                format!("-gencert -alias {ca} -sigalg {algorithm} -infile usual.csr -rfc -outfile leaf.crt");
            lab.keytool(&format!("{ca}.p12"), &line);
            compare(&mut lab, format!("keytool {algorithm}"));
        }
        for algorithm in bouncy {
            lab.java(&format!("bouncy-issue {ca}.p12 {algorithm} usual.p12 leaf.crt"));
            compare(&mut lab, format!("bouncy {algorithm}"));
        }
    }
    lab.finish(&[
        Refused(&["ca=ed448"]),
        Refused(&["pss-mixed-hashes"]),
        Refused(&["sha224", "TLSv1.2"]),
        Accepted(&["sha1", "TLSv1.2"]),
    ]);
}

#[test]
#[ignore = "needs ZooKeeper, Bouncy Castle and openssl"]
fn same_key_types_are_supported_as_in_java() {
    let mut lab = lab();
    let compare = |lab: &mut Lab, name: String, store: &str, certificate: &str| {
        lab.join("trust.pem", &[certificate, BASELINE.1]);
        let (special, usual) = ((store, "trust.pem"), (BASELINE.0, "trust.pem"));
        lab.compare(&format!("{name} server-key"), Need, special, usual);
        lab.compare(&format!("{name} client-key"), Need, usual, special);
    };
    for (key, options) in [
        ("rsa1024", "RSA -keysize 1024"),
        ("rsa2048", "RSA -keysize 2048"),
        ("pss", "RSASSA-PSS -keysize 2048"),
        ("p256", "EC -groupname secp256r1"),
        ("p384", "EC -groupname secp384r1"),
        ("p521", "EC -groupname secp521r1"),
        ("ed25519", "Ed25519"),
        ("ed448", "Ed448"),
    ] {
        for format in ["jks", "p12"] {
            let store = format!("keytool-{key}.{format}");
            lab.keytool(&store, &format!("-genkeypair -alias key -dname CN={key} -keyalg {options}"));
            lab.keytool(&store, "-exportcert -alias key -rfc -file own.crt");
            compare(&mut lab, format!("key={key} keytool {format}"), &store, "own.crt");
        }
        lab.java(&format!("bouncy-store aes keytool-{key}.p12 bouncy.p12"));
        compare(&mut lab, format!("key={key} bouncy"), "bouncy.p12", "own.crt");
    }
    for key in ["rsa1024", "rsa3072", "rsa-exponent-3", "pss", "p256", "p384", "p521", "ed25519", "secp256k1"]
    {
        generate(&lab, key, key, NO_CA);
        let certificate = format!("{key}.crt");
        compare(&mut lab, format!("key={key} openssl pem"), &format!("{key}.pem"), &certificate);
        if ["p256", "p384", "p521"].contains(&key) {
            for (form, option) in [("no-public-part", "-no_public"), ("compressed", "-conv_form compressed")]
            {
                lab.openssl(&format!("ec -in {key}.key {option} -out sec1.key"));
                lab.openssl("pkcs8 -topk8 -nocrypt -in sec1.key -out pkcs8.key");
                lab.join("form.pem", &["pkcs8.key", &certificate]);
                compare(&mut lab, format!("key={key} openssl {form}"), "form.pem", &certificate);
            }
        }
    }
    lab.finish(&[
        Refused(&["key=ed448"]),
        Refused(&["key=rsa1024", "server-key", "zabra-server"]),
        Refused(&["key=rsa1024", "client-key", "zabra-client"]),
        Refused(&["key=rsa-exponent-3", "server-key", "zabra-server"]),
        Refused(&["key=rsa-exponent-3", "client-key", "zabra-client"]),
        Refused(&["key=pss", "server-key", "zabra-server"]),
        Refused(&["key=pss", "client-key", "zabra-client"]),
        Refused(&["key=pss", "TLSv1.2"]),
        Accepted(&["key=ed25519", "openssl", "pem"]),
    ]);
}

#[test]
#[ignore = "needs ZooKeeper, Bouncy Castle and openssl"]
fn same_key_store_formats_are_supported_as_in_java() {
    let mut lab = lab();
    generate(&lab, "ca", "p256", CA);
    lab.join("ca-trust.pem", &["ca.crt"]);
    generate(&lab, "client", "p256", &format!("{NO_CA} {}", signed_by("ca")));
    let compare = |lab: &mut Lab, name: String, stores: Stores<'_>| {
        lab.compare(&name, Need, stores, ("client.pem", "ca-trust.pem"));
    };
    let legacy = "-provider legacy -provider default";
    for key in ["rsa2048", "p256"] {
        generate(&lab, key, key, &format!("{NO_CA} {}", signed_by("ca")));
        let both = |cipher| format!("-keypbe {cipher} -certpbe {cipher}");
        for (name, options) in [
            ("default", String::new()),
            ("legacy", "-legacy".to_owned()),
            ("aes128", both("aes-128-cbc")),
            ("3des", both("PBE-SHA1-3DES")),
            ("rc2-128", both("PBE-SHA1-RC2-128")),
            ("rc4", both("PBE-SHA1-RC4-128")),
            ("plain-certificates", "-certpbe NONE".to_owned()),
            ("plain-key", "-keypbe NONE".to_owned()),
            ("no-mac", "-nomac".to_owned()),
            ("one-round", "-noiter -nomaciter".to_owned()),
            ("mac-sha224", "-macalg sha224".to_owned()),
            ("mac-sha512", "-macalg sha512".to_owned()),
            ("key-attributes", "-keyex -LMK -CSP Provider".to_owned()),
            ("no-password", "-passout pass:".to_owned()),
            ("legacy-no-password", "-legacy -passout pass:".to_owned()),
        ] {
            let password = if options.contains("-passout") { "" } else { "-passout pass:secret" };
            let store = format!("{name}.p12");
            lab.openssl(&format!(
                "pkcs12 -export {legacy} -in {key}.pem -certfile ca.crt {password} {options} -out {store}"
            ));
            compare(&mut lab, format!("key={key} openssl-p12 {name}"), (&store, "ca-trust.pem"));
        }
        for (name, command) in [
            ("3des", "pkcs8 -topk8 -v1 PBE-SHA1-3DES -passout pass:secret"),
            ("md5-des", "pkcs8 -topk8 -v1 PBE-MD5-DES -passout pass:secret"),
            ("pbes2", "pkcs8 -topk8 -passout pass:secret"),
            ("needless-password", "pkey"),
            ("traditional", "pkey -traditional"),
        ] {
            lab.openssl(&format!("{command} {legacy} -in {key}.key -out form.key"));
            let store = if name == "traditional" { "form.pem" } else { "with-password.pem" };
            lab.join(store, &["form.key", &format!("{key}.crt")]);
            compare(&mut lab, format!("key={key} openssl-pem {name}"), (store, "ca-trust.pem"));
        }
        // One file serves as key store and trust store.
        for format in ["jks", "p12"] {
            let store = format!("keytool-{key}.{format}");
            merge(&mut lab, &store, &[key]);
            lab.keytool(&store, "-importcert -alias ca -file ca.crt");
            compare(&mut lab, format!("key={key} keytool {format}"), (&store, &store));
        }
    }
    lab.keytool("trust.p12", "-importcert -alias ca -file ca.crt");
    for (style, file) in [("ber", "bouncy"), ("der", "bouncy"), ("ber", "no-password")] {
        let (keys, trusted) = (format!("{file}.p12"), format!("{file}-trust.p12"));
        lab.java(&format!("bouncy-store {style} rsa2048.p12 {keys}"));
        lab.java(&format!("bouncy-store {style} trust.p12 {trusted}"));
        compare(&mut lab, format!("{file} {style}"), (&keys, &trusted));
    }
    lab.openssl("pkcs12 -export -nokeys -in ca.crt -passout pass:secret -out unmarked.p12");
    compare(&mut lab, "openssl-p12 trust-store".to_owned(), ("p256.pem", "unmarked.p12"));
    lab.finish(&[
        Refused(&["rc4"]),
        Accepted(&["plain-key"]),
        Accepted(&["openssl-pem", "traditional"]),
        Accepted(&["needless-password"]),
        Accepted(&["trust-store"]),
    ]);
}

#[test]
#[ignore = "needs ZooKeeper, Bouncy Castle and openssl"]
fn key_selection_and_chain_building_match_java() {
    let mut lab = lab();
    for ca in ["ca", "foreign-ca"] {
        generate(&lab, ca, "p256", CA);
    }
    generate(&lab, "intermediate", "p384", &format!("{CA} {}", signed_by("ca")));
    let usage = |usage| format!("-addext extendedKeyUsage={usage} {}", signed_by("ca"));
    // The unsuitable keys expire later, so that selecting by expiry alone would pick the wrong one.
    for (name, options) in [
        ("good", format!("{NO_CA} {}", signed_by("ca"))),
        ("foreign", format!("{NO_CA} -days 90 {}", signed_by("foreign-ca"))),
        ("for-servers", usage("serverAuth")),
        ("for-clients", usage("clientAuth") + " -days 60"),
        ("for-mail", usage("emailProtection") + " -days 90"),
        ("below", format!("{NO_CA} -sha512 {}", signed_by("intermediate"))),
    ] {
        generate(&lab, name, "p256", &options);
    }
    certify(&lab, "same-key", "for-servers", &(usage("clientAuth") + " -days 60"));
    lab.join("trust.pem", &["ca.crt"]);
    let good = ("good.pem", "trust.pem");
    for format in ["jks", "p12"] {
        for names in [["for-servers", "for-clients"], ["for-servers", "same-key"], ["good", "for-mail"]] {
            for names in [names, [names[1], names[0]]] {
                let store = format!("{}.{format}", names.join("+"));
                merge(&mut lab, &store, &names);
                lab.compare(&store, Need, (&store, "trust.pem"), (&store, "trust.pem"));
            }
        }
        for names in [&["good", "foreign"][..], &["foreign", "good"], &["foreign"]] {
            let store = format!("client-{}.{format}", names.join("+"));
            merge(&mut lab, &store, names);
            for auth in [Need, Want] {
                lab.compare(&format!("{store} {auth:?}"), auth, good, (&store, "trust.pem"));
            }
        }
        let mut extras = vec![
            ("dsa", "-genkeypair -keyalg DSA -dname CN=old"),
            ("other-password", "-genkeypair -keyalg EC -dname CN=old -keypass another"),
        ];
        if format == "p12" {
            extras[1] = ("secret-key", "-genseckey -keyalg AES -keysize 128");
        }
        for (name, command) in extras {
            let store = format!("{name}.{format}");
            lab.keytool(&store, &format!("{command} -alias extra"));
            merge(&mut lab, &store, &["good"]);
            lab.compare(&store, Need, (&store, "trust.pem"), (&store, "trust.pem"));
        }
    }
    for (name, parts) in [
        ("full", &["below.key", "below.crt", "intermediate.crt", "ca.crt"][..]),
        ("no-root", &["below.key", "below.crt", "intermediate.crt"]),
        ("key-last", &["below.crt", "intermediate.crt", "below.key"]),
        ("no-intermediate", &["below.key", "below.crt"]),
        ("reversed", &["below.key", "ca.crt", "intermediate.crt", "below.crt"]),
    ] {
        lab.join("chain.pem", parts);
        for trusted in ["ca", "intermediate", "below", "foreign-ca"] {
            lab.join("anchor.pem", &[&format!("{trusted}.crt")]);
            let name = format!("chain={name} trusted={trusted}");
            lab.compare(&name, Need, ("good.pem", "anchor.pem"), ("chain.pem", "trust.pem"));
        }
    }
    lab.finish(&[
        Accepted(&["other-password.jks"]),
        Accepted(&["chain=reversed"]),
        Accepted(&["trusted=below"]),
    ]);
}
