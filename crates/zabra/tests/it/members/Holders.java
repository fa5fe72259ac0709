import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryUntilElapsed;

/** Two Curator clients hold a lock and a cache while the data goes back: Holders SERVERS. Each input line starts a step. */
public class Holders {
    private static final String LOCK = "/curator-lock";
    private static final CountDownLatch expired = new CountDownLatch(2);

    public static void main(String[] arguments) throws Exception {
        CuratorFramework first = connect(arguments[0]);
        CuratorFramework second = connect(arguments[0]);
        InterProcessMutex lock = new InterProcessMutex(first, LOCK);
        lock.acquire();
        second.sync().forPath("/");
        CuratorCache cache = CuratorCache.build(second, "/cfg");
        cache.start();
        await("the cache is loaded", () -> shows(cache, "old"));
        finishStep("ready");

        lock.release();
        new InterProcessMutex(second, LOCK).acquire();
        await("the cache has the new value", () -> shows(cache, "new"));
        finishStep("handed over");

        await("both sessions expire", () -> expired.getCount() == 0);
        await("the cache has the old value", () -> shows(cache, "old"));
        await("the lock is free", () -> new InterProcessMutex(first, LOCK).acquire(1, TimeUnit.SECONDS));
        if (new InterProcessMutex(second, LOCK).acquire(0, TimeUnit.SECONDS)) {
            throw new AssertionError("two clients hold the lock");
        }
        finishStep("expired");
    }

    private static CuratorFramework connect(String servers) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(servers)
                .ensembleTracker(false)
                .sessionTimeoutMs(100_000)
                .retryPolicy(new RetryUntilElapsed(120_000, 100))
                .build();
        client.getConnectionStateListenable().addListener((source, state) -> {
            if (state == ConnectionState.LOST) {
                expired.countDown();
            }
        });
        client.start();
        client.blockUntilConnected();
        return client;
    }

    private static boolean shows(CuratorCache cache, String value) {
        return cache.get("/cfg").map(node -> new String(node.getData()).equals(value)).orElse(false);
    }

    private static void await(String description, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
        while (!condition.call()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("timed out waiting until " + description);
            }
            Thread.sleep(20);
        }
    }

    private static void finishStep(String result) throws Exception {
        System.out.println(result);
        System.in.read();
    }
}
