import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints all records of a topic with Kafka's consumer. Arguments: --bootstrap-server SERVERS TOPIC. */
public class Plugins {
    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of("bootstrap.servers", arguments[1], "fetch.max.wait.ms", 50);
        var output = new StringBuilder();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partitions = consumer.partitionsFor(arguments[2]).stream()
                .map(info -> new TopicPartition(info.topic(), info.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    output.append(record.partition() + " " + record.offset() + " " + record.timestamp());
                    output.append(" " + record.key() + " " + record.value());
                    for (var header : record.headers()) {
                        output.append(" " + header.key() + "=" + new String(header.value(), StandardCharsets.UTF_8));
                    }
                    output.append('\n');
                }
            }
        }
        System.out.print(output);
    }
}
