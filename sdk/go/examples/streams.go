package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"ringfort.example/ringfort"
)

// jobQueue gets a job again after its handler has failed. After five failures, the job would be dead.
func jobQueue(ctx context.Context, client *ringfort.Client) error {
	jobs := client.Stream("jobs")
	if _, err := jobs.ConfigureGroup(ctx, "workers", ringfort.GroupConfig{MaxDeliveries: 5, Backoff: 100 * time.Millisecond}); err != nil {
		return err
	}
	// Finished jobs take no space.
	if err := jobs.SetRetention(ctx, ringfort.RetainUnacknowledged); err != nil {
		return err
	}
	if _, err := jobs.Append(ctx, []byte("resize 17")); err != nil {
		return err
	}
	stop := make(chan struct{})
	config := ringfort.ConsumeOptions{
		Concurrency: 4,
		Stop:        stop,
		OnError:     func(job ringfort.Delivery, err error) { log.Printf("job %d will be delivered again: %v", job.ID, err) },
	}
	return jobs.Consume(ctx, "workers", config, func(_ context.Context, job ringfort.Delivery) error {
		if job.Deliveries == 1 {
			return errors.New("the first try fails in this example")
		}
		fmt.Printf("job queue: %s is done in delivery %d\n", job.Value, job.Deliveries)
		// A service stops at a signal.
		close(stop)
		return nil
	})
}

// outbox appends a message in the transaction that changes the data: both happen, or neither.
func outbox(ctx context.Context, client *ringfort.Client) error {
	if _, err := client.Txn(ctx, nil, []ringfort.Op{
		ringfort.OpPut("order/17", []byte("paid"), ringfort.IfExists(false)),
		ringfort.OpAppend("outbox", []byte("order 17 is paid")),
	}); err != nil {
		return err
	}
	page, err := client.Stream("outbox").Read(ctx, ringfort.ReadOptions{})
	for _, message := range page.Messages {
		fmt.Printf("outbox: %s\n", message.Value)
	}
	return err
}
