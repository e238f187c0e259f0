package snapshot

import (
	"errors"
	"fmt"
	"sync"

	"github.com/lianadb/liana/kv"
)

// smallBytes is the size up to which a snapshot is exempt from all limits. A small shard, such as the catalog,
// must not wait for transfers that take hours.
const smallBytes = 16 << 20

var (
	// ErrBusy means that the receiver must finish other snapshots first.
	ErrBusy = errors.New("the node is receiving other snapshots")
	// ErrNoSpace means that the snapshot does not fit on the receiver's disk.
	ErrNoSpace = errors.New("too little disk space to receive a snapshot")
)

// Staging limits the snapshots that a node receives at once, and the disk space that they take beside the data
// that they will replace. A nil Staging has no limits.
type Staging struct {
	limit     int
	spareDisk func() int64

	mu       sync.Mutex
	voters   int
	learners int
	bytes    int64
}

// NewStaging returns a Staging that admits limit snapshots at once. spareDisk returns the bytes that may be used.
func NewStaging(limit int, spareDisk func() int64) *Staging {
	return &Staging{limit: limit, spareDisk: spareDisk}
}

// stage admits a snapshot of the given size, and calls start to create its tables. Closing the result frees the
// snapshot's place. A voter does not wait for learners, because its shard tolerates fewer failures meanwhile.
func (s *Staging) stage(bytes int64, isVoter bool, start func() (kv.Replacement, error)) (kv.Replacement, error) {
	if s == nil || bytes <= smallBytes {
		return start()
	}

	release, err := s.reserve(bytes, isVoter)
	if err != nil {
		return nil, err
	}

	rows, err := start()
	if err != nil {
		release()
		return nil, err
	}
	return &stagedRows{Replacement: rows, spareDisk: s.spareDisk, release: release}, nil
}

func (s *Staging) reserve(bytes int64, isVoter bool) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	count := &s.learners
	ahead := s.voters + s.learners
	if isVoter {
		count = &s.voters
		ahead = s.voters
	}

	// What the other snapshots have written so far counts twice. At worst, this one waits until they have ended.
	spare := s.spareDisk()
	switch {
	case s.bytes == 0 && bytes > spare:
		return nil, fmt.Errorf("%w: it needs %d bytes, and %d can be spared", ErrNoSpace, bytes, max(spare, 0))
	case ahead >= s.limit, bytes > spare-s.bytes:
		return nil, ErrBusy
	}

	*count++
	s.bytes += bytes
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		*count--
		s.bytes -= bytes
	}), nil
}

// stagedRows holds a place in a Staging.
type stagedRows struct {
	kv.Replacement
	spareDisk func() int64
	release   func()
}

// Set fails once the disk is low, because the size was only an estimate, and other data grows during a transfer.
func (r *stagedRows) Set(key, value []byte) error {
	if r.spareDisk() <= 0 {
		return fmt.Errorf("%w: the disk became low during the transfer", ErrNoSpace)
	}
	return r.Replacement.Set(key, value)
}

func (r *stagedRows) Close() error {
	defer r.release()
	return r.Replacement.Close()
}
