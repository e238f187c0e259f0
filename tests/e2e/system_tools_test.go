package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"syscall"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// undoDeletion deletes a note that has edges and counters, and brings it back with `liana undo`. The command must find
// some of that data in a backup, and the rest in the change log.
func (s *systemRun) undoDeletion(rng *rand.Rand) error {
	c := drawFrom(rng, s.clients...)
	c.rng = forkRand(rng)
	if err := cmp.Or(c.unhideAll(), s.awaitExpiredEdges(rng)); err != nil { // An undo skips hidden vertices.
		return err
	}

	v := drawFrom(rng, c.model.vertices("note")[:5]...)
	counters := slices.DeleteFunc(c.model.writableCounters(), func(n counterName) bool { return n.vertex != v })
	write := func() (err error) {
		for i := 0; i < 5 && err == nil; i++ {
			err = cmp.Or(c.changeSummedEdgeOf(v), c.incrementCounters(counters))
		}
		return err
	}

	location := s.t.TempDir()
	if err := cmp.Or(write(), s.runCLI(rng, "backup", "create", location), write()); err != nil {
		return err
	}

	edges, values := maps.Clone(c.model.stored), maps.Clone(c.model.counters)
	if err := c.runVertexJob(vertexDelete, v); err != nil || c.inDoubt[v] {
		return err // A delayed attempt of the deletion could follow the undo.
	}
	erased := c.recent

	if err := c.incrementCounters(shuffledCopy(rng, counters)[:rng.Intn(len(counters))]); err != nil {
		return err
	}
	if err := s.runCLI(rng, "undo", "vertex", location, "note:"+v.publicID(), "--yes", "--unhide"); err != nil {
		return err
	}

	for _, e := range erased {
		c.model.setEdge(e, edges[e], false)
	}
	for _, n := range counters {
		c.model.setCounter(n, c.model.counters[n].latest().plus(values[n].latest()))
	}

	// The command restores the total and the periods in separate writes, and the model lacks the states in between.
	c.token = ""
	time.Sleep(rankingStaleness)
	s.count("undo")
	return nil
}

// plus returns the state of a metric after an undo has added what a deletion had removed.
func (v counterValue) plus(lost counterValue) counterValue {
	v.exists = v.exists || lost.exists
	v.value += lost.value
	v.increments = v.increments.withAll(lost.increments)
	return v
}

// exportAndImport copies all data to a new node, and compares that node with the model.
func (s *systemRun) exportAndImport(rng *rand.Rand) error {
	schema := s.schema
	schema.slack = 5 // Tighter limits would reject data that was written before them.
	target := startDaemon(s.t, s.t.TempDir(), "--schema", testenv.WriteFile(s.t, "schema.yaml", schema.yaml()))
	defer target.wait()
	defer target.signal(syscall.SIGTERM)
	target.awaitReady()

	for _, what := range shuffledCopy(rng, []string{"edges", "counters"}) {
		file := fmt.Sprintf("exported-%s.%s", what, drawFrom(rng, "csv", "jsonl", "parquet"))
		args := []string{"export", what, "--file", file}
		if what == "edges" {
			args = append(args, "--hidden", "omit")
		}
		if err := s.runCLI(rng, args...); err != nil {
			return err
		}
		if err := s.runCLIOnce(target, "import", what, file); err != nil {
			return err
		}
	}

	checks := []nodeCall{s.checkExportOf, s.checkTotals}
	for _, c := range s.clients {
		v := c.model.converged()
		v.consistency = &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
		checks = append(append(checks, v.checkAllCounters), v.periodChecks()...)
	}
	for _, check := range checks {
		err := s.eventually(rng, func(ctx context.Context, _ *daemon) error { return check(ctx, target) })
		if err != nil {
			return fmt.Errorf("the imported data: %w", err)
		}
	}
	return nil
}
