package server

import (
	"context"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/internal/capacity"
)

const (
	// messagePrefixBytes is the size of the flag and the length that precede a gRPC message.
	messagePrefixBytes = 5
	// freeInboxBytes is what a connection may buffer without a charge. It exceeds a frame of multiplexed calls.
	freeInboxBytes = 64 << 10

	// A connection whose inbox does not fit is not read for up to inboxTimeout, and is then closed.
	inboxTimeout      = 2 * time.Second
	inboxPollInterval = 10 * time.Millisecond
)

// An inbox counts the bytes that gRPC buffers for the calls of one connection. gRPC limits them only for each call,
// and reports nothing about a message until all of it has arrived, so the count comes from the HTTP/2 frames.
//
// A large request reserves its memory when its length arrives, and then no longer counts here; see receiver. What
// remains is small unless the client misbehaves, for example by leaving a thousand streams unfinished.
type inbox struct {
	mu      sync.Mutex
	streams map[uint32]*inboxStream // by HTTP/2 stream ID; nil once the connection is closed
	bytes   int64                   // the sum of the positive balances
	charged reservation
}

// An inboxStream is the part of an inbox that belongs to one call.
type inboxStream struct {
	inbox *inbox
	// started is closed when the first data has arrived, or none will. firstLength is then the length of the first
	// message, or 0 if that is unknown.
	started     chan struct{}
	firstLength int64

	// The lock of the inbox guards these fields.
	hasStarted, hasEnded bool
	balance              int64 // the bytes that have arrived, minus those that were consumed or reserved

	// request has read the request of a unary call. It belongs to the goroutine of that call.
	request *receiver
}

// inboxKey is the context key of the *inboxStream of a call on the gRPC port.
type inboxKey struct{}

func inboxStreamFrom(ctx context.Context) *inboxStream {
	s, _ := ctx.Value(inboxKey{}).(*inboxStream)
	return s
}

// open starts to count the bytes of the stream whose headers have just arrived.
func (in *inbox) open(headers frameHeader) *inboxStream {
	s := &inboxStream{inbox: in, started: make(chan struct{})}

	in.mu.Lock()
	defer in.mu.Unlock()
	if in.streams != nil {
		in.streams[headers.stream()] = s
	}
	if in.streams == nil || headers.has(flagEndStream) {
		s.startLocked(0)
	}
	return s
}

func (s *inboxStream) startLocked(firstLength int64) {
	if !s.hasStarted {
		s.hasStarted, s.firstLength = true, firstLength
		close(s.started)
	}
}

// receive counts the n bytes of a DATA frame. length is what they declare if they start a message, or 0. It reports
// whether the inbox has outgrown its charge.
func (in *inbox) receive(stream uint32, n, length int64) (mustCharge bool) {
	in.mu.Lock()
	defer in.mu.Unlock()

	if s := in.streams[stream]; s != nil {
		s.addLocked(n)
		s.startLocked(length)
	}
	return in.unchargedLocked() > 0
}

func (in *inbox) unchargedLocked() int64 { return max(in.bytes-freeInboxBytes, 0) - in.charged.bytes }

// charge extends the charge of the inbox to all its bytes. If they do not fit, it gives the calls time to consume
// them. It reports whether it has succeeded.
func (in *inbox) charge(ctx context.Context, share capacity.Share) bool {
	for deadline := time.Now().Add(inboxTimeout); !in.tryCharge(share); {
		if time.Now().After(deadline) || wait.Sleep(ctx, inboxPollInterval) != nil {
			return false
		}
	}
	return true
}

func (in *inbox) tryCharge(share capacity.Share) bool {
	in.mu.Lock()
	defer in.mu.Unlock()

	return in.charged.growTo(share, in.charged.bytes+in.unchargedLocked()) == nil
}

// discount stops counting a message of the given length, which was consumed or has a reservation.
func (s *inboxStream) discount(length int64) {
	s.inbox.mu.Lock()
	defer s.inbox.mu.Unlock()

	if !s.hasEnded {
		s.addLocked(-messagePrefixBytes - length)
	}
}

func (s *inboxStream) addLocked(n int64) {
	in := s.inbox
	in.bytes += max(s.balance+n, 0) - max(s.balance, 0)
	s.balance += n

	if excess := -in.unchargedLocked(); excess > 0 {
		in.charged.shrink(excess)
	}
}

// end stops counting a stream, whose buffers gRPC is about to drop.
func (in *inbox) end(stream uint32) {
	in.mu.Lock()
	defer in.mu.Unlock()

	if s := in.streams[stream]; s != nil {
		s.endLocked()
		delete(in.streams, stream)
	}
}

func (s *inboxStream) endLocked() {
	s.addLocked(-s.balance)
	s.startLocked(0)
	s.hasEnded = true
}

// close ends all streams.
func (in *inbox) close() {
	in.mu.Lock()
	defer in.mu.Unlock()

	for _, s := range in.streams { // any order: the streams are independent
		s.endLocked()
	}
	in.streams = nil
}

// A reservation is a number of bytes that are held of a limit. The zero value holds none.
type reservation struct {
	share capacity.Share
	bytes int64
}

// growTo makes r hold at least n bytes. All calls must pass the same share.
func (r *reservation) growTo(share capacity.Share, n int64) error {
	if n <= r.bytes {
		return nil
	}
	if err := share.Grow(r.bytes, n-r.bytes); err != nil {
		return err
	}

	r.share, r.bytes = share, n
	return nil
}

func (r *reservation) shrink(n int64) {
	r.share.Release(n)
	r.bytes -= n
}

func (r *reservation) release() {
	if r.bytes > 0 {
		r.shrink(r.bytes)
	}
}
