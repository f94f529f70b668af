import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.TextFormat;
import io.apicurio.registry.serde.avro.AvroKafkaSerializer;
import io.apicurio.registry.serde.protobuf.ProtobufKafkaSerializer;
import java.util.Base64;
import java.util.HashMap;
import org.apache.avro.SchemaBuilder;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.serialization.Serializer;

/**
 * Each argument after the URL is a case: `avro` or `protobuf`, and settings of the serializer as NAME=VALUE, with spaces.
 * Prints a JSON line for each, with the payload and the headers in base64. The order has the amount 500 and the fee 3.
 */
public class Serialize {
    // The order is not the first message, so that its record must name it.
    static final String FILE = """
        name: 'order.proto' package: 'shop' syntax: 'proto3'
        message_type { name: 'Fee' field { name: 'amount' number: 2 type: TYPE_INT64 } }
        message_type { name: 'Order' field { name: 'amount' number: 1 type: TYPE_INT64 } field { name: 'fee' number: 2 type: TYPE_INT64 } }""";

    public static void main(String[] arguments) throws Exception {
        var file = FileDescriptor.buildFrom(TextFormat.parse(FILE, FileDescriptorProto.class), new FileDescriptor[0]);
        var message = DynamicMessage.newBuilder(file.findMessageTypeByName("Order"));
        TextFormat.merge("amount: 500 fee: 3", message);
        var schema = SchemaBuilder.record("Order").fields().requiredLong("amount").requiredLong("fee").endRecord();
        var record = new GenericRecordBuilder(schema).set("amount", 500L).set("fee", 3L).build();
        for (int at = 1; at < arguments.length; at++) {
            var words = arguments[at].split(" ");
            var settings = new HashMap<String, Object>();
            settings.put("apicurio.registry.url", arguments[0]);
            settings.put("apicurio.registry.auto-register", "true");
            for (int word = 1; word < words.length; word++) {
                settings.put("apicurio.registry." + words[word].split("=")[0], words[word].split("=")[1]);
            }
            if (words[0].equals("avro")) print(new AvroKafkaSerializer<>(), settings, "topic-" + at, record);
            else print(new ProtobufKafkaSerializer<>(), settings, "topic-" + at, message.build());
        }
        System.exit(0);
    }

    static <T> void print(Serializer<T> serializer, HashMap<String, Object> settings, String topic, T value) {
        serializer.configure(settings, false);
        var headers = new RecordHeaders();
        var base64 = Base64.getEncoder();
        var line = "{\"payload\": \"" + base64.encodeToString(serializer.serialize(topic, headers, value)) + "\"";
        for (var header : headers) line += ", \"" + header.key() + "\": \"" + base64.encodeToString(header.value()) + "\"";
        System.out.println(line + "}");
    }
}
