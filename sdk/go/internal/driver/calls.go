package main

import (
	"context"

	"ringfort.example/ringfort"
	"ringfort.example/ringfort/ringforttest"
)

func ping(ctx context.Context, client *ringfort.Client, _ *command) (any, error) {
	return nil, client.Ping(ctx)
}

func scanPage(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	page, err := client.ScanPage(ctx, ringfort.ScanOptions{Prefix: string(c.Prefix), Reverse: c.Reverse, PageSize: c.Limit}, c.Cursor)
	result := object{"items": convert(page.Items, itemObject)}
	if page.Cursor != "" {
		result["cursor"] = page.Cursor
	}
	return result, err
}

func getMany(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	keys := convert(c.Items, func(o operation) string { return string(o.Key) })
	items, err := client.GetMany(ctx, keys...)
	return convert(keys, func(key string) any {
		item, found := items[key]
		return effect("get", ringfort.Result{Item: item, Found: found})
	}), err
}

func putMany(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	values := map[string][]byte{}
	for _, item := range c.Items {
		values[string(item.Key)] = item.Value
	}
	return nil, client.PutMany(ctx, values, operation{TTLMs: c.TTLMs}.options()...)
}

func putJSON(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	version, err := client.PutJSON(ctx, string(c.Key), c.JSON)
	return object{"version": version}, err
}

func putUnchanged(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	item, _, err := client.Get(ctx, string(c.Key))
	if err == nil && c.Between != nil {
		_, err = call(ctx, client, &command{Op: *c.Between})
	}
	if err != nil {
		return nil, err
	}
	version, err := client.Put(ctx, string(c.Key), c.Value, ringfort.IfUnchanged(item))
	return object{"version": version}, err
}

func keepAlive(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	kept, err := client.KeepAlive(ctx, string(c.Key), c.Value, duration(c.TTLMs))
	if err == nil {
		handles.Store(c.Handle, kept)
	}
	return nil, err
}

func testServer(ctx context.Context, _ *ringfort.Client, c *command) (any, error) {
	server, err := ringforttest.Start(ctx, ringforttest.Options{Binary: c.Binary})
	if err != nil {
		return nil, err
	}
	handles.Store(c.Handle, server)
	return object{"url": server.URL}, nil
}

// convert never returns nil, which would be null in JSON.
func convert[T, U any](elements []T, function func(T) U) []U {
	converted := make([]U, len(elements))
	for i, element := range elements {
		converted[i] = function(element)
	}
	return converted
}
