package featuregrid.client;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

/** Builds a fake from the command {@code fake} of the driver. The first value of each feature must not be null. */
final class CannedStore {
    private static final Map<String, FeatureType> TYPES = Map.of(
            "int", FeatureType.INT,
            "decimal", FeatureType.decimal(2),
            "float", FeatureType.FLOAT,
            "bool", FeatureType.BOOL,
            "text", FeatureType.TEXT);

    private CannedStore() {}

    static FakeFeatureStore of(JsonObject command) {
        FakeFeatureStore fake = new FakeFeatureStore();
        Set<String> defined = new HashSet<>();
        for (JsonElement element : command.getAsJsonArray("values")) {
            JsonObject canned = element.getAsJsonObject();
            if (defined.add(canned.get("feature").getAsString())) {
                define(fake, canned);
            }
            set(fake, canned);
        }
        CaseJson.members(command, "services")
                .forEach((name, features) ->
                        fake.defineService(name, CaseJson.texts(features).toArray(String[]::new)));
        return fake;
    }

    private static void define(FakeFeatureStore fake, JsonObject canned) {
        String tag = CaseJson.members(canned, "value").keySet().iterator().next();
        String[] joinKeys = CaseJson.members(canned, "keys").keySet().toArray(String[]::new);
        fake.define(canned.get("feature").getAsString(), TYPES.get(tag), joinKeys);
    }

    private static void set(FakeFeatureStore fake, JsonObject canned) {
        List<String> key = CaseJson.members(canned, "keys").values().stream()
                .map(JsonElement::getAsString)
                .toList();
        ValueFlag[] flags = Stream.of(ValueFlag.values())
                .filter(flag -> (canned.get("flags").getAsInt() & flag.bit()) != 0)
                .toArray(ValueFlag[]::new);
        Object value = CaseJson.optional(canned, "value").map(CaseJson::input).orElse(null);
        ValueStatus status = ValueStatus.valueOf(canned.get("status").getAsString());
        fake.set(canned.get("feature").getAsString(), key, value, status, flags);
    }
}
