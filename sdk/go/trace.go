package ringfort

import (
	"context"
	"regexp"
	"strings"
)

var traceparentSyntax = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]*)?$`)

// TraceFunc returns the W3C trace context of a call's context, or empty strings. Malformed values are not sent.
type TraceFunc func(ctx context.Context) (traceparent, tracestate string)

type trace struct{ parent, state string }

func (c *Client) traceOf(ctx context.Context) trace {
	if c.trace == nil {
		return trace{}
	}
	parent, state := c.trace(ctx)
	if !traceparentSyntax.MatchString(parent) {
		return trace{}
	}
	if len(state) > 512 || strings.ContainsFunc(state, func(r rune) bool { return r < ' ' || r > '~' }) {
		state = ""
	}
	return trace{parent, state}
}

// isSampled reads the lowest bit of the flags.
func (t trace) isSampled() bool {
	return t.parent != "" && strings.Contains("13579bdf", t.parent[54:55])
}
