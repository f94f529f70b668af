package featuregrid

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

func batchOf(text string) *Batch { return must(NewBatch(replyOf(text), 1)) }

// present is the text of the feature v:f with one value.
func present(fields string) string {
	return `features {view: "v" feature: "f" statuses: PRESENT flags: 0 ` + fields + `}`
}

func TestNullDiffersFromWrongNameAndType(t *testing.T) {
	batch := batchOf(present(`type {kind: DECIMAL} ints {values: 1}`) +
		`features {view: "w" feature: "f" type {kind: INT} statuses: NOT_FOUND flags: 8}`)
	wantError(t, errorOf(batch.Value(0, "w:f").Int64()), ErrMissingValue)
	wantError(t, errorOf(batch.Value(0, "w:f").Text()), ErrInvalidRequest)
	wantError(t, errorOf(batch.Value(0, "v:f").Int64()), ErrInvalidRequest)
	wantError(t, errorOf(batch.Value(0, "f").Float64()), ErrInvalidRequest)
	wantError(t, errorOf(batch.Value(0, "g").Bool()), ErrNotFound)
	wantError(t, batch.Value(1, "v:f").Err(), ErrInvalidRequest)
	wantEqual(t, batch.Value(0, "g").IsNull(), false)
	wantError(t, batch.Require(), ErrMissingValue)
	wantError(t, batchOf(packedOne).Require(), nil)
}

func TestIntegerBeyond64BitsNeedsDecimal(t *testing.T) {
	value := batchOf(present(`type {kind: INT} mixed {values {decimal: "9223372036854775808"}}`)).Value(0, "f")
	wantError(t, errorOf(value.Int64()), ErrLimitExceeded)
	wantEqual(t, must(value.Decimal()), "9223372036854775808")
}

func TestUnknownStatusAndFlagsArePassedOn(t *testing.T) {
	batch := batchOf(`features {feature: "f" ints {values: 1} statuses: 20 flags: 33}`)
	wantEqual(t, fmt.Sprint(batch.Value(0, "f").Status(), batch.Value(0, "f").Flags()), "20 rounded|0x20")
	wantError(t, batch.Require(), ErrMissingValue)
}

func TestMissingTypeFollowsFromTheValue(t *testing.T) {
	for values, want := range map[string]string{
		`decimals {unscaled: -50 scale: 3}`:                   "decimal -0.05",
		`mixed {values {list {values {text: "a"}}}}`:          "list of text [a]",
		`mixed {values {counts {values {int: 4} counts: 2}}}`: "counts of int {[{4 2}] 0}",
	} {
		value := batchOf(present(values)).Value(0, "f")
		wantEqual(t, fmt.Sprint(value.Type(), value), want)
	}
}

func TestDamagedOrNewerReplyIsUnsupported(t *testing.T) {
	for _, text := range []string{
		strings.Replace(packedOne, `entities: 1`, `entities: 2`, 1),
		strings.Replace(packedOne, `kinds: "\1"`, `kinds: "\7"`, 1),
		strings.Replace(packedOne, `ints: "\1`, `ints: "`, 1),
		strings.Replace(packedOne, `states: "\1"`, ``, 1),
		strings.Replace(packedOne, `INT`, `TEXT`, 1),
		strings.Replace(packedOne, `INT`, `9`, 1),
		present(`type {kind: INT}`),
		present(`ints {values: [1, 2]}`),
		present(`mixed {values {decimal: "NaN"}}`),
		present(`type {kind: FLOAT shape: LIST dimension: 2} vectors {values: 1 dimension: 1}`),
	} {
		wantError(t, errorOf(NewBatch(replyOf(text), 1)), ErrUnsupportedNode)
	}
}

func TestMatrixOverwritesTheBuffer(t *testing.T) {
	batch := batchOf(present(`bools {values: false}`) +
		`features {view: "v" feature: "e" type {kind: FLOAT shape: LIST dimension: 2} statuses: NOT_FOUND flags: 8}`)
	buffer := []float32{9, 9, 9, 9}
	wantEqual(t, len(must(batch.Matrix32(buffer))), 3)
	wantEqual(t, fmt.Sprint(buffer, batch.MatrixColumns()), "[0 NaN NaN 9] [v:f v:e[0] v:e[1]]")
}

func TestTokenAndStalenessCoverAllViews(t *testing.T) {
	batch := batchOf(`control_index: 4 views [{staleness_micros: [1, 3]}, {staleness_micros: 2}]
		tokens [{offsets {key: 1 value: 5}}, {offsets [{key: 1 value: 3}, {key: 2 value: 1}]}]`)
	wantEqual(t, batch.Token().Merge(Token{2: 2}), Token{1: 5, 2: 2})
	wantEqual(t, batch.ControlIndex(), 4)
	wantEqual(t, batch.Staleness(), 3*time.Microsecond)
	wantEqual(t, batchOf(`views {staleness_micros: 0x7fffffffffffffff}`).Staleness(), math.MaxInt64)
}

func TestFlagMatrixHasTheShapeOfTheMatrix(t *testing.T) {
	batch := must(NewBatch(replyOf(`
		features {view: "v" feature: "f" ints {values: [1, 2]} statuses: PRESENT flags: [0, 2]}
		features {view: "v" feature: "e" type {kind: FLOAT shape: LIST dimension: 2}
			statuses: NOT_FOUND flags: [12, 8]}`,
	), 2))
	wantEqual(t, batch.FlagMatrix(), []byte{0, 4, 4, 2, 0, 0})
	wantEqual(t, len(must(batch.Matrix64(nil))), 6)
}

func TestRequireExactAlsoRefusesFlags(t *testing.T) {
	flagged := batchOf(`features {view: "v" feature: "f" ints {values: 1} statuses: PRESENT flags: 4}`)
	wantError(t, flagged.Require(), nil)
	wantError(t, flagged.RequireExact(), ErrMissingValue)
	wantError(t, batchOf(`features {feature: "f" statuses: NOT_FOUND flags: 8}`).RequireExact(), ErrMissingValue)
	wantError(t, batchOf(packedOne).RequireExact(), nil)
}
