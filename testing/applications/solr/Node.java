import org.apache.solr.embedded.JettyConfig;
import org.apache.solr.embedded.JettySolrRunner;

/** Runs a Solr node, because Maven Central lacks Solr's start scripts. The arguments are its home and its port. */
public class Node {
    public static void main(String[] args) throws Exception {
        new JettySolrRunner(args[0], JettyConfig.builder().setPort(Integer.parseInt(args[1])).build()).start();
        Thread.currentThread().join();
    }
}
