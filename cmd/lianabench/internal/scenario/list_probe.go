package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// probedList is a list of the likers of a note, whose operations are timed.
type probedList struct {
	star  workload.Star
	edges int
	added int
}

func (p *probedList) list() target.List { return target.List{Vertex: p.star.Center, In: true} }

// prober times operations on a large and a small list alternately, and verifies the results.
type prober struct {
	ctx          context.Context
	session      target.Session
	pids         []int
	probes       int
	large, small *probedList
	page         []target.Neighbor
}

const (
	pageSize = 20
	// probeBlocks is how many times the measurement of an operation alternates between the large list
	// and the small list.
	probeBlocks = 10
	// blockTime limits each series of consecutive calls on one list, so slow operations get fewer samples.
	blockTime = 200 * time.Millisecond
	// firstExtraEdge is the index at which the numbering of temporary edges starts. It exceeds the
	// length of every list, so temporary edges never collide with preloaded ones.
	firstExtraEdge = 1 << 27
)

// probeFunc makes one call and returns an error if the result is incorrect.
type probeFunc func(list *probedList) error

// probeOp is an operation to time. Its optional before and after hooks are not timed. Write
// operations use the hooks to keep the length of the list constant.
type probeOp struct {
	name    string
	before  probeFunc
	call    probeFunc
	after   probeFunc
	isWrite bool // each sample makes two calls, an add and a delete
}

func (p *prober) operations() []probeOp {
	return []probeOp{
		{name: "count", call: p.count},
		{name: "first page", call: p.firstPage},
		{name: "page at rank n/2", call: p.middlePage},
		{name: "count in a window", call: p.window},
		{name: "add", call: p.add, after: p.del, isWrite: true},
		{name: "delete", before: p.add, call: p.del, isWrite: true},
	}
}

// run measures every operation on both lists.
func (p *prober) run() (costs []report.OpCost, err error) {
	for _, op := range p.operations() {
		cost, err := p.measure(&op)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", op.name, err)
		}
		costs = append(costs, cost)
	}
	return costs, nil
}

// measure times one operation, alternating between series of calls on the large and the small list.
func (p *prober) measure(op *probeOp) (report.OpCost, error) {
	large := measure.NewHistogram()
	small := measure.NewHistogram()
	var used measure.Usage

	for block := range probeBlocks {
		if block == 0 { // Warm up both lists.
			for range 20 {
				for _, list := range []*probedList{p.small, p.large} {
					if _, err := op.runOnce(list); err != nil {
						return report.OpCost{}, err
					}
				}
			}
		}

		if err := p.runBlock(op, p.small, small); err != nil {
			return report.OpCost{}, err
		}

		before := measure.UsageOf(p.pids...)
		if err := p.runBlock(op, p.large, large); err != nil {
			return report.OpCost{}, err
		}
		after := measure.UsageOf(p.pids...)
		used.CPU += after.CPU - before.CPU
		used.DiskWritten += after.DiskWritten - before.DiskWritten
		used.DiskRead += after.DiskRead - before.DiskRead
	}

	calls := float64(large.TotalCount())
	if op.isWrite {
		calls *= 2
	}

	cost := report.OpCost{
		Op:        op.name,
		Write:     op.isWrite,
		Calls:     large.TotalCount(),
		P50:       measure.Micros(large, 50),
		P99:       measure.Micros(large, 99),
		SmallP50:  measure.Micros(small, 50),
		SmallP99:  measure.Micros(small, 99),
		ServerCPU: float64(used.CPU.Nanoseconds()) / 1000 / calls,
		Written:   float64(used.DiskWritten) / calls,
		Read:      float64(used.DiskRead) / calls,
	}
	cost.Ratio = cost.P50 / cost.SmallP50
	return cost, nil
}

func (p *prober) runBlock(op *probeOp, list *probedList, h *hdrhistogram.Histogram) error {
	end := time.Now().Add(blockTime)
	for i := 0; i < p.probes/probeBlocks && (i == 0 || time.Now().Before(end)); i++ {
		elapsed, err := op.runOnce(list)
		if err != nil {
			return err
		}
		measure.RecordLatency(h, elapsed)
	}
	return nil
}

// runOnce executes the operation and returns the latency of the timed call.
func (op *probeOp) runOnce(list *probedList) (time.Duration, error) {
	if op.before != nil {
		if err := op.before(list); err != nil {
			return 0, err
		}
	}
	start := time.Now()
	err := op.call(list)
	elapsed := time.Since(start)
	if err == nil && op.after != nil {
		err = op.after(list)
	}
	return elapsed, err
}

func (p *prober) count(list *probedList) error {
	var n [1]uint64
	if err := p.session.CountEdges(p.ctx, true, []uint64{list.star.Center}, n[:]); err != nil {
		return err
	}
	return checkCount(n[0], list.edges)
}

func checkCount(got uint64, want int) error {
	if got != uint64(want) {
		return fmt.Errorf("the server counted %d edges, want %d", got, want)
	}
	return nil
}

func (p *prober) firstPage(list *probedList) error { return p.pageAt(list, 0) }

func (p *prober) middlePage(list *probedList) error {
	return p.pageAt(list, list.edges/2)
}

// pageAt reads a page, newest first, and checks its first edge.
func (p *prober) pageAt(list *probedList, rank int) error {
	var err error
	p.page, err = p.session.ListNewest(p.ctx, list.list(), rank, pageSize, p.page[:0])
	if err != nil {
		return err
	}
	if len(p.page) != pageSize || p.page[0].Time != list.star.Time(list.edges-1-rank) {
		return fmt.Errorf("the server returned a page of %d edges at offset %d that does not match the edges written",
			len(p.page), rank)
	}
	return nil
}

// window counts the edges in a time range that covers the middle half of the list.
func (p *prober) window(list *probedList) error {
	from, to := list.edges/4, list.edges-list.edges/4
	n, err := p.session.(target.WindowCounter).CountWindow(p.ctx, list.list(), list.star.Time(from), list.star.Time(to))
	if err != nil {
		return err
	}
	return checkCount(n, to-from)
}

// add inserts a temporary edge, which the del method removes later. Each temporary edge connects to
// a different vertex.
func (p *prober) add(list *probedList) error {
	changed, err := p.session.AddEdge(p.ctx, list.extraEdge(list.added))
	if err == nil && !changed {
		return errors.New("the server reported that a new test edge already exists")
	}
	return err
}

func (p *prober) del(list *probedList) error {
	changed, err := p.session.DeleteEdge(p.ctx, list.extraEdge(list.added))
	if err == nil && !changed {
		return errors.New("the server did not find the test edge that was just added")
	}
	list.added++
	return err
}

// extraEdge returns temporary edge number i. Its Time is 0, so it gets the current time when it is written.
func (p *probedList) extraEdge(i int) workload.Edge {
	e := p.star.Edge(firstExtraEdge + i)
	e.Time = 0
	return e
}
