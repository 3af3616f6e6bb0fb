package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"ringfort.example/ringfort"
)

// operation is also a check.
type operation struct {
	Op         string
	Key, Value []byte
	TTLMs      *int64  `json:"ttl_ms"`
	DelayMs    *int64  `json:"delay_ms"`
	KeepTTL    bool    `json:"keep_ttl"`
	By         int64   `json:"by,string"`
	Min        *int64  `json:"min,string"`
	Max        *int64  `json:"max,string"`
	IfVersion  *uint64 `json:"if_version"`
	IfExists   *bool   `json:"if_exists"`
	IfValue    []byte  `json:"if_value"`
}

func duration(milliseconds *int64) time.Duration {
	if milliseconds == nil {
		return 0
	}
	return time.Duration(*milliseconds) * time.Millisecond
}

func (o operation) options() (options []ringfort.Option) {
	if o.IfVersion != nil {
		options = append(options, ringfort.IfVersion(*o.IfVersion))
	}
	if o.IfExists != nil {
		options = append(options, ringfort.IfExists(*o.IfExists))
	}
	if o.IfValue != nil {
		options = append(options, ringfort.IfValue(o.IfValue))
	}
	if o.TTLMs != nil && o.Op != "expire" {
		options = append(options, ringfort.TTL(duration(o.TTLMs)))
	}
	if o.DelayMs != nil {
		options = append(options, ringfort.Delay(duration(o.DelayMs)))
	}
	if o.KeepTTL {
		options = append(options, ringfort.KeepTTL())
	}
	if o.Min != nil {
		options = append(options, ringfort.Min(*o.Min))
	}
	if o.Max != nil {
		options = append(options, ringfort.Max(*o.Max))
	}
	return options
}

func (c *command) options() (options []ringfort.Option) {
	if c.IdempotencyKey != "" {
		options = append(options, ringfort.IdempotencyKey(c.IdempotencyKey))
	}
	if c.Stale {
		options = append(options, ringfort.Stale())
	}
	if c.Atomic {
		options = append(options, ringfort.Atomic())
	}
	return options
}

func (c *command) ops() []ringfort.Op {
	ops := make([]ringfort.Op, len(c.Ops))
	for i, o := range c.Ops {
		switch key, options := string(o.Key), o.options(); {
		case o.Op == "get":
			ops[i] = ringfort.OpGet(key)
		case o.Op == "put":
			ops[i] = ringfort.OpPut(key, o.Value, options...)
		case o.Op == "delete":
			ops[i] = ringfort.OpDelete(key, options...)
		case o.Op == "increment":
			ops[i] = ringfort.OpIncrement(key, o.By, options...)
		case o.Op == "expire" && o.TTLMs == nil:
			ops[i] = ringfort.OpPersist(key, options...)
		case o.Op == "expire":
			ops[i] = ringfort.OpExpire(key, duration(o.TTLMs), options...)
		case o.Op == "publish":
			ops[i] = ringfort.OpPublish(key, o.Value, options...)
		case o.Op == "append":
			ops[i] = ringfort.OpAppend(key, o.Value, options...)
		}
	}
	return ops
}

func effect(op string, r ringfort.Result) any {
	switch {
	case r.Err != nil:
		return object{"error": describe(r.Err)}
	case op == "get" && !r.Found:
		return nil
	case op == "get" && r.TTL > 0:
		return object{"value": r.Value, "version": r.Version, "ttl_ms": r.TTL.Milliseconds()}
	case op == "get":
		return object{"value": r.Value, "version": r.Version}
	case op == "delete":
		return object{"deleted": r.Found}
	case op == "increment":
		return object{"number": strconv.FormatInt(r.Number, 10)}
	case op == "append":
		return object{"id": r.ID}
	}
	return object{"version": r.Version}
}

func (c *command) effects(results []ringfort.Result, err error) (any, error) {
	effects := make([]any, len(results))
	for i, result := range results {
		effects[i] = effect(c.Ops[i].Op, result)
	}
	return effects, err
}

func call(ctx context.Context, client *ringfort.Client, c *command) (_ any, err error) {
	var r ringfort.Result
	switch o, key, options := c.Op, string(c.Op.Key), append(c.Op.options(), c.options()...); {
	case o.Op == "get":
		r.Item, r.Found, err = client.Get(ctx, key, options...)
	case o.Op == "put":
		r.Version, err = client.Put(ctx, key, o.Value, options...)
	case o.Op == "delete":
		r.Found, err = client.Delete(ctx, key, options...)
	case o.Op == "increment":
		r.Number, err = client.Increment(ctx, key, o.By, options...)
	case o.Op == "expire" && o.TTLMs == nil:
		r.Version, err = client.Persist(ctx, key, options...)
	case o.Op == "expire":
		r.Version, err = client.Expire(ctx, key, duration(o.TTLMs), options...)
	case o.Op == "publish":
		r.Version, err = client.Publish(ctx, key, o.Value, options...)
	case o.Op == "append":
		r.ID, err = client.Stream(key).Append(ctx, o.Value, options...)
	default:
		err = errors.New("the operation is unknown")
	}
	return effect(c.Op.Op, r), err
}

func batch(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	return c.effects(client.Batch(ctx, c.ops(), c.options()...))
}

func txn(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	var checks []ringfort.Check
	for _, check := range c.Checks {
		for _, condition := range check.options() {
			checks = append(checks, ringfort.Check{Key: string(check.Key), If: condition})
		}
	}
	return c.effects(client.Txn(ctx, checks, c.ops(), c.options()...))
}

func itemObject(item ringfort.Item) object {
	return object{"key": []byte(item.Key), "value": item.Value, "version": item.Version}
}

func scan(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	var start []byte
	if c.Start != nil {
		if err := json.Unmarshal(c.Start, &start); err != nil {
			return nil, err
		}
	}
	return collect(client.Scan(ctx, ringfort.ScanOptions{
		Prefix: string(c.Prefix), Start: string(start), End: string(c.End), Reverse: c.Reverse, KeysOnly: c.KeysOnly, PageSize: c.PageSize,
	}), itemObject)
}

func count(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	return client.Count(ctx, string(c.Prefix))
}

func deletePrefix(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	return client.DeletePrefix(ctx, string(c.Prefix), c.options()...)
}

func update(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	return client.Update(ctx, string(c.Key), func(value []byte, _ bool) ([]byte, error) {
		switch {
		case c.ReturnsNothing:
			return nil, nil
		case c.Suffix == nil:
			return nil, ringfort.DeleteKey
		}
		return bytes.Join([][]byte{value, c.Suffix}, nil), nil
	})
}

var errTooLittle = errors.New("the account has too little")

func transfer(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	source, sourceErr := base64.StdEncoding.DecodeString(c.From)
	amount, amountErr := c.Amount.Int64()
	if err := errors.Join(sourceErr, amountErr); err != nil {
		return nil, err
	}
	from, to, options := string(source), string(c.To), operation{KeepTTL: c.KeepTTL}.options()
	err := client.Transact(ctx, func(tx *ringfort.Tx) error {
		values, err := tx.GetMany(ctx, from, to)
		if err != nil {
			return err
		}
		has, fromErr := strconv.ParseInt(string(values[from]), 10, 64)
		other, toErr := strconv.ParseInt(string(values[to]), 10, 64)
		if err := errors.Join(fromErr, toErr); err != nil {
			return err
		}
		if has < amount {
			return errTooLittle
		}
		tx.Put(from, strconv.AppendInt(nil, has-amount, 10), options...)
		tx.Put(to, strconv.AppendInt(nil, other+amount, 10), options...)
		return nil
	})
	if err == errTooLittle {
		return false, nil
	}
	return true, err
}
