package featuregrid

import (
	"encoding/binary"
	"math"
	"slices"

	pb "featuregrid.local/featuregrid/featuregridpb"
)

// column has the values of one feature where the reply has them: in a buffer or, with the kind OTHER, in a message.
type column struct {
	feature *Feature
	kind    pb.PackedFeatures_Kind
	scale   uint8
	buffer  []byte
	message *pb.FeatureColumn
	states  []byte // Nil if the reply is not packed.
}

// itemFor indexes a list that has an item for each row, or a single one for all.
func itemFor[T any](items []T, row int) T { return items[min(row, len(items)-1)] }

func covers[T any](items []T, rows int) bool { return len(items) == rows || len(items) == 1 }

func (c *column) status(row int) Status {
	if c.states == nil {
		return Status(itemFor(c.message.Statuses, row))
	}
	return Status(itemFor(c.states, row) & 15)
}

func (c *column) flags(row int) Flags {
	if c.states == nil {
		return Flags(itemFor(c.message.Flags, row))
	}
	return Flags(itemFor(c.states, row) >> 4)
}

// publicFlags returns the flags without the bit that marks a null.
func (c *column) publicFlags(row int) Flags { return c.flags(row) &^ flagNull }

func (c *column) isNull(row int) bool { return c.flags(row).Has(flagNull) }

func (c *column) scaledInt(row int) scaledInt {
	return scaledInt{int64(binary.LittleEndian.Uint64(c.buffer[8*row:])), c.scale}
}

func (c *column) float(row int) float64 {
	return math.Float64frombits(binary.LittleEndian.Uint64(c.buffer[8*row:]))
}

// datum returns the value of a row that is not null.
func (c *column) datum(row int) datum {
	switch c.kind {
	case pb.PackedFeatures_INTS, pb.PackedFeatures_DECIMALS:
		return c.scaledInt(row)
	case pb.PackedFeatures_FLOATS:
		return c.float(row)
	case pb.PackedFeatures_BOOLS:
		return c.buffer[row] != 0
	case pb.PackedFeatures_VECTORS:
		vector := make([]float32, c.feature.Type.Dimension)
		for i := range vector {
			vector[i] = math.Float32frombits(binary.LittleEndian.Uint32(c.buffer[4*(row*len(vector)+i):]))
		}
		return vector
	}
	return c.messageDatum(row)
}

func (c *column) messageDatum(row int) datum {
	switch values := c.message.GetValues().(type) {
	case *pb.FeatureColumn_Ints:
		return scaledInt{unscaled: values.Ints.Values[row]}
	case *pb.FeatureColumn_Decimals:
		return scaledInt{values.Decimals.Unscaled[row], uint8(values.Decimals.Scale)}
	case *pb.FeatureColumn_Floats:
		return values.Floats.Values[row]
	case *pb.FeatureColumn_Bools:
		return values.Bools.Values[row]
	case *pb.FeatureColumn_Texts:
		return values.Texts.Values[row]
	case *pb.FeatureColumn_Vectors:
		dimension := int(values.Vectors.Dimension)
		return slices.Clone(values.Vectors.Values[row*dimension:][:dimension])
	case *pb.FeatureColumn_Mixed:
		if c.feature.Type.Shape == ShapeVector {
			return vectorOf(values.Mixed.Values[row].GetList())
		}
		return datumOf(values.Mixed.Values[row])
	}
	return nil
}

// isValid reports whether each row is null or has a value of the feature's type.
func (c *column) isValid(rows int) bool {
	if !hasRows(c.message, rows) {
		return false
	}
	for row := range rows {
		if c.isNull(row) {
			continue
		}
		// Outside of `mixed`, all values have the type of the first.
		if ok := fits(c.datum(row), c.feature.Type); !ok || c.message.GetMixed() == nil {
			return ok
		}
	}
	return true
}

func hasRows(message *pb.FeatureColumn, rows int) bool {
	switch values := message.GetValues().(type) {
	case *pb.FeatureColumn_Ints:
		return len(values.Ints.Values) == rows
	case *pb.FeatureColumn_Decimals:
		return len(values.Decimals.Unscaled) == rows && values.Decimals.Scale <= math.MaxUint8
	case *pb.FeatureColumn_Floats:
		return len(values.Floats.Values) == rows
	case *pb.FeatureColumn_Bools:
		return len(values.Bools.Values) == rows
	case *pb.FeatureColumn_Texts:
		return len(values.Texts.Values) == rows
	case *pb.FeatureColumn_Vectors:
		return len(values.Vectors.Values) == rows*int(values.Vectors.Dimension)
	case *pb.FeatureColumn_Mixed:
		return len(values.Mixed.Values) == rows
	}
	return true
}
