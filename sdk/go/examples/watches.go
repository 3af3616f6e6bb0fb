package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"ringfort.example/ringfort"
)

// featureFlags reads flags from memory.
func featureFlags(ctx context.Context, client *ringfort.Client) error {
	if _, err := client.Put(ctx, "flags/dark", []byte("off")); err != nil {
		return err
	}
	flags, err := client.LocalCopy(ctx, "flags/")
	if err != nil {
		return err
	}
	defer flags.Close()
	changed := flags.Changed()
	before, _ := flags.Get("flags/dark")
	if _, err := client.Put(ctx, "flags/dark", []byte("on")); err != nil {
		return err
	}
	<-changed
	after, _ := flags.Get("flags/dark")
	fmt.Printf("feature flags: dark is %s, then %s\n", before.Value, after.Value)
	return flags.Err()
}

// cache keeps values until a watch reports their change. A real one also limits its size.
func cache(ctx context.Context, client *ringfort.Client) error {
	if _, err := client.Put(ctx, "price/pear", []byte("1")); err != nil {
		return err
	}
	watch, err := client.Watch(ctx, "price/", ringfort.WatchOptions{Prefix: true, KeysOnly: true})
	if err != nil {
		return err
	}
	defer watch.Close()
	prices := &watchedCache{client: client, entries: map[string]*cacheEntry{}, confirmed: time.Now()}
	first, err := prices.get(ctx, "price/pear")
	if err != nil {
		return err
	}
	second, err := prices.get(ctx, "price/pear")
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, "price/pear", []byte("2")); err != nil {
		return err
	}
	// A service runs this loop in a goroutine, without the break.
	for event, err := range watch.Events() {
		if err != nil {
			return err
		}
		if prices.handle(event); event.Key == "price/pear" {
			break
		}
	}
	third, err := prices.get(ctx, "price/pear")
	if err == nil {
		fmt.Printf("cache: %s, %s, %s\n", first, second, third)
	}
	return err
}

type watchedCache struct {
	client    *ringfort.Client
	mu        sync.Mutex
	entries   map[string]*cacheEntry
	confirmed time.Time
}

type cacheEntry struct {
	value    []byte
	isFilled bool
}

// get returns the value behind the word hit or miss.
func (c *watchedCache) get(ctx context.Context, key string) (string, error) {
	c.mu.Lock()
	if entry := c.entries[key]; entry != nil && entry.isFilled && time.Since(c.confirmed) < 10*time.Second {
		defer c.mu.Unlock()
		return "hit " + string(entry.value), nil
	}
	// The entry exists before the get. A change meanwhile removes it, so a slow get cannot bring an old value back.
	entry := &cacheEntry{}
	c.entries[key] = entry
	c.mu.Unlock()
	item, _, err := c.client.Get(ctx, key)
	c.mu.Lock()
	defer c.mu.Unlock()
	entry.value, entry.isFilled = item.Value, err == nil
	return "miss " + string(item.Value), err
}

func (c *watchedCache) handle(event ringfort.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch event.Type {
	case ringfort.EventProgress:
		c.confirmed = time.Now().Add(-event.Behind)
	case ringfort.EventReset:
		clear(c.entries)
	case ringfort.EventPut, ringfort.EventDelete, ringfort.EventExpire:
		delete(c.entries, event.Key)
	}
}
