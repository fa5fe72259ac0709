import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.connector.source.util.ratelimit.RateLimiterStrategy;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.connector.datagen.source.DataGeneratorSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Submits a job that writes the last number of an endless sequence to a file, with the count and sum so far. */
public class Driver {
    public static void main(String[] args) throws Exception {
        new Commands().serve((command, output) -> {
            var flink = new StreamExecutionEnvironment(GlobalConfiguration.loadConfiguration("conf"));
            var rate = RateLimiterStrategy.perSecond(20);
            var numbers = new DataGeneratorSource<Long>(n -> n, Long.MAX_VALUE, rate, Types.LONG);
            flink.fromSource(numbers, WatermarkStrategy.noWatermarks(), "numbers")
                    .map(n -> Tuple3.of(n, 1L, n),
                            Types.<Tuple3<Long, Long, Long>>TUPLE(Types.LONG, Types.LONG, Types.LONG))
                    .keyBy(totals -> 0, Types.INT)
                    .reduce((totals, next) -> Tuple3.of(next.f0, totals.f1 + next.f1, totals.f2 + next.f2))
                    .map(totals -> {
                        String text = totals.f0 + " " + totals.f1 + " " + totals.f2;
                        var draft = Files.writeString(Path.of(output + ".new"), text);
                        return Files.move(draft, Path.of(output), StandardCopyOption.ATOMIC_MOVE).toString();
                    }, Types.STRING);
            return flink.executeAsync("totals").getJobID();
        });
    }
}
