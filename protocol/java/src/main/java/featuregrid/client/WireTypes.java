package featuregrid.client;

import featuregrid.client.FeatureGridException.UnsupportedNode;
import featuregrid.v1.Featuregrid.DataType;
import featuregrid.v1.Featuregrid.FeatureColumn;
import featuregrid.v1.Featuregrid.Value;
import java.util.List;

/** Reads the names and types of the columns of a reply. */
final class WireTypes {
    private WireTypes() {}

    static Feature feature(FeatureColumn column) {
        return new Feature(
                column.getView(), column.getFeature(), column.hasType() ? declared(column) : inferred(column));
    }

    private static FeatureType declared(FeatureColumn column) {
        DataType type = column.getType();
        FeatureType item = switch (type.getKind()) {
            case INT -> FeatureType.INT;
            case DECIMAL -> FeatureType.decimal(type.getScale());
            case FLOAT -> FeatureType.FLOAT;
            case BOOL -> FeatureType.BOOL;
            case TEXT -> FeatureType.TEXT;
            case TIMESTAMP -> FeatureType.TIMESTAMP;
            case KIND_UNSPECIFIED, UNRECOGNIZED -> throw unknownType(column);
        };
        return switch (type.getShape()) {
            case SCALAR -> item;
            case LIST -> type.getDimension() > 0 ? FeatureType.vector(type.getDimension()) : FeatureType.listOf(item);
            case COUNTS -> FeatureType.countsOf(item);
            case UNRECOGNIZED -> throw unknownType(column);
        };
    }

    private static UnsupportedNode unknownType(FeatureColumn column) {
        return UnsupportedNode.replyHas("an unknown type of `" + column.getFeature() + "`");
    }

    /** A node of 0.2.0 sends no types in the reply to a push. */
    private static FeatureType inferred(FeatureColumn column) {
        return switch (column.getValuesCase()) {
            case INTS -> FeatureType.INT;
            case DECIMALS -> FeatureType.decimal(column.getDecimals().getScale());
            case FLOATS -> FeatureType.FLOAT;
            case BOOLS -> FeatureType.BOOL;
            case TEXTS -> FeatureType.TEXT;
            case VECTORS -> FeatureType.vector(column.getVectors().getDimension());
            case MIXED, VALUES_NOT_SET -> inferred(column.getMixed().getValuesList());
        };
    }

    private static FeatureType inferred(List<Value> values) {
        Value first = values.stream()
                .filter(it -> it.getKindCase() != Value.KindCase.KIND_NOT_SET)
                .findFirst()
                .orElse(Value.getDefaultInstance());
        return switch (first.getKindCase()) {
            case INT -> FeatureType.INT;
            case DECIMAL -> FeatureType.decimal(0);
            case FLOAT -> FeatureType.FLOAT;
            case BOOL -> FeatureType.BOOL;
            case TEXT -> FeatureType.TEXT;
            case LIST -> FeatureType.listOf(inferred(first.getList().getValuesList()));
            case COUNTS -> FeatureType.countsOf(inferred(first.getCounts().getValuesList()));
            case KIND_NOT_SET -> FeatureType.UNKNOWN;
        };
    }
}
