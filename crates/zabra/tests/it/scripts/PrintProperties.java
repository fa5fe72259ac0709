import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HexFormat;

/**
 * Takes the place of ZooKeeper's main classes. Prints the system properties that start with "t.", in hexadecimal UTF-8.
 * Each line starts with "Mode", because zkServer.sh status drops other lines.
 */
public class PrintProperties {
    public static void main(String[] args) {
        for (String name : System.getProperties().stringPropertyNames()) {
            if (name.startsWith("t.")) {
                System.out.print("Mode ");
                System.out.print(HexFormat.of().formatHex(name.getBytes(UTF_8)));
                System.out.print(":");
                System.out.println(HexFormat.of().formatHex(System.getProperty(name).getBytes(UTF_8)));
            }
        }
        System.out.println("Mode started");
    }
}
