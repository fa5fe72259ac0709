import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.TreeMap;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.server.auth.KerberosName;

/** Usage: Oracle MODE FOLDER. Answers each line of FOLDER/cases with a line in FOLDER/results. Fields are hexadecimal UTF-8. */
public class Oracle {
    public static void main(String[] args) throws IOException {
        Path folder = Path.of(args[1]);
        HexFormat hex = HexFormat.of();
        // Initializes the class while the rules are still valid.
        new KerberosName("name");
        List<String> results = new ArrayList<>();
        for (String line : Files.readAllLines(folder.resolve("cases"))) {
            List<String> fields = Arrays.stream(line.split(",", -1)).map(f -> new String(hex.parseHex(f), UTF_8)).toList();
            try {
                List<String> answer = switch (args[0]) {
                    case "jaas-text" -> section(Files.writeString(folder.resolve("jaas.conf"), fields.get(0)).toString());
                    case "jaas-name" -> section(fields.get(0));
                    case "rules" -> shortNames(fields.get(0), fields.subList(1, fields.size()));
                    default -> throw new Error("unknown mode " + args[0]);
                };
                StringBuilder result = new StringBuilder("ok");
                answer.forEach(field -> result.append(',').append(hex.formatHex(field.getBytes(UTF_8))));
                results.add(result.toString());
            } catch (Exception e) {
                results.add("error");
            }
        }
        Files.write(folder.resolve("results"), results);
    }

    /** The class of each login module in the section Server, followed by its options. */
    static List<String> section(String file) throws Exception {
        System.setProperty("java.security.auth.login.config", file);
        AppConfigurationEntry[] entries = Configuration.getInstance("JavaLoginConfig", null).getAppConfigurationEntry("Server");
        List<String> fields = new ArrayList<>();
        for (AppConfigurationEntry entry : entries == null ? new AppConfigurationEntry[0] : entries) {
            fields.add(entry.getLoginModuleName());
            new TreeMap<>(entry.getOptions()).forEach((name, value) -> fields.add(name + "=" + value));
        }
        return fields;
    }

    /** ZooKeeper keeps the whole principal after an IOException. Any other exception fails the login. */
    static List<String> shortNames(String rules, List<String> principals) throws IOException {
        System.setProperty("zookeeper.security.auth_to_local", rules);
        KerberosName.setConfiguration();
        List<String> names = new ArrayList<>();
        for (String principal : principals) {
            try {
                names.add(new KerberosName(principal).getShortName());
            } catch (IOException e) {
                names.add(principal);
            } catch (RuntimeException e) {
                names.add("(refused)");
            }
        }
        return names;
    }
}
