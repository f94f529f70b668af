package featuregrid.client;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import featuregrid.client.FeatureType.Kind;
import featuregrid.client.FeatureType.Shape;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** Converts between the public API and the JSON that protocol/cases/README.md describes. */
final class CaseJson {
    static final Gson GSON = new GsonBuilder().serializeNulls().create();

    private CaseJson() {}

    static ReadRequest read(JsonObject json) {
        var read = json.has("service")
                ? ReadRequest.service(json.get("service").getAsString())
                : ReadRequest.features(texts(json.get("features")));
        members(json, "keys").forEach((name, keys) -> read.keys(name, texts(keys)));
        members(json, "request").forEach((name, values) -> read.requestValues(name, list(values, CaseJson::input)));
        optional(json, "as_of_micros").ifPresent(it -> read.asOf(time(it)));
        optional(json, "traceparent").ifPresent(it -> read.traceparent(it.getAsString()));
        if (json.has("at_least")) {
            Map<Integer, Long> offsets = new HashMap<>();
            members(json, "at_least")
                    .forEach((partition, at) -> offsets.put(Integer.valueOf(partition), at.getAsLong()));
            read.atLeast(new Token(offsets));
        }
        optional(json, "decision_id").ifPresent(it -> read.decisionId(it.getAsString()));
        optional(json, "with_spine").ifPresent(it -> read.withSpine());
        return read.timeout(timeout(json)).build();
    }

    static PushRequest push(JsonObject json) {
        String payload = optional(json, "payload").map(JsonElement::getAsString).orElse("{}");
        var push = PushRequest.event(json.get("source").getAsString(), payload);
        optional(json, "views").ifPresent(it -> push.views(texts(it).toArray(String[]::new)));
        optional(json, "service").ifPresent(it -> push.service(it.getAsString()));
        optional(json, "all_features").filter(JsonElement::getAsBoolean).ifPresent(it -> push.allFeatures());
        members(json, "request")
                .forEach((name, values) ->
                        push.requestValue(name, list(values, CaseJson::input).get(0)));
        optional(json, "decision_id").ifPresent(it -> push.decisionId(it.getAsString()));
        optional(json, "with_spine").ifPresent(it -> push.withSpine());
        return push.timeout(timeout(json)).build();
    }

    static Map<String, Object> of(Batch batch) {
        var features = batch.features().stream()
                .map(it -> column(batch, it.fullName()))
                .toList();
        return Map.of("entities", batch.size(), "deprecations", batch.deprecations(), "features", features);
    }

    static Map<String, Object> of(PushResult result) {
        return Map.of(
                "before", of(result.before().batch()),
                "after", of(result.after().batch()),
                "token", result.token().offsets(),
                "late", result.late(),
                "warning", result.warning().orElse(""),
                "deprecations", result.deprecations());
    }

    static Map<String, Object> of(FeatureGridException error) {
        String kind = lower(error.getClass().getSimpleName().replaceAll("\\B(?=[A-Z])", "_"));
        Map<String, Object> json = new HashMap<>(Map.of("kind", kind, "message", error.getMessage()));
        error.outcome().ifPresent(it -> json.put("outcome", lower(it)));
        return json;
    }

    static Optional<JsonElement> optional(JsonObject json, String name) {
        return Optional.ofNullable(json.get(name)).filter(it -> !it.isJsonNull());
    }

    static Map<String, JsonElement> members(JsonObject json, String name) {
        return optional(json, name).map(it -> it.getAsJsonObject().asMap()).orElse(Map.of());
    }

    static List<String> texts(JsonElement array) {
        return list(array, JsonElement::getAsString);
    }

    private static Object column(Batch batch, String name) {
        var cells = batch.stream().map(row -> cell(row.get(name)));
        return Map.of("name", name, "cells", cells.toList());
    }

    private static Object cell(FeatureValue value) {
        Map<String, Object> cell = new HashMap<>();
        cell.put("status", value.status());
        cell.put("flags", value.flags().stream().map(CaseJson::lower).toList());
        cell.put("value", value(value));
        if (value.type().shape() == Shape.SCALAR
                && Set.of(Kind.INT, Kind.DECIMAL, Kind.FLOAT)
                        .contains(value.type().kind())) {
            value.asDouble().ifPresent(it -> cell.put("double", it));
        }
        return cell;
    }

    private static Object value(FeatureValue value) {
        if (value.isNull()) {
            return JsonNull.INSTANCE;
        }
        return switch (value.type().shape()) {
            case SCALAR -> Map.of(lower(value.type().kind()), scalar(value));
            case LIST ->
                Map.of(
                        "list",
                        value.asList().orElseThrow().stream()
                                .map(CaseJson::value)
                                .toList());
            case VECTOR -> Map.of("vector", GSON.toJsonTree(value.asVector().orElseThrow()));
            case COUNTS -> {
                Counts<Object> counts = value.asCounts().orElseThrow().map(CaseJson::value);
                yield Map.of("counts", counts.entries(), "other", counts.other());
            }
        };
    }

    private static Object scalar(FeatureValue value) {
        return switch (value.type().kind()) {
            case INT, DECIMAL ->
                value.asBigDecimal().orElseThrow().stripTrailingZeros().toPlainString();
            case FLOAT -> value.asDouble().orElseThrow();
            case BOOL -> value.asBoolean().orElseThrow();
            case TEXT -> value.asText().orElseThrow();
            case TIMESTAMP -> {
                Duration sinceEpoch =
                        Duration.between(Instant.EPOCH, value.asInstant().orElseThrow());
                yield Long.toString(TimeUnit.MICROSECONDS.convert(sinceEpoch));
            }
            case UNKNOWN -> throw new AssertionError("only a null has no type");
        };
    }

    static Object input(JsonElement tagged) {
        var member = tagged.getAsJsonObject().entrySet().iterator().next();
        JsonElement value = member.getValue();
        return switch (member.getKey()) {
            case "int" -> value.getAsBigInteger();
            case "decimal" -> value.getAsBigDecimal();
            case "float" -> value.getAsDouble();
            case "bool" -> value.getAsBoolean();
            case "text" -> value.getAsString();
            case "timestamp" -> time(value);
            case "list" -> list(value, CaseJson::input);
            case "vector" -> GSON.fromJson(value, float[].class);
            default -> throw new IllegalArgumentException("not a request value: " + tagged);
        };
    }

    private static <T> List<T> list(JsonElement array, Function<JsonElement, T> convert) {
        return array.getAsJsonArray().asList().stream()
                .map(it -> it.isJsonNull() ? null : convert.apply(it))
                .toList();
    }

    private static Instant time(JsonElement micros) {
        return Instant.EPOCH.plus(micros.getAsLong(), ChronoUnit.MICROS);
    }

    private static Duration timeout(JsonObject json) {
        return Duration.ofMillis(
                optional(json, "timeout_ms").map(JsonElement::getAsLong).orElse(30_000L));
    }

    private static String lower(Object name) {
        return name.toString().toLowerCase(Locale.ROOT);
    }
}
