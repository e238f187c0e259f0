package counter

import (
	"testing"

	"github.com/lianadb/liana/kv"
)

// scanCounter counts iterators and their steps.
type scanCounter struct {
	kv.Reader
	iterators, steps int
}

func (c *scanCounter) NewIter(span kv.Span) (kv.Iterator, error) {
	c.iterators++
	it, err := c.Reader.NewIter(span)
	return stepCounter{it, &c.steps}, err
}

type stepCounter struct {
	kv.Iterator
	steps *int
}

func (c stepCounter) Next() bool {
	*c.steps++
	return c.Iterator.Next()
}

func TestSweepReadsOnlyExpiredEntries(t *testing.T) {
	r := newHarness(t, testConfig())
	for i := range 800 {
		r.incr(Edit{Ref: ref(i, 0), Value: 1, ExpireAt: int64(i + 1)}, 0)
	}
	r.commit()
	view := &scanCounter{Reader: r.store}
	r.BatchCommitted(view)
	removed, err := r.Sweep(16, 256)
	if err != nil || removed != 16 || view.iterators != 8 || view.steps != 16 {
		t.Errorf("removed %d counters with %d iterators and %d steps (error: %v), want 16, 8 and 16",
			removed, view.iterators, view.steps, err)
	}
}
