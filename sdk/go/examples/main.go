// Command examples runs the recipes against RINGFORT_URL. It expects an empty cluster.
package main

import (
	"context"
	"log"

	"ringfort.example/ringfort"
)

func main() {
	client, err := ringfort.New("")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for _, recipe := range []func(context.Context, *ringfort.Client) error{
		session, counter, rateLimiter, serviceRegistry, featureFlags, cache, jobQueue, outbox, transfer, lock, leaderElection,
	} {
		if err := recipe(context.Background(), client); err != nil {
			log.Fatal(err)
		}
	}
}
