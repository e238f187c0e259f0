package shard

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pace"
)

// maxPrefetchAhead is how many entries beyond the applied one may be prefetched. It bounds the
// concurrent reads, and keeps a replica that is far behind from evicting data before it is used. A follower
// learns of a commit one round trip after the append, so the limit must exceed the entries in flight.
const maxPrefetchAhead = 2 * pace.MaxInFlight

// prefetches holds the prefetches that were started, by log index modulo maxPrefetchAhead.
type prefetches struct {
	mu      sync.Mutex
	started [maxPrefetchAhead]struct {
		index uint64
		wait  func() // nil if the machine had nothing to do
	}
}

// Prefetch starts to prefetch for those of the entries that are about to be applied. It does not block.
func (s *fsm) Prefetch(logs []*raft.Log) {
	m, ok := s.machine.(kv.Prefetcher)
	if !ok {
		return
	}

	s.prefetches.mu.Lock()
	defer s.prefetches.mu.Unlock()

	applied := s.appliedIndex.Load()
	for _, log := range logs {
		if log.Index > applied+maxPrefetchAhead {
			return
		}

		p := &s.prefetches.started[log.Index%maxPrefetchAhead]
		if log.Type != raft.LogCommand || log.Index <= applied || p.index == log.Index {
			continue
		}
		if e, err := decodeEntry(log.Data); err == nil { // Applying the entry reports the error.
			p.index, p.wait = log.Index, m.Prefetch(e.commands)
		}
	}
}

// awaitPrefetch waits for the prefetch of logs[0], whose parallel reads finish sooner than those of
// Apply would. It first starts the prefetches that did not begin when the entries were appended, as
// after a restart.
func (s *fsm) awaitPrefetch(logs []*raft.Log) {
	s.Prefetch(logs)
	s.prefetches.mu.Lock()
	var wait func()
	if p := &s.prefetches.started[logs[0].Index%maxPrefetchAhead]; p.index == logs[0].Index {
		wait, p.wait = p.wait, nil // The function holds the prefetched data.
	}
	s.prefetches.mu.Unlock()
	if wait != nil {
		wait()
	}
}
