package featuregrid.client;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/** Lets tests/scenarios/clients use the client. It answers each line of JSON with another. */
public final class Driver {
    private FeatureGridClient client;
    private FeatureStore store;
    private ReadLoad load;

    private Driver() {}

    public static void main(String[] arguments) {
        Driver driver = new Driver();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        input.lines()
                .map(line -> driver.answer(JsonParser.parseString(line).getAsJsonObject()))
                .map(CaseJson.GSON::toJson)
                .forEach(output::println);
    }

    private Object answer(JsonObject command) {
        try {
            return switch (command.get("do").getAsString()) {
                case "connect" -> connect(command);
                case "fake" -> {
                    store = CannedStore.of(command);
                    yield Map.of();
                }
                case "read" -> read(command);
                case "push" -> push(command);
                case "start" -> {
                    load = new ReadLoad(
                            client,
                            CaseJson.read(command),
                            command.get("threads").getAsInt());
                    yield Map.of();
                }
                case "progress" -> load.progress();
                case "stop" -> load.stop();
                case "measure" -> ReadLatency.measure(client, command);
                default -> throw new IllegalArgumentException("unknown command: " + command.get("do"));
            };
        } catch (FeatureGridException error) {
            return Map.of("error", CaseJson.of(error));
        }
    }

    private Object read(JsonObject command) {
        Batch batch = store.read(CaseJson.read(command));
        Map<String, Object> answer = new HashMap<>(CaseJson.of(batch));
        answer.put("flag_matrix", batch.flagMatrix());
        answer.put("is_exact", isExact(batch));
        answer.put("missing_request_values", batch.missingRequestValues());
        if (command.has("with_spine")) {
            answer.put("spine", batch.spine());
        }
        return answer;
    }

    private Object push(JsonObject command) {
        PushResult result = store.push(CaseJson.push(command));
        Map<String, Object> answer = new HashMap<>(CaseJson.of(result));
        answer.put("omitted_views", result.omittedViews());
        answer.put("missing_request_values", result.missingRequestValues());
        if (command.has("with_spine")) {
            answer.put("spine", result.before().batch().spine());
        }
        return answer;
    }

    private static boolean isExact(Batch batch) {
        try {
            batch.requireExact();
            return true;
        } catch (FeatureGridException.MissingValue error) {
            return false;
        }
    }

    private Object connect(JsonObject command) {
        if (client != null) {
            client.close();
        }
        Function<String, Optional<Path>> path =
                name -> CaseJson.optional(command, name).map(it -> Path.of(it.getAsString()));
        var builder = FeatureGridClient.builder().addresses(CaseJson.texts(command.get("addresses")));
        path.apply("ca").ifPresent(builder::ca);
        path.apply("certificate")
                .ifPresent(it -> builder.clientCertificate(it, path.apply("key").orElse(null)));
        path.apply("token_file").ifPresent(builder::tokenFile);
        CaseJson.optional(command, "token").ifPresent(it -> builder.token(it.getAsString()));
        CaseJson.optional(command, "discover").ifPresent(it -> builder.discover(it.getAsBoolean()));
        client = builder.build();
        store = client;
        return Map.of();
    }
}
