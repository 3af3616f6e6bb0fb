package ringfort

import (
	"encoding/base64"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Option changes an operation or a call. One that does not apply there, is given twice, or is the zero value fails with
// [ErrInvalidArgument].
type Option struct {
	kind   optionKind
	name   string
	member string // the JSON that it adds, with a leading comma
	text   string // the idempotency key, or the greatest staleness
	err    *Error
}

// optionKind is a set of bits. Options of one kind exclude each other.
type optionKind uint

const (
	takesCondition optionKind = 1 << iota
	takesTTL
	takesKeepTTL
	takesMin
	takesMax
	takesIdempotencyKey
	takesStale
	takesMaxStaleness
	takesAtomic
	takesDelay
)

// TTL gives a time to live to a put, an append, or a key that an increment creates. It is rounded up to milliseconds.
func TTL(ttl time.Duration) Option {
	if ttl <= 0 {
		return Option{err: invalid("a time to live must be above zero")}
	}
	return Option{kind: takesTTL, name: "TTL", member: `,"ttl":"` + milliseconds(ttl) + `"`}
}

// KeepTTL lets a put leave the deadline of its key as it is. Otherwise a put without [TTL] removes it.
//
// Without a condition, the put fails with [ErrKeyNotFound] if the key is absent, so a key that has expired does not return for
// ever. In a transaction, a check of the same key counts as a condition.
func KeepTTL() Option {
	return Option{kind: takesTTL | takesKeepTTL, name: "KeepTTL", member: `,"ttl":"keep"`}
}

// Delay keeps an appended message from all consumer groups for this time. Plain reads see the message at once. The delay must be
// shorter than the message's [TTL]. Zero means no delay.
func Delay(delay time.Duration) Option {
	option := Option{kind: takesDelay, name: "Delay"}
	if delay < 0 {
		option.err = invalid("a delay cannot be negative")
	} else if delay > 0 {
		option.member = `,"delay":"` + milliseconds(delay) + `"`
	}
	return option
}

// IfUnchanged is the condition that the key is still as [Client.Get] has returned it: at the item's version, or absent if the get has
// not found the key.
func IfUnchanged(item Item) Option {
	option := IfVersion(item.Version)
	option.name = "IfUnchanged"
	return option
}

// IfVersion is the condition that the key is at this version. 0 means that it is absent.
func IfVersion(version uint64) Option {
	return Option{kind: takesCondition, name: "IfVersion", member: `,"if_version":` + strconv.FormatUint(version, 10)}
}

// IfExists is the condition that the key exists, or with false that it is absent.
func IfExists(exists bool) Option {
	return Option{kind: takesCondition, name: "IfExists", member: `,"if_exists":` + strconv.FormatBool(exists)}
}

// IfValue is the condition that the key exists with this value. A nil value is refused; the empty value is []byte{}.
func IfValue(value []byte) Option {
	if value == nil {
		return Option{err: invalid("the value of IfValue is nil; use IfUnchanged(item), which also covers an absent key, or []byte{} for an empty value")}
	}
	if err := checkValue(value); err != nil {
		return Option{err: err}
	}
	return Option{kind: takesCondition, name: "IfValue", member: `,"if_value_b64":"` + base64.StdEncoding.EncodeToString(value) + `"`}
}

// Min lets an increment fail with [ErrPreconditionFailed] if its result would be lower.
func Min(bound int64) Option {
	return Option{kind: takesMin, name: "Min", member: `,"min":"` + strconv.FormatInt(bound, 10) + `"`}
}

// Max lets an increment fail with [ErrPreconditionFailed] if its result would be higher.
func Max(bound int64) Option {
	return Option{kind: takesMax, name: "Max", member: `,"max":"` + strconv.FormatInt(bound, 10) + `"`}
}

// IdempotencyKey makes it safe for the program to repeat a call: for 10 minutes, a repetition gets the first answer. The key has 1 to 64
// visible ASCII characters. It belongs to a call, not to an [Op]. The client's own retries do not need it.
func IdempotencyKey(key string) Option {
	if key == "" || len(key) > 64 || strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return Option{err: invalid("an idempotency key has 1 to 64 visible ASCII characters")}
	}
	return Option{kind: takesIdempotencyKey, name: "IdempotencyKey", text: key}
}

// Stale lets any replica answer [Client.Get], [Client.Scan] or [Client.Count] from its own state.
func Stale() Option {
	return Option{kind: takesStale, name: "Stale"}
}

// MaxStaleness limits the age of the state that answers with [Stale]. If no replica qualifies, the call fails with [ErrUnavailable].
func MaxStaleness(age time.Duration) Option {
	if age <= 0 {
		return Option{err: invalid("the greatest staleness must be above zero")}
	}
	return Option{kind: takesMaxStaleness, name: "MaxStaleness", text: milliseconds(age)}
}

// Atomic makes all operations of [Client.Batch] take effect at one point, or none. Their keys need the same hash tag.
func Atomic() Option {
	return Option{kind: takesAtomic, name: "Atomic"}
}

// chosen is a list of options that has been checked.
type chosen struct {
	kinds          optionKind
	members        string
	idempotencyKey string
	maxStaleness   string
}

func choose(options []Option, allowed optionKind) (chosen, *Error) {
	var c chosen
	for _, option := range options {
		switch {
		case option.err != nil:
			return c, option.err
		case option.kind == 0:
			return c, invalid("an Option is empty; leave it out, or create it with a function such as IfUnchanged")
		case option.kind&^allowed != 0:
			return c, invalid("the option %s does not apply here", option.name)
		case option.kind&c.kinds != 0:
			return c, invalid("the option %s contradicts an earlier one", option.name)
		}
		c.kinds |= option.kind
		c.members += option.member
		if option.kind == takesMaxStaleness {
			c.maxStaleness = option.text
		} else {
			c.idempotencyKey += option.text
		}
	}
	return c, nil
}

// consistency returns the query for the options of a read. It is empty unless the read is stale.
func consistency(options []Option) (url.Values, *Error) {
	c, err := choose(options, takesStale|takesMaxStaleness)
	if err == nil && c.kinds == takesMaxStaleness {
		err = invalid("the option MaxStaleness needs Stale")
	}
	query := url.Values{}
	if c.kinds&takesStale != 0 {
		query.Set("consistency", "stale")
	}
	setUnlessZero(query, "max_staleness", c.maxStaleness)
	return query, err
}
