package ringfort

import (
	"encoding/base64"
	"strconv"
	"time"
)

const (
	keyBytesMax   = 4096
	valueBytesMax = 8 << 20
)

// Op is an operation of a batch or a transaction. It has its own copy of its value. If an argument is refused, the call that takes it fails.
type Op struct {
	kind opKind
	key  string
	// encoded is the JSON behind the key. The key is encoded later, because the client adds its prefix.
	encoded []byte
	// options holds those that belong to the request. They come only from the methods of Client.
	options chosen
	err     *Error
}

type opKind string

const (
	opGet       opKind = "get"
	opPut       opKind = "put"
	opDelete    opKind = "delete"
	opIncrement opKind = "increment"
	opExpire    opKind = "expire"
	opPublish   opKind = "publish"
	opAppend    opKind = "append"
)

// OpGet is the operation of [Client.Get].
func OpGet(key string) Op {
	return newOp(opGet, key, nil, "", nil, 0)
}

// OpPut is the operation of [Client.Put].
func OpPut(key string, value []byte, options ...Option) Op {
	return newOp(opPut, key, value, "", options, takesCondition|takesTTL|takesKeepTTL)
}

// OpDelete is the operation of [Client.Delete].
func OpDelete(key string, options ...Option) Op {
	return newOp(opDelete, key, nil, "", options, takesCondition)
}

// OpIncrement is the operation of [Client.Increment].
func OpIncrement(key string, by int64, options ...Option) Op {
	return newOp(opIncrement, key, nil, `,"by":"`+strconv.FormatInt(by, 10)+`"`, options, takesCondition|takesTTL|takesMin|takesMax)
}

// OpExpire is the operation of [Client.Expire].
func OpExpire(key string, ttl time.Duration, options ...Option) Op {
	return newOp(opExpire, key, nil, "", append([]Option{TTL(ttl)}, options...), takesCondition|takesTTL)
}

// OpPersist is the operation of [Client.Persist].
func OpPersist(key string, options ...Option) Op {
	return newOp(opExpire, key, nil, `,"ttl":"none"`, options, takesCondition)
}

// OpPublish is the operation of [Client.Publish].
func OpPublish(channel string, value []byte, options ...Option) Op {
	return newOp(opPublish, channel, value, "", options, 0)
}

// OpAppend is the operation of [Stream.Append].
func OpAppend(stream string, value []byte, options ...Option) Op {
	return newOp(opAppend, stream, value, "", options, takesTTL|takesDelay)
}

func newOp(kind opKind, key string, value []byte, members string, options []Option, allowed optionKind) Op {
	op := Op{kind: kind, key: key}
	if op.err = checkKey(key); op.err != nil {
		return op
	}
	if value == nil && (kind == opPut || kind == opAppend) {
		// A get of an absent key and a listing without values return nil, whereas a stored empty value is never nil.
		op.err = invalid("the value is nil; write []byte{} to store an empty value")
		return op
	}
	if op.err = checkValue(value); op.err != nil {
		return op
	}
	if op.options, op.err = choose(options, allowed|takesIdempotencyKey); op.err != nil {
		return op
	}
	text := make([]byte, 0, 24+len(value)*4/3+len(members)+len(op.options.members))
	if kind == opPut || kind == opPublish || kind == opAppend {
		text = base64.StdEncoding.AppendEncode(append(text, `","value_b64":"`...), value)
	}
	op.encoded = append(append(append(append(text, '"'), members...), op.options.members...), '}')
	return op
}

func (op Op) writes() bool { return op.kind != opGet }

// opBytes estimates the size of an operation in a request.
func (c *Client) opBytes(op Op) int {
	return 32 + (len(c.prefix)+len(op.key))*4/3 + len(op.encoded)
}

// checkOps returns the first refusal among the operations of a batch or a transaction.
func checkOps(ops []Op) *Error {
	for i, op := range ops {
		var err Error
		switch {
		case op.err != nil:
			err = *op.err
		case op.encoded == nil:
			err = *invalid("an Op is empty; create it with a function such as OpPut")
		case op.options.idempotencyKey != "":
			err = *invalid("an idempotency key belongs to the call, not to one of its operations")
		default:
			continue
		}
		err.FailedOp, err.Key = &i, op.key
		return &err
	}
	return nil
}

// encodeOps completes a JSON object that head begins.
func (c *Client) encodeOps(head string, ops []Op) []byte {
	size := len(head) + 16
	for _, op := range ops {
		size += c.opBytes(op)
	}
	body := append(append(make([]byte, 0, size), head...), `"ops":[`...)
	for i, op := range ops {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(append(append(body, `{"op":"`...), op.kind...), `","key_b64":"`...)
		body = append(base64.StdEncoding.AppendEncode(body, []byte(c.prefix+op.key)), op.encoded...)
	}
	return append(body, "]}"...)
}

func checkKey(key string) *Error {
	switch {
	case key == "":
		return invalid("a key or name cannot be empty")
	case len(key) > keyBytesMax:
		return newError(ErrTooLarge, "a key or name has %d bytes; the limit is %d", len(key), keyBytesMax)
	}
	return nil
}

func checkValue(value []byte) *Error {
	if len(value) > valueBytesMax {
		return newError(ErrTooLarge, "a value has %d bytes; the limit is %d", len(value), valueBytesMax)
	}
	return nil
}
