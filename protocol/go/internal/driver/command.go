package main

import (
	"context"
	"time"

	"featuregrid.local/featuregrid"
)

// command has the fields of all commands.
type command struct {
	Do            string
	TimeoutMillis int64 `json:"timeout_ms"`
	Traceparent   string

	Addresses                   []string
	CA, Certificate, Key, Token string
	TokenFile                   string `json:"token_file"`
	Discover                    bool

	Features       []string
	Service        string
	Keys           map[string]any
	Request        map[string][]taggedValue
	AsOfMicros     *int64            `json:"as_of_micros"`
	AtLeast        featuregrid.Token `json:"at_least"`
	Threads, Reads int
	DecisionID     string `json:"decision_id"`
	WithSpine      bool   `json:"with_spine"`

	Source, Payload string
	Views           []string
	AllFeatures     bool `json:"all_features"`

	Values   []cannedValue
	Services map[string][]string
}

type traceparentKey struct{}

func (c command) context() (context.Context, context.CancelFunc) {
	ctx := context.WithValue(context.Background(), traceparentKey{}, c.Traceparent)
	return context.WithTimeout(ctx, time.Duration(c.TimeoutMillis)*time.Millisecond)
}

func (c command) readRequest() featuregrid.ReadRequest {
	request := featuregrid.ReadRequest{Features: c.Features, Service: c.Service, Keys: c.Keys, AtLeast: c.AtLeast}
	request.DecisionID, request.WithSpine = c.DecisionID, c.WithSpine
	request.RequestByRow = map[string]any{}
	for name, values := range c.Request {
		request.RequestByRow[name] = plainValues(values)
	}
	if c.AsOfMicros != nil {
		request.AsOf = time.UnixMicro(*c.AsOfMicros)
	}
	return request
}

func (c command) pushRequest() featuregrid.PushRequest {
	request := featuregrid.PushRequest{
		Source:      c.Source,
		Payload:     []byte(c.Payload),
		Views:       c.Views,
		Service:     c.Service,
		AllFeatures: c.AllFeatures,
		DecisionID:  c.DecisionID,
		WithSpine:   c.WithSpine,
		Request:     map[string]any{},
	}
	for name, values := range c.Request {
		request.Request[name] = plainValues(values)[0]
	}
	return request
}

// taggedValue has one field, or none for null.
type taggedValue struct {
	Int       *int64 `json:",string"`
	Timestamp *int64 `json:",string"`
	Decimal   *featuregrid.Decimal
	Float     *float64
	Bool      *bool
	Text      *string
	List      []taggedValue
	Vector    []float32
}

func plainValues(values []taggedValue) []any {
	plain := make([]any, len(values))
	for i, v := range values {
		switch {
		case v.Int != nil:
			plain[i] = v.Int
		case v.Timestamp != nil:
			plain[i] = time.UnixMicro(*v.Timestamp)
		case v.Decimal != nil:
			plain[i] = v.Decimal
		case v.Float != nil:
			plain[i] = v.Float
		case v.Bool != nil:
			plain[i] = v.Bool
		case v.Text != nil:
			plain[i] = v.Text
		case v.List != nil:
			plain[i] = plainValues(v.List)
		case v.Vector != nil:
			plain[i] = v.Vector
		}
	}
	return plain
}
