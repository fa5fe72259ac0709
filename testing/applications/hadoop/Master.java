import org.apache.hadoop.yarn.api.records.FinalApplicationStatus;
import org.apache.hadoop.yarn.client.api.AMRMClient;
import org.apache.hadoop.yarn.conf.YarnConfiguration;

/** A YARN application that runs until the file in its argument exists. */
public class Master {
    public static void main(String[] args) throws Exception {
        var yarn = AMRMClient.createAMRMClient();
        yarn.init(new YarnConfiguration());
        yarn.start();
        yarn.registerApplicationMaster("localhost", 0, "");
        while (!new java.io.File(args[0]).exists()) {
            yarn.allocate(0);
            Thread.sleep(500);
        }
        yarn.unregisterApplicationMaster(FinalApplicationStatus.SUCCEEDED, "", "");
        System.exit(0);
    }
}
