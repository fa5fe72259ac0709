import java.io.BufferedReader;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.math.BigInteger;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Provider;
import java.security.cert.Certificate;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collections;
import java.util.Date;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLPeerUnverifiedException;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.security.auth.x500.X500Principal;
import org.apache.zookeeper.common.X509Util;
import org.bouncycastle.asn1.ASN1Encoding;
import org.bouncycastle.asn1.DERBMPString;
import org.bouncycastle.asn1.DEROctetString;
import org.bouncycastle.asn1.nist.NISTObjectIdentifiers;
import org.bouncycastle.asn1.pkcs.PKCSObjectIdentifiers;
import org.bouncycastle.cert.jcajce.JcaX509v3CertificateBuilder;
import org.bouncycastle.jcajce.PKCS12StoreParameter;
import org.bouncycastle.jce.provider.BouncyCastleProvider;
import org.bouncycastle.operator.jcajce.JcaContentSignerBuilder;
import org.bouncycastle.pkcs.PKCS12PfxPduBuilder;
import org.bouncycastle.pkcs.PKCS12SafeBag;
import org.bouncycastle.pkcs.PKCS12SafeBagBuilder;
import org.bouncycastle.pkcs.jcajce.JcaPKCS12SafeBagBuilder;
import org.bouncycastle.pkcs.jcajce.JcePKCS12MacCalculatorBuilder;
import org.bouncycastle.pkcs.jcajce.JcePKCSPBEOutputEncryptorBuilder;

/**
 * Generates stores and runs TLS handshakes with ZooKeeper's key and trust managers. Reads one command per line and prints one
 * line for each. Run it with {@code --add-opens java.base/sun.security.tools.keytool=ALL-UNNAMED}.
 */
public class Oracle {
    /** Never registered, so that handshakes use only the JDK's own providers, as ZooKeeper does. */
    static final Provider BOUNCY = new BouncyCastleProvider();

    public static void main(String[] args) throws Exception {
        PrintStream replies = System.out;
        System.setOut(System.err);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.trim().split(" +");
            replies.println(run(words[0], Arrays.copyOfRange(words, 1, words.length)));
        }
    }

    static String run(String command, String[] w) throws Exception {
        switch (command) {
            case "keytool" -> Class.forName("sun.security.tools.keytool.Main")
                .getMethod("main", String[].class).invoke(null, (Object) w);
            case "bouncy-store" -> rewrite(w[0], w[1], w[2]);
            case "bouncy-issue" -> issue(w[0], w[1], w[2], w[3]);
            case "play" -> {
                return play(new Socket(InetAddress.getLoopbackAddress(), Integer.parseInt(w[0])), w[1], w[2], w[3], w[4]);
            }
            case "meet" -> {
                try (ServerSocket listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
                    Socket near = new Socket(listener.getInetAddress(), listener.getLocalPort());
                    Socket far = listener.accept();
                    var server = CompletableFuture.supplyAsync(() -> play(far, w[0], w[1], w[2], w[3]));
                    String client = play(near, w[0], "client", w[4], w[5]);
                    return server.get() + "\t" + client;
                }
            }
            default -> throw new IllegalArgumentException(command);
        }
        return "ok";
    }

    static String password(String file) {
        boolean plain = file.endsWith(".pem") && !file.contains("with-password");
        return plain || file.contains("no-password") ? "" : "secret";
    }

    /** Returns the peer's subject, "anonymous", or "!" and the error. The role is "client", "need" or "want". */
    static String play(Socket plain, String protocol, String role, String keys, String trusted) {
        try (plain) {
            plain.setTcpNoDelay(true);
            plain.setSoTimeout(60_000);
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(
                new KeyManager[] {X509Util.createKeyManager(keys, password(keys), null)},
                new TrustManager[] {
                    X509Util.createTrustManager(trusted, password(trusted), null, false, false, false, false, false, true)
                },
                null);
            SSLSocket socket = (SSLSocket) context.getSocketFactory().createSocket(plain, null, plain.getPort(), true);
            socket.setUseClientMode(role.equals("client"));
            socket.setEnabledProtocols(new String[] {protocol});
            if (role.equals("need")) {
                socket.setNeedClientAuth(true);
            } else if (role.equals("want")) {
                socket.setWantClientAuth(true);
            }
            socket.getOutputStream().write(1);
            if (socket.getInputStream().read() != 1) {
                return "!closed";
            }
            try {
                return socket.getSession().getPeerPrincipal().getName();
            } catch (SSLPeerUnverifiedException e) {
                return "anonymous";
            }
        } catch (Exception e) {
            return "!" + e.toString().replaceAll("\\s+", " ");
        }
    }

    static KeyStore load(String file) throws Exception {
        KeyStore store = KeyStore.getInstance("PKCS12");
        try (InputStream in = Files.newInputStream(Path.of(file))) {
            store.load(in, password(file).toCharArray());
        }
        return store;
    }

    static KeyStore.PrivateKeyEntry onlyKey(String file) throws Exception {
        KeyStore store = load(file);
        var protection = new KeyStore.PasswordProtection(password(file).toCharArray());
        return (KeyStore.PrivateKeyEntry) store.getEntry(store.aliases().nextElement(), protection);
    }

    /** Writes a store again with Bouncy Castle: as its KeyStore does ("ber", "der"), or bag by bag ("aes", "3des"). */
    static void rewrite(String style, String from, String to) throws Exception {
        char[] password = password(to).toCharArray();
        try (OutputStream out = Files.newOutputStream(Path.of(to))) {
            if (style.equals("aes") || style.equals("3des")) {
                var entry = onlyKey(from);
                var scheme = style.equals("aes")
                    ? NISTObjectIdentifiers.id_aes256_CBC : PKCSObjectIdentifiers.pbeWithSHAAnd3_KeyTripleDES_CBC;
                var cipher = new JcePKCSPBEOutputEncryptorBuilder(scheme).setProvider(BOUNCY);
                var key = new JcaPKCS12SafeBagBuilder(entry.getPrivateKey(), cipher.build(password));
                var certificate = new JcaPKCS12SafeBagBuilder((X509Certificate) entry.getCertificate());
                var store = new PKCS12PfxPduBuilder().addData(named(key)).addEncryptedData(cipher.build(password), named(certificate));
                out.write(store.build(new JcePKCS12MacCalculatorBuilder().setProvider(BOUNCY), password).getEncoded(ASN1Encoding.BER));
                return;
            }
            KeyStore source = load(from);
            KeyStore target = KeyStore.getInstance("PKCS12", BOUNCY);
            target.load(null, null);
            for (String alias : Collections.list(source.aliases())) {
                Certificate[] chain = source.getCertificateChain(alias);
                if (chain == null) {
                    target.setCertificateEntry(alias, source.getCertificate(alias));
                } else {
                    target.setKeyEntry(alias, source.getKey(alias, password(from).toCharArray()), password, chain);
                }
            }
            target.store(new PKCS12StoreParameter(out, password, style.equals("der")));
        }
    }

    static PKCS12SafeBag named(PKCS12SafeBagBuilder bag) {
        return bag.addBagAttribute(PKCS12SafeBag.friendlyNameAttribute, new DERBMPString("key"))
            .addBagAttribute(PKCS12SafeBag.localKeyIdAttribute, new DEROctetString(new byte[] {1}))
            .build();
    }

    /** Writes a PEM certificate for the key in the store `holder`, signed by the key in the store `ca`. */
    static void issue(String ca, String algorithm, String holder, String to) throws Exception {
        var issuer = onlyKey(ca);
        long now = System.currentTimeMillis();
        var builder = new JcaX509v3CertificateBuilder(
            (X509Certificate) issuer.getCertificate(), BigInteger.valueOf(now), new Date(now - 86_400_000),
            new Date(now + 86_400_000), new X500Principal("CN=leaf"), onlyKey(holder).getCertificate().getPublicKey());
        PrivateKey key = issuer.getPrivateKey();
        byte[] der = builder.build(new JcaContentSignerBuilder(algorithm).setProvider(BOUNCY).build(key)).getEncoded();
        String base64 = Base64.getMimeEncoder().encodeToString(der);
        Files.writeString(Path.of(to), "-----BEGIN CERTIFICATE-----\n" + base64 + "\n-----END CERTIFICATE-----\n");
    }
}
