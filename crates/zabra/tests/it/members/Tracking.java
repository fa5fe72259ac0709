import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.CreateMode;

/** Curator, told of one server, follows the ensemble to another with its session: Tracking FIRST SECOND. */
public class Tracking {
    public static void main(String[] servers) throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(servers[0], new RetryUntilElapsed(120_000, 100))) {
            client.start();
            client.create().withMode(CreateMode.EPHEMERAL).forPath("/curator");
            System.out.println("connected");
            long end = System.nanoTime() + TimeUnit.MINUTES.toNanos(4);
            while (!client.getZookeeperClient().getCurrentConnectionString().equals(servers[1]) && System.nanoTime() < end) {
                Thread.sleep(50);
            }
            System.out.println(client.getZookeeperClient().getCurrentConnectionString());
            // Its input ends when the first server is gone.
            System.in.read();
            client.setData().forPath("/curator");
            System.out.println("the session lives");
        }
    }
}
