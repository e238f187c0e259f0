package store

import (
	"math/rand/v2"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
)

// maxSampleInterval is the most reads of a batch that one activity sample stands for.
const maxSampleInterval = 64

// A readSampler counts the reads of one request toward the activity of their slots. It samples large
// batches, because all cores share the counters. The zero value counts every read.
type readSampler struct {
	interval    int // reads that one sample stands for
	untilSample int // reads until the next one that counts, or 0 if all of them count
}

// startBatch turns on sampling if a batch with the given number of reads is large.
func (s *readSampler) startBatch(reads int) {
	if reads < view.SampleInterval {
		return
	}
	s.interval = min(reads, maxSampleInterval)
	s.untilSample = 1 + rand.IntN(s.interval)
}

// count adds a read of key to the statistics of slot. It returns false if the read is not in the recorded sample.
func (s *readSampler) count(replicas *replica.Set, slot graph.Slot, key graph.HotKey) (sampled bool) {
	switch s.untilSample {
	case 0:
		replicas.Activity().AddRead(slot, key)
	case 1:
		replicas.Activity().AddSampledRead(slot, key, uint64(s.interval))
		s.untilSample = s.interval
	default:
		s.untilSample--
		return false
	}
	return true
}
