import java.util.List;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaSparkContext;

/** A Spark application. Its configuration comes from system properties. */
public class Driver {
    static JavaSparkContext spark;

    public static void main(String[] args) throws Exception {
        new Commands().serve((command, argument) -> switch (command) {
            case "start" -> {
                if (spark != null) {
                    spark.stop();
                }
                spark = new JavaSparkContext(new SparkConf().setAppName(argument));
                yield spark.sc().applicationId();
            }
            case "multiply" -> {
                int factor = Integer.parseInt(argument);
                yield spark.parallelize(List.of(1, 2, 3, 4), 2).map(n -> n * factor).reduce(Integer::sum);
            }
            default -> throw new IllegalArgumentException(command);
        });
    }
}
