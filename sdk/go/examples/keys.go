package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"ringfort.example/ringfort"
)

// session is stored with a time to live, which each visit extends.
func session(ctx context.Context, client *ringfort.Client) error {
	type data struct {
		User  string `json:"user"`
		Theme string `json:"theme,omitempty"`
	}
	const key = "session/7f3a"
	if _, err := client.PutJSON(ctx, key, data{User: "ada"}, ringfort.TTL(30*time.Minute)); err != nil {
		return err
	}
	if _, err := client.Expire(ctx, key, 30*time.Minute); err != nil {
		return err
	}
	// This put fails if the session has ended.
	if _, err := client.PutJSON(ctx, key, data{"ada", "dark"}, ringfort.KeepTTL()); err != nil {
		return err
	}
	var stored data
	if _, _, err := client.GetJSON(ctx, key, &stored); err != nil {
		return err
	}
	if _, err := client.Delete(ctx, key); err != nil {
		return err
	}
	state := "goes on"
	if _, err := client.Expire(ctx, key, 30*time.Minute); errors.Is(err, ringfort.ErrKeyNotFound) {
		state = "has ended"
	} else if err != nil {
		return err
	}
	fmt.Printf("session: %s has the theme %s, then it %s\n", stored.User, stored.Theme, state)
	return nil
}

// counter counts a visit once, also if the program repeats the call.
func counter(ctx context.Context, client *ringfort.Client) (err error) {
	var visits int64
	for range 2 {
		if visits, err = client.Increment(ctx, "visits", 1, ringfort.IdempotencyKey("visit-7f3a")); err != nil {
			return err
		}
	}
	fmt.Printf("counter: %d after a repeated increment\n", visits)
	return nil
}

// rateLimiter allows two calls a minute. The first call opens the window.
func rateLimiter(ctx context.Context, client *ringfort.Client) error {
	var verdicts []string
	for range 3 {
		switch _, err := client.Increment(ctx, "limit/ada", 1, ringfort.Max(2), ringfort.TTL(time.Minute)); {
		case err == nil:
			verdicts = append(verdicts, "allowed")
		case errors.Is(err, ringfort.ErrPreconditionFailed):
			verdicts = append(verdicts, "refused")
		default:
			return err
		}
	}
	fmt.Println("rate limiter:", strings.Join(verdicts, ", "))
	return nil
}

// serviceRegistry lists the instances that were alive in the last 30 s.
func serviceRegistry(ctx context.Context, client *ringfort.Client) (err error) {
	// The client renews the key until Close deletes it. The key of an instance that dies expires.
	registration, err := client.KeepAlive(ctx, "services/api/1", []byte("10.0.0.7:8080"), 30*time.Second)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, registration.Close()) }()
	for item, err := range client.Scan(ctx, ringfort.ScanOptions{Prefix: "services/api/"}) {
		if err != nil {
			return err
		}
		fmt.Printf("service registry: %s\n", item.Value)
	}
	return nil
}
