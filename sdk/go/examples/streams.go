package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"ringfort.example/ringfort"
)

// jobQueue gets a job again after its handler has failed.
func jobQueue(ctx context.Context, client *ringfort.Client) error {
	jobs := client.Stream("jobs")
	if _, err := jobs.Append(ctx, []byte("resize 17"), ringfort.TTL(7*24*time.Hour)); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	options := ringfort.ConsumeOptions{
		Lease:   time.Second,
		OnError: func(job ringfort.Delivery, err error) { log.Printf("job %d will be delivered again: %v", job.ID, err) },
	}
	err := jobs.Consume(ctx, "workers", options, func(_ context.Context, job ringfort.Delivery) error {
		if job.Deliveries == 1 {
			return errors.New("the first try fails in this example")
		}
		fmt.Printf("job queue: %s is done in delivery %d\n", job.Value, job.Deliveries)
		stop()
		return nil
	})
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// outbox appends a message in the transaction that changes the data: both happen, or neither.
func outbox(ctx context.Context, client *ringfort.Client) error {
	if _, err := client.Txn(ctx, nil, []ringfort.Op{
		ringfort.OpPut("order/17", []byte("paid"), ringfort.IfExists(false)),
		ringfort.OpAppend("outbox", []byte("order 17 is paid"), ringfort.TTL(7*24*time.Hour)),
	}); err != nil {
		return err
	}
	page, err := client.Stream("outbox").Read(ctx, ringfort.ReadOptions{})
	for _, message := range page.Messages {
		fmt.Printf("outbox: %s\n", message.Value)
	}
	return err
}
