// Command driver translates the commands of the conformance suite into calls of the SDK. See sdk/conformance.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"

	"ringfort.example/ringfort"
)

type object = map[string]any

// command has the members of all commands.
type command struct {
	ID                      uint64
	Do, Client, Handle, URL string
	Op                      operation
	Ops, Checks             []operation
	IdempotencyKey          string `json:"idempotency_key"`
	Traceparent             string
	Stale, Atomic, Reverse  bool
	Key, Value, Suffix      []byte
	Prefix, End             []byte
	Start                   json.RawMessage // bytes in a scan, and text or a number in configure_group
	Channel, Stream, To     []byte
	ChannelPrefix           []byte `json:"channel_prefix"`
	From, Group, Plain      string
	KeysOnly                bool `json:"keys_only"`
	FailFirst               bool `json:"fail_first"`
	PageSize                int  `json:"page_size"`
	Limit, Callers          int
	Amount                  json.Number
	After                   uint64
	Seconds                 float64
	WaitMs                  *int64 `json:"wait_ms"`
	LeaseMs                 *int64 `json:"lease_ms"`
	TTLMs                   *int64 `json:"ttl_ms"`
	CancelMs                *int64 `json:"cancel_ms"`

	Items          []operation
	Between        *operation
	JSON           any
	Cursor, Binary string
	KeepTTL        bool `json:"keep_ttl"`
	OnChange       bool `json:"on_change"`
	ReturnsNothing bool `json:"returns_nothing"`

	Generation, Keep *uint64
	Before, Message  uint64
	Retain           ringfort.Retention
	Receipts         []string
	IDs              []uint64
	Concurrency      int
	Fails            bool
	IsHeld           bool            `json:"is_held"`
	MaxDeliveries    json.RawMessage `json:"max_deliveries"` // a number, or "none"
	BackoffMs        *int64          `json:"backoff_ms"`
	DelayMs          *int64          `json:"delay_ms"`
	TimeoutMs        *int64          `json:"timeout_ms"`

	Error, How         string
	Jitter             *bool
	Details, Interrupt bool
	IsDeaf             bool `json:"is_deaf"`
	NoOnError          bool `json:"no_on_error"`
	ByValue            bool `json:"by_value"`
	IsWarningHeld      bool `json:"is_warning_held"`
}

type handler func(context.Context, *ringfort.Client, *command) (any, error)

type traceKey struct{}

var (
	clients, handles sync.Map
	outputMutex      sync.Mutex
	output           = json.NewEncoder(os.Stdout)

	handlers = map[string]handler{
		"call": call, "batch": batch, "txn": txn, "scan": scan, "count": count, "delete_prefix": deletePrefix, "update": update,
		"transfer": transfer, "watch": watch, "copy": localCopy, "copied": copied, "lock": lock,
		"fenced_put": fencedPut, "leader": leader, "stop": stop, "puts": puts, "ping": ping, "scan_page": scanPage, "get_many": getMany,
		"put_many": putMany, "put_json": putJSON, "put_unchanged": putUnchanged, "keep_alive": keepAlive, "test_server": testServer,
		"streams": streams, "read": onStream(read), "info": onStream(info), "set_retention": onStream(setRetention), "trim": onStream(trim),
		"configure_group": onStream(configureGroup), "claim": onStream(claim), "ack": onStream(decide), "extend": onStream(decide),
		"release": onStream(decide), "retry": onStream(decide), "discard": onStream(decide), "pending": onStream(listMessages),
		"dead": onStream(listMessages), "waiting": onStream(listMessages), "delayed": onStream(listMessages), "backlog": onStream(listMessages),
		"retry_all": onStream(decideAll), "discard_all": onStream(decideAll), "consume": onStream(consume), "finish": finish,
		"close": func(_ context.Context, client *ringfort.Client, _ *command) (any, error) { return nil, client.Close() },
	}
)

func main() {
	input := json.NewDecoder(os.Stdin)
	for {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() {
			if result, err := run(&c); err != nil {
				described := describe(err)
				if partial := new(ringfort.BatchError); errors.As(err, &partial) {
					described["results"], _ = c.effects(partial.Results, nil)
				}
				write(object{"id": c.ID, "error": described})
			} else {
				write(object{"id": c.ID, "ok": result})
			}
		}()
	}
}

func run(c *command) (any, error) {
	if c.Do == "connect" {
		return nil, connect(c)
	}
	client, err := find[*ringfort.Client](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	handler, isKnown := handlers[c.Do]
	if !isKnown {
		return nil, fmt.Errorf("the command %q is unknown", c.Do)
	}
	return handler(context.WithValue(context.Background(), traceKey{}, c.Traceparent), client, c)
}

func connect(c *command) error {
	options := []ringfort.ClientOption{ringfort.WithPrefix(string(c.Prefix)), ringfort.WithTrace(func(ctx context.Context) (string, string) {
		traceparent, _ := ctx.Value(traceKey{}).(string)
		return traceparent, ""
	})}
	if c.Handle != "" {
		options = append(options, ringfort.WithCallHook(func(call ringfort.CallInfo) {
			event := object{"type": "call", "operation": call.Operation, "latency_ms": call.Latency.Milliseconds(), "attempts": call.Attempts}
			if call.Err != nil {
				event["code"] = describe(call.Err)["code"]
			}
			c.emit(event)
		}))
	}
	client, err := ringfort.New(c.URL, options...)
	if err == nil {
		clients.Store(c.Client, client)
	}
	return err
}

func find[T any](in *sync.Map, name string) (T, error) {
	stored, _ := in.Load(name)
	found, ok := stored.(T)
	if !ok {
		return found, fmt.Errorf("there is no %T named %q", found, name)
	}
	return found, nil
}

func write(line object) {
	outputMutex.Lock()
	defer outputMutex.Unlock()
	if err := output.Encode(line); err != nil {
		log.Fatal(err)
	}
}

func describe(err error) object {
	var own *ringfort.Error
	if !errors.As(err, &own) {
		return object{"code": "driver", "message": err.Error()}
	}
	described := object{
		"code": own.Code, "message": err.Error(), "current_version": own.CurrentVersion, "failed_op": own.FailedOp, "failed_check": own.FailedCheck,
	}
	if own.Key != "" {
		described["key"] = []byte(own.Key)
	}
	if own.CauseName != "" {
		described["cause_name"] = own.CauseName
	}
	if own.Outcome != "" {
		described["outcome"] = own.Outcome
	}
	return described
}
