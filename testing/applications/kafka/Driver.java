import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A Kafka client. The argument lists the brokers. */
public class Driver {
    public static void main(String[] args) throws Exception {
        var commands = new Commands();
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        var admin = Admin.create(config);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        commands.serve((command, argument) -> switch (command) {
            case "create" -> admin.createTopics(List.of(new NewTopic(argument, 3, (short) 2))).all().get();
            case "topics" -> String.join(",", new TreeSet<>(admin.listTopics().names().get()));
            case "send" -> producer.send(new ProducerRecord<>("events", argument, argument)).get();
            case "read" -> read(config);
            default -> throw new IllegalArgumentException(command);
        });
    }

    static String read(Map<String, Object> config) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partitions = List.of(0, 1, 2).stream().map(n -> new TopicPartition("events", n)).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            var values = new StringBuilder();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.append(record.value()).append(' '));
            }
            return values.toString();
        }
    }
}
