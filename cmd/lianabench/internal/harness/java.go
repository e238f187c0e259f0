package harness

import (
	"context"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// A javaPool applies a closed loop through a JVM. The JVM gets all operations of a round in advance, so a round has
// as many as fit its duration at the rate of the previous one.
type javaPool struct {
	driver *target.JavaDriver
	caller *caller // generates the operations, and records their changes for Entry.Verify
	rate   float64 // operations per second
}

// startJava starts the JVM of e, and lets it make calls until it has compiled its code.
func (h *Harness) startJava(ctx context.Context, e *Entry) error {
	driver, err := target.StartJava(ctx, e.System.Server, e.Callers)
	if err != nil {
		return err
	}

	const initialRate = 1000
	e.java = &javaPool{driver: driver, caller: e.Pool.callers[0], rate: initialRate}
	for left := h.Config.JavaWarmupCalls; left > 0; {
		r, _, err := e.java.run(measure.Load{Duration: 3 * time.Second, Count: left})
		if err != nil {
			return err
		}

		left -= r.Issued
		h.Progress.Logf("%s · warming the JVM: %s operations/s", e.Label, report.Number(e.java.rate))
	}
	return nil
}

// run is like measure.Run, and also returns the JVM's CPU time. Any failed call makes it fail.
func (p *javaPool) run(load measure.Load) (*measure.Result, time.Duration, error) {
	unmeasured := int(p.rate * load.Warmup.Seconds())
	measured := max(int(p.rate*load.Duration.Seconds()), 1)
	if load.Count > 0 {
		measured = min(measured, int(load.Count))
	}

	ops := make([]workload.Op, unmeasured+measured)
	for i := range ops {
		p.caller.stream.Next(&ops[i])
	}

	jvm := []int{p.driver.PID()}
	before := measure.UsageOf(jvm...).CPU
	results, err := p.driver.Run(ops)
	if err != nil {
		return nil, 0, err
	}
	measure.WaitIdle(jvm, idleTimeout) // Its compiler must not slow the next system.
	cpu := measure.UsageOf(jvm...).CPU - before

	total := measure.NewResult()
	total.Issued = int64(len(ops))
	for i, r := range results {
		p.recordWrite(ops[i], r.Value == 1)
		if i >= unmeasured {
			total.Record(measure.Outcome{Kind: int(ops[i].Kind), Units: 1}, r.End-r.Start)
			total.Elapsed = max(total.Elapsed, r.End-results[unmeasured].Start)
		}
	}

	p.rate = total.Rate()
	return total, cpu, nil
}

// recordWrite records what the caller would have recorded if it had executed op itself.
func (p *javaPool) recordWrite(op workload.Op, changed bool) {
	c := p.caller
	c.op = op
	switch op.Kind {
	case workload.FeedAndView:
		c.recordChange(workload.Edge{Src: op.Vertex, Dst: op.IDs[0]})
	case workload.React:
		c.recordChange(op.Edge)
	case workload.Like, workload.Unlike:
		c.total++
		if changed {
			c.positive++
			c.recordChange(op.Edge)
		}
	}
}
