package ringfort

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// errorBytesMax is the length of an error's text that the servers keep.
const errorBytesMax = 1024

// Claimed is the result of [Stream.Claim].
type Claimed struct {
	Deliveries []Delivery `json:"items"`
	// Expired has the ids of messages that have expired without an acknowledgement.
	Expired []uint64 `json:"expired"`
	// Full means that there are no deliveries because the group is at its limit of 1,000 pending messages.
	Full bool `json:"full"`
	// Missed is as in [GroupDetails].
	Missed uint64 `json:"missed"`
	// Generation is as in [Page]. Only a claim with deliveries has it.
	Generation uint64 `json:"generation"`
	// KeepsErrors is true if there are deliveries: their release may have an error.
	KeepsErrors bool `json:"keeps_errors"`
	_           struct{}
}

// ReleaseOptions are the options of [Stream.ReleaseWith].
type ReleaseOptions struct {
	// Delay takes the place of the group's backoff, unless it is nil.
	Delay *time.Duration
	// Error says why the deliveries have failed. [Stream.Waiting] and [Stream.Dead] show its first 1,024 bytes.
	Error string
	// Unstarted means that the deliveries do not count towards the group's MaxDeliveries. It cannot be combined with Error.
	Unstarted bool
	_         struct{}
}

// Claim hands messages to one consumer of a group, for a lease. It creates the group if there is none.
func (s *Stream) Claim(ctx context.Context, group string, options ClaimOptions) (Claimed, error) {
	claimed, err := s.claim(ctx, group, options, true)
	return claimed.Claimed, err
}

// ClaimWithDetails is another name of [Stream.Claim].
func (s *Stream) ClaimWithDetails(ctx context.Context, group string, options ClaimOptions) (Claimed, error) {
	return s.Claim(ctx, group, options)
}

// wireClaim is the answer to a claim.
type wireClaim struct {
	Claimed
	// BackoffMs is that of the group. Only a claim with deliveries has it.
	BackoffMs uint64 `json:"backoff_ms"`
	// GroupExists also means that the cluster takes claims that must not create the group.
	GroupExists bool `json:"group_exists"`
}

func (s *Stream) claim(ctx context.Context, group string, options ClaimOptions, mayCreate bool) (wireClaim, error) {
	var claimed wireClaim
	query := url.Values{"encoding": {"base64"}}
	setUnlessZero(query, "limit", options.Limit)
	if !mayCreate {
		query.Set("create", "false")
	}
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
	return s.ReleaseWith(ctx, group, ReleaseOptions{}, receipts...)
}

// ReleaseAfter is [Stream.Release] with a delay in place of the group's backoff. Zero means at once.
func (s *Stream) ReleaseAfter(ctx context.Context, group string, delay time.Duration, receipts ...string) ([]bool, error) {
	return s.ReleaseWith(ctx, group, ReleaseOptions{Delay: &delay}, receipts...)
}

// ReleaseWith is [Stream.Release] with options, such as the reason for the failure.
func (s *Stream) ReleaseWith(ctx context.Context, group string, options ReleaseOptions, receipts ...string) ([]bool, error) {
	body := map[string]any{"receipts": receipts}
	if options.Delay != nil {
		if *options.Delay < 0 {
			return nil, s.errNegative("delay")
		}
		body["delay"] = milliseconds(*options.Delay)
	}
	if text := strings.ToValidUTF8(options.Error, "\uFFFD"); text != "" {
		// The second pass drops a character that the cut has split.
		body["error"] = strings.ToValidUTF8(text[:min(len(text), errorBytesMax)], "")
	}
	if options.Unstarted {
		body["unstarted"] = true
	}
	v := s.decide(ctx, group, "release", body, len(receipts), ErrPreconditionFailed)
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
