package main

import (
	"reflect"

	"featuregrid.local/featuregrid"
	pb "featuregrid.local/featuregrid/featuregridpb"
	"featuregrid.local/featuregrid/featuregridtest"
)

// cannedValue is a number, a bool or a text for the fake.
type cannedValue struct {
	Feature string
	Keys    map[string]any
	Value   taggedValue
	Status  string
	Flags   featuregrid.Flags
}

func newFake(c command) *featuregridtest.Fake {
	fake := new(featuregridtest.Fake)
	for _, canned := range c.Values {
		value := featuregridtest.Value{Status: featuregrid.Status(pb.Status_value[canned.Status]), Flags: canned.Flags}
		if pointer := plainValues([]taggedValue{canned.Value})[0]; pointer != nil {
			value.Data = reflect.ValueOf(pointer).Elem().Interface()
		}
		fake.Set(canned.Feature, canned.Keys, value)
	}
	for name, features := range c.Services {
		fake.SetService(name, features...)
	}
	return fake
}
