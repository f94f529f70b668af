// This program reads a feature from the node that you started in the quick start.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"featuregrid.local/featuregrid"
)

func main() {
	client, err := featuregrid.New(featuregrid.Config{Addresses: []string{"127.0.0.1:7450"}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	batch, err := client.Read(ctx, featuregrid.ReadRequest{
		Features: []string{"user_spend"},
		Keys:     map[string]any{"user_id": "u1"},
	})
	if err != nil {
		log.Fatal(err)
	}
	value := batch.Value(0, "spend_24h")
	spend, err := value.Float64()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("spend_24h", spend, value.Status()) // prints: spend_24h 12.5 PRESENT
}
