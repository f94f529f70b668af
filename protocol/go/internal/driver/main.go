// The driver lets tests/scenarios/clients use the client. It answers each line of JSON with one line.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"

	"featuregrid.local/featuregrid"
	"featuregrid.local/featuregrid/internal/cases"
)

type driver struct {
	client    *featuregrid.Client
	store     featuregrid.Store // The client or a fake.
	addresses []string
	load      *load
}

func main() {
	var d driver
	input := json.NewDecoder(os.Stdin)
	input.UseNumber()
	for input.More() {
		c := command{Discover: true, TimeoutMillis: 30_000}
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		answer, err := d.run(c)
		if err != nil {
			failure := cases.Error(err)
			if c.Do == "push" {
				failure["outcome"] = featuregrid.OutcomeOf(err).String()
			}
			answer = cases.Object{"error": failure}
		}
		if err := json.NewEncoder(os.Stdout).Encode(answer); err != nil {
			log.Fatal(err)
		}
	}
}

func (d *driver) run(c command) (cases.Object, error) {
	switch c.Do {
	case "connect":
		return cases.Object{}, d.connect(c)
	case "fake":
		d.store = newFake(c)
		return cases.Object{}, nil
	case "read":
		return d.read(c)
	case "push":
		return d.push(c)
	case "start":
		d.load = startLoad(c.Threads, func() (cases.Object, error) { return d.read(c) })
		return cases.Object{}, nil
	case "progress":
		return d.load.progress(), nil
	case "stop":
		d.load.stop()
		return d.load.progress(), nil
	case "measure":
		return d.measure(c)
	}
	return nil, fmt.Errorf("unknown command %q", c.Do)
}

func (d *driver) connect(c command) (err error) {
	if d.client != nil {
		d.client.Close()
	}
	config := featuregrid.Config{
		Addresses:        c.Addresses,
		DisableDiscovery: !c.Discover,
		CAFile:           c.CA,
		CertificateFile:  c.Certificate,
		KeyFile:          c.Key,
		Bearer:           featuregrid.BearerToken(c.Token),
		Traceparent: func(ctx context.Context) string {
			parent, _ := ctx.Value(traceparentKey{}).(string)
			return parent
		},
	}
	if c.TokenFile != "" {
		config.Bearer = featuregrid.BearerFile(c.TokenFile)
	}
	d.addresses = c.Addresses
	d.client, err = featuregrid.New(config)
	d.store = d.client
	return err
}

func (d *driver) read(c command) (cases.Object, error) {
	ctx, cancel := c.context()
	defer cancel()
	batch, err := d.store.Read(ctx, c.readRequest())
	if err != nil {
		return nil, err
	}
	var flags []int
	for _, bits := range batch.FlagMatrix() {
		flags = append(flags, int(bits))
	}
	answer := cases.Batch(batch)
	answer["flag_matrix"] = flags
	answer["is_exact"] = batch.RequireExact() == nil
	answer["missing_request_values"] = cases.List(batch.MissingRequestValues())
	if c.WithSpine {
		answer["spine"], err = batch.Spine()
	}
	return answer, err
}

func (d *driver) push(c command) (cases.Object, error) {
	ctx, cancel := c.context()
	defer cancel()
	result, err := d.store.Push(ctx, c.pushRequest())
	if err != nil {
		return nil, err
	}
	answer := cases.Push(result)
	answer["omitted_views"] = cases.List(result.OmittedViews)
	answer["missing_request_values"] = cases.List(result.After.MissingRequestValues())
	if c.WithSpine {
		answer["spine"], err = result.Before.Spine()
	}
	return answer, err
}
