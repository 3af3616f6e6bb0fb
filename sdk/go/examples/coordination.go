package main

import (
	"context"
	"errors"
	"fmt"

	"ringfort.example/ringfort"
)

// transfer moves an amount between two accounts. With a bound it needs no read, so two transfers never conflict.
func transfer(ctx context.Context, client *ringfort.Client) error {
	if _, err := client.Put(ctx, "account/1", []byte("100")); err != nil {
		return err
	}
	results, err := client.Txn(ctx, nil, []ringfort.Op{
		ringfort.OpIncrement("account/1", -30, ringfort.Min(0)),
		ringfort.OpIncrement("account/2", 30),
	})
	if err != nil {
		return err
	}
	fmt.Printf("transfer: %d and %d\n", results[0].Number, results[1].Number)
	return nil
}

// lock writes a report under a lock. The context stops the work if the lock is lost, and the check keeps a late write out.
func lock(ctx context.Context, client *ringfort.Client) (err error) {
	held, err := client.Lock(ctx, "locks/report", ringfort.LockOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, held.Release(ctx)) }()
	if _, err := client.Txn(held.Context(), []ringfort.Check{held.Check()}, []ringfort.Op{ringfort.OpPut("report", []byte("done"))}); err != nil {
		return err
	}
	report, _, err := client.Get(ctx, "report")
	if err == nil {
		fmt.Printf("lock: the report is %s\n", report.Value)
	}
	return err
}

// leaderElection lets two candidates lead in turn. Each would be a process of its own.
func leaderElection(ctx context.Context, client *ringfort.Client) error {
	var leaders [][]byte
	for _, address := range []string{"host-a:8080", "host-b:8080"} {
		// This waits while another candidate leads. A leader serves until leadership.Context() ends.
		leadership, err := client.Elect(ctx, "scheduler/leader", []byte(address), ringfort.LockOptions{})
		if err != nil {
			return err
		}
		leader, _, err := client.Leader(ctx, "scheduler/leader")
		if err := errors.Join(err, leadership.Release(ctx)); err != nil {
			return err
		}
		leaders = append(leaders, leader)
	}
	fmt.Printf("leader election: %s, then %s\n", leaders[0], leaders[1])
	return nil
}
