package ringfort

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// Claim hands messages to one consumer of a group, for a lease. The first claim creates the group.
func (s *Stream) Claim(ctx context.Context, group string, options ClaimOptions) (Claimed, error) {
	claimed, err := s.claim(ctx, group, options)
	return claimed.Claimed, err
}

// wireClaim is the answer to a claim.
type wireClaim struct {
	Claimed
	// BackoffMs is nil if the cluster can neither extend nor release.
	BackoffMs *uint64 `json:"backoff_ms"`
	Missed    uint64  `json:"missed"`
}

func (s *Stream) claim(ctx context.Context, group string, options ClaimOptions) (wireClaim, error) {
	var claimed wireClaim
	query := url.Values{"encoding": {"base64"}}
	setUnlessZero(query, "limit", options.Limit)
	if options.Lease < 0 {
		return claimed, s.errNegative("lease")
	} else if options.Lease > 0 {
		query.Set("lease", milliseconds(options.Lease))
	}
	decode := decodeInto(&claimed, func() bool { return claimed.Deliveries != nil })
	r := &request{operation: "claim", method: http.MethodPost, target: "/claim?" + query.Encode(), effect: repeatable, decode: decode}
	err := s.execute(ctx, r, options.Wait, group)
	return claimed, err
}

// Ack ends deliveries, and reports for each receipt whether it was valid. It is not if its message was claimed again, or if an earlier
// attempt has acknowledged it.
func (s *Stream) Ack(ctx context.Context, group string, receipts ...string) ([]bool, error) {
	v := s.ack(ctx, group, receipts)
	return v.accepted, v.err
}

func (s *Stream) ack(ctx context.Context, group string, receipts []string) verdicts {
	return s.decide(ctx, group, "ack", map[string]any{"receipts": receipts}, len(receipts), ErrPreconditionFailed)
}

// Extend lets leases end this long from now, and reports for each receipt whether it was valid. Zero means 30 s. The receipts stay valid.
func (s *Stream) Extend(ctx context.Context, group string, lease time.Duration, receipts ...string) ([]bool, error) {
	body := map[string]any{"receipts": receipts}
	if lease < 0 {
		return nil, s.errNegative("lease")
	} else if lease > 0 {
		body["lease"] = milliseconds(lease)
	}
	v := s.decide(ctx, group, "extend", body, len(receipts), ErrPreconditionFailed)
	return v.accepted, v.err
}

// Release gives messages back, to be delivered again after the group's backoff. A message in its last allowed delivery becomes dead.
// The result is as in [Stream.Ack].
func (s *Stream) Release(ctx context.Context, group string, receipts ...string) ([]bool, error) {
	v := s.decide(ctx, group, "release", map[string]any{"receipts": receipts}, len(receipts), ErrPreconditionFailed)
	return v.accepted, v.err
}

// ReleaseAfter is [Stream.Release] with a delay in place of the group's backoff. Zero means at once.
func (s *Stream) ReleaseAfter(ctx context.Context, group string, delay time.Duration, receipts ...string) ([]bool, error) {
	if delay < 0 {
		return nil, s.errNegative("delay")
	}
	v := s.decide(ctx, group, "release", map[string]any{"receipts": receipts, "delay": milliseconds(delay)}, len(receipts), ErrPreconditionFailed)
	return v.accepted, v.err
}

// verdicts is the answer to a request with a list of receipts or ids.
type verdicts struct {
	accepted []bool
	// hadDoubt means that an earlier attempt may be the reason for a refusal.
	hadDoubt bool
	err      error
}

// decide posts a list to a route of a group. A result with the code refusal is not an error.
func (s *Stream) decide(ctx context.Context, group, route string, body map[string]any, count int, refusal Code) verdicts {
	if count == 0 {
		return verdicts{}
	}
	var answer struct{ Results []wireResult }
	decode := decodeInto(&answer, func() bool { return len(answer.Results) == count })
	r := &request{operation: route, method: http.MethodPost, target: "/" + route, decode: decode}
	if err := s.write(ctx, r, body, group); err != nil {
		return verdicts{err: err}
	}
	accepted := make([]bool, count)
	for i, result := range answer.Results {
		if accepted[i] = result.Status == http.StatusOK; !accepted[i] && result.Code != refusal {
			return verdicts{err: result.failure(nil).err.withOutcome(true, true).withKey(s.name)}
		}
	}
	return verdicts{accepted: accepted, hadDoubt: r.hadDoubt}
}
