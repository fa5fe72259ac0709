import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryNTimes;

/** Holds a LeaderLatch. For each line of input, writes without retries and prints everything that has happened. */
public final class Latch {
    public static void main(String[] arguments) throws Exception {
        List<String> events = new CopyOnWriteArrayList<>();
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], 40_000, 60_000, new RetryNTimes(0, 0))) {
            client.getConnectionStateListenable().addListener((ignored, state) -> events.add(state.name()));
            client.start();
            client.blockUntilConnected();
            LeaderLatch latch = new LeaderLatch(client, "/latch");
            latch.addListener(new LeaderLatchListener() {
                @Override
                public void isLeader() {}

                @Override
                public void notLeader() {
                    events.add("NOT_LEADER");
                }
            });
            latch.start();
            latch.await();
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
            while (input.readLine() != null) {
                int version = client.setData().forPath("/latch", new byte[0]).getVersion();
                System.out.println(version + " " + latch.hasLeadership() + " " + events);
            }
        }
    }
}
