import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;

/** The Java side of `Process.ask`: reads one command per line, and writes one reply per line. */
final class Commands {
    interface Handler {
        Object run(String command, String argument) throws Exception;
    }

    private final PrintStream replies = System.out;

    /** Create this first, because some libraries log to standard output. */
    Commands() {
        System.setOut(System.err);
    }

    void serve(Handler handler) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ", 2);
            try {
                replies.println("ok " + handler.run(words[0], words.length > 1 ? words[1] : ""));
            } catch (Exception error) {
                error.printStackTrace();
                replies.println("error " + error.toString().replace('\n', ' '));
            }
        }
    }
}
