package ringfort

import (
	"container/list"
	"context"
	"errors"
	"hash/crc32"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// positionsMax is the number of streams whose last read a client remembers.
const positionsMax = 1024

// Page is the result of [Stream.Read].
type Page struct {
	Messages []Message `json:"items"`
	// No message is left before FirstID, and LastID is that of the latest append.
	FirstID uint64 `json:"first_id"`
	LastID  uint64 `json:"last_id"`
	// Generation changes when a stream is restored, recovered, or deleted and created again. Its ids can then belong to other messages.
	Generation uint64 `json:"generation"`
}

// ReadOptions are the options of [Stream.Read].
type ReadOptions struct {
	// After is the id after which the messages begin.
	After uint64
	// Limit is the most messages: up to 1,000. Zero means 100.
	Limit int
	// Wait is how long to wait if there is no message: up to a minute. It is added to the timeout.
	Wait time.Duration
}

// Read returns messages in the order of their ids. A stream that does not exist is empty.
//
// With After above 0, the call fails with [ErrHistoryGone] if the stream ends before that id, or if the stream was deleted, restored or
// recovered since the last read of this Stream. It keeps failing until you read from 0, or pass the new generation to
// [Stream.ReadGeneration]. If you continue after the last message that was returned, the call also notices a cluster that was put back
// to earlier disks.
//
// A Stream without a read of its own starts from its client's last read of the same name. Give each reader its own Stream, because a
// read from 0 accepts the new generation for all users of that Stream.
func (s *Stream) Read(ctx context.Context, options ReadOptions) (Page, error) {
	if options.After == 0 {
		return s.ReadGeneration(ctx, 0, options)
	}
	known := s.known()
	if options.After == known.refusedAfter {
		return Page{}, s.errGone(Error{})
	}
	page, err := s.readFrom(ctx, known, known.generation, options)
	if err == nil {
		s.remember(known.advance(options.After, page))
	} else if codeOf(err) == ErrHistoryGone {
		refused := known
		refused.refusedAfter = options.After
		s.position.Store(&refused)
		s.client.positions.change(s.name, func(p *position) {
			// Another reader may have begun again, and this refusal does not concern it.
			if *p == known {
				*p = refused
			}
		})
	}
	return page, err
}

// ReadGeneration is [Stream.Read] for a position that you have stored, for example in an earlier process. It fails with
// [ErrHistoryGone] unless the stream has this generation.
//
// Pass the generation 0 to look up an id in the stream as it is now. Such a look-up does not affect other reads, and fails only if the
// stream ends before After.
func (s *Stream) ReadGeneration(ctx context.Context, generation uint64, options ReadOptions) (Page, error) {
	known := s.known()
	last, isLookUp := known, generation == 0 && options.After > 0
	if isLookUp {
		last = position{}
	}
	page, err := s.readFrom(ctx, last, generation, options)
	if err == nil && (!isLookUp || known == position{}) {
		s.remember(known.advance(options.After, page))
	}
	return page, err
}

// known returns the position of this Stream, which its first read takes from the client.
func (s *Stream) known() position {
	inherited := s.client.positions.get(s.name)
	s.position.CompareAndSwap(nil, &inherited)
	return *s.position.Load()
}

func (s *Stream) remember(next position) {
	s.position.Store(&next)
	s.client.positions.change(s.name, func(p *position) { *p = next })
}

// readFrom reads the page that follows a position. The generation 0 stands for any.
func (s *Stream) readFrom(ctx context.Context, last position, generation uint64, options ReadOptions) (Page, error) {
	page, err := s.read(ctx, generation, options)
	if err == nil {
		err = s.checkHistory(ctx, options.After, last, page)
	} else if own := new(Error); errors.As(err, &own) && own.Code == ErrHistoryGone {
		err = s.errGone(*own)
	}
	if err != nil {
		return Page{}, err
	}
	return page, nil
}

// errGone returns the error of a read that cannot continue. It keeps the details of the server's refusal, if there is one.
func (s *Stream) errGone(refusal Error) error {
	refusal.Code = ErrHistoryGone
	refusal.Message = "the stream was deleted, replaced or restored, or has not reached this id; read from the beginning, with After 0, " +
		"or pass the generation 0 to ReadGeneration to read after this id in the stream as it is now"
	return refusal.withKey(s.name)
}

// checkHistory fails if a page does not continue what its reader has seen.
func (s *Stream) checkHistory(ctx context.Context, after uint64, last position, page Page) error {
	if page.LastID < after {
		return s.errGone(Error{})
	}
	if after == 0 || len(page.Messages) == 0 || last.generation != page.Generation || last.id != after {
		return nil
	}
	// A rollback keeps the generation and gives the lost ids to other messages, so the message before the page is read again.
	again, err := s.read(ctx, 0, ReadOptions{After: after - 1, Limit: 1})
	if now := again.Messages; err == nil && len(now) > 0 && now[0].ID == after && crc32.ChecksumIEEE(now[0].Value) != last.checksum {
		return s.errGone(Error{})
	}
	return err
}

func (s *Stream) read(ctx context.Context, generation uint64, options ReadOptions) (Page, error) {
	var page Page
	query := url.Values{"encoding": {"base64"}}
	setUnlessZero(query, "after", options.After)
	setUnlessZero(query, "limit", options.Limit)
	setUnlessZero(query, "generation", generation)
	decode := decodeInto(&page, func() bool { return page.Messages != nil })
	err := s.execute(ctx, &request{operation: "read", method: http.MethodGet, target: "?" + query.Encode(), decode: decode}, options.Wait)
	return page, err
}

// position is the generation of the last read, with the last message that was returned in it. The id is 0 without such a message.
type position struct {
	generation, id uint64
	checksum       uint32
	// refusedAfter is the After of a read that has failed with ErrHistoryGone. That read must still fail once the stream has grown past it.
	refusedAfter uint64
}

// advance returns the position after a page.
func (p position) advance(after uint64, page Page) position {
	next := position{generation: page.Generation}
	if count := len(page.Messages); count > 0 {
		newest := page.Messages[count-1]
		next.id, next.checksum = newest.ID, crc32.ChecksumIEEE(newest.Value)
	} else if after > 0 && p.generation == page.Generation {
		next.id, next.checksum = p.id, p.checksum
	}
	return next
}

// positions has the last position of each stream that a client has read. It forgets the streams that were used least recently.
type positions struct {
	mu     sync.Mutex
	byName map[string]*list.Element
	byUse  list.List // of *namedPosition, the latest one last
}

type namedPosition struct {
	name string
	position
}

// get returns the zero position for an unknown stream.
func (p *positions) get(name string) position {
	p.mu.Lock()
	defer p.mu.Unlock()
	if element := p.byName[name]; element != nil {
		return element.Value.(*namedPosition).position
	}
	return position{}
}

func (p *positions) change(name string, apply func(*position)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	element := p.byName[name]
	if element == nil {
		element = p.byUse.PushBack(&namedPosition{name: name})
		p.byName[name] = element
	}
	p.byUse.MoveToBack(element)
	apply(&element.Value.(*namedPosition).position)
	if len(p.byName) > positionsMax {
		delete(p.byName, p.byUse.Remove(p.byUse.Front()).(*namedPosition).name)
	}
}
