// Package cases renders results in the JSON form of protocol/cases. It uses only the public API of the client.
package cases

import (
	"errors"
	"strconv"
	"strings"

	"featuregrid.local/featuregrid"
)

// Object is a JSON object.
type Object = map[string]any

// Batch renders all values. It panics if an accessor refuses a value of its own type.
func Batch(batch *featuregrid.Batch) Object {
	features := []Object{}
	for _, feature := range batch.Features() {
		cells := []Object{}
		for row := range batch.Len() {
			cells = append(cells, cell(batch.Value(row, feature.Name)))
		}
		features = append(features, Object{"name": feature.Name, "cells": cells})
	}
	return Object{"entities": batch.Len(), "deprecations": List(batch.Deprecations()), "features": features}
}

// Push renders the result of a push.
func Push(result *featuregrid.PushResult) Object {
	return Object{
		"before":       Batch(result.Before),
		"after":        Batch(result.After),
		"token":        result.Token.Merge(nil),
		"late":         result.Late,
		"warning":      result.Warning,
		"deprecations": List(result.Deprecations),
	}
}

// Error renders an error. One that is not from the client has no kind.
func Error(err error) Object {
	rendered := Object{"message": err.Error()}
	if failure, ok := errors.AsType[*featuregrid.Error](err); ok {
		rendered["kind"] = failure.Kind
	}
	return rendered
}

func cell(v featuregrid.Value) Object {
	flags := strings.FieldsFunc(v.Flags().String(), func(r rune) bool { return r == '|' })
	rendered := Object{"status": v.Status().String(), "flags": List(flags), "value": value(v)}
	if double, err := v.Float64(); err == nil {
		rendered["double"] = double
	}
	return rendered
}

func value(v featuregrid.Value) Object {
	if v.IsNull() {
		return nil
	}
	items := []Object{}
	switch v.Type().Shape {
	case featuregrid.ShapeVector:
		var numbers []float64
		for _, number := range must(v.Vector()) {
			numbers = append(numbers, float64(number))
		}
		return Object{"vector": numbers}
	case featuregrid.ShapeList:
		for _, item := range must(v.List()) {
			items = append(items, value(item))
		}
		return Object{"list": items}
	case featuregrid.ShapeCounts:
		counts := must(v.Counts())
		for _, item := range counts.Items {
			items = append(items, Object{"value": value(item.Value), "count": item.Count})
		}
		return Object{"counts": items, "other": counts.Other}
	}
	return Object{v.Type().Kind.String(): scalar(v)}
}

func scalar(v featuregrid.Value) any {
	switch v.Type().Kind {
	case featuregrid.KindFloat:
		return must(v.Float64())
	case featuregrid.KindBool:
		return must(v.Bool())
	case featuregrid.KindText:
		return must(v.Text())
	case featuregrid.KindTimestamp:
		return strconv.FormatInt(must(v.Time()).UnixMicro(), 10)
	}
	if number, err := v.Int64(); err == nil {
		return strconv.FormatInt(number, 10)
	}
	return must(v.Decimal())
}

// List makes nil an empty list in JSON.
func List(texts []string) []string { return append([]string{}, texts...) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
