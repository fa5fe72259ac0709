import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Map;
import org.apache.storm.StormSubmitter;
import org.apache.storm.spout.SpoutOutputCollector;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.topology.BasicOutputCollector;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseBasicBolt;
import org.apache.storm.topology.base.BaseRichSpout;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.utils.Utils;

/** Submits topologies that append an endless sequence of numbers to a file. */
public class Driver {
    public static class Numbers extends BaseRichSpout {
        private SpoutOutputCollector output;
        private int next;

        public void open(Map<String, Object> config, TopologyContext context, SpoutOutputCollector output) {
            this.output = output;
        }

        public void nextTuple() {
            Utils.sleep(100);
            output.emit(List.of(next++));
        }

        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("number"));
        }
    }

    public static class Append extends BaseBasicBolt {
        private final String file;

        Append(String file) {
            this.file = file;
        }

        public void execute(Tuple tuple, BasicOutputCollector output) {
            try {
                Files.writeString(Path.of(file), tuple.getInteger(0) + "\n", StandardOpenOption.APPEND);
            } catch (java.io.IOException error) {
                throw new java.io.UncheckedIOException(error);
            }
        }

        public void declareOutputFields(OutputFieldsDeclarer declarer) {}
    }

    public static void main(String[] args) throws Exception {
        new Commands().serve((command, file) -> {
            var topology = new TopologyBuilder();
            topology.setSpout("numbers", new Numbers());
            topology.setBolt("append", new Append(file)).shuffleGrouping("numbers");
            StormSubmitter.submitTopology(Path.of(file).getFileName().toString(), Map.of(), topology.createTopology());
            return "submitted";
        });
    }
}
