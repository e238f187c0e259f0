package store_test

import (
	"context"
	"flag"
	"runtime/pprof"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

var (
	jobEdges  = flag.Int("job-edges", 20_000, "number of edges that each job of a benchmark processes")
	jobShards = flag.Int("job-shards", 4, "number of shards in the benchmarks of jobs")
)

var popularNote = graph.Vertex{Type: 2, ID: 1 << 40}

// A jobBench is a node on which a benchmark runs one job.
type jobBench struct {
	*storetest.Node
	b *testing.B
}

// BenchmarkIdleJobs measures background work on a node without callers. Run it with -benchtime 1x. In a CPU profile,
// the work has the label phase=job.
func BenchmarkIdleJobs(b *testing.B) {
	for _, c := range []struct {
		name string
		// prepare writes the data, and returns a function that runs the job.
		prepare func(jobBench) (run func())
	}{
		{"hide", jobBench.prepareHide},
		{"clear", jobBench.prepareClear},
		{"expire", jobBench.prepareExpiry},
		{"backfill", jobBench.prepareBackfill},
	} {
		b.Run(c.name, func(b *testing.B) {
			var cpu time.Duration
			for range b.N {
				b.StopTimer()
				run := c.prepare(newJobBench(b))

				b.StartTimer()
				start := cpuTime(b)
				run()
				cpu += cpuTime(b) - start
			}
			b.ReportMetric(float64(cpu.Microseconds())/float64(b.N**jobEdges), "cpu-µs/edge")
		})
	}
}

// BenchmarkLikeBesideJob measures the likes of one caller while a note is being hidden.
func BenchmarkLikeBesideJob(b *testing.B) {
	for _, pause := range []time.Duration{0, 20 * time.Millisecond} {
		b.Run("pause="+pause.String(), func(b *testing.B) {
			var latencies []time.Duration
			for range b.N {
				b.StopTimer()
				j := newJobBench(b)
				j.likePopularNote(nil)

				b.StartTimer()
				startJob(j.Node, graph.VertexHide, popularNote)
				for user := uint64(1); j.isRunning(); user++ {
					start := time.Now()
					j.Add(j.EdgeType("like"), user, user, 0)
					latencies = append(latencies, time.Since(start))
					time.Sleep(pause)
				}
			}

			slices.Sort(latencies)
			b.ReportMetric(float64(latencies[len(latencies)/2].Microseconds()), "p50-µs")
			b.ReportMetric(float64(latencies[len(latencies)*99/100].Microseconds()), "p99-µs")
		})
	}
}

func newJobBench(b *testing.B) jobBench {
	return jobBench{storetest.NewNode(b, false, func(c *store.Config) { c.Shards = *jobShards }), b}
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	graphtest.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// load applies the mutations and restarts the node, so that the job finds its lists in the store and not in a cache.
func (j jobBench) load(mutations []graph.Mutation) {
	j.MutateAll(mutations)
	j.WrittenState()
	j.Close()
	pprof.Do(j.b.Context(), pprof.Labels("phase", "job"), func(context.Context) { j.Open() })
}

func (j jobBench) likePopularNote(props []byte) {
	like := j.EdgeType("like")
	likes := make([]graph.Mutation, *jobEdges)
	for i := range likes {
		likes[i] = graph.Mutation{Op: graph.OpAdd, Type: like, Src: uint64(i + 1), Dst: popularNote.ID, Props: props}
	}
	j.load(likes)
}

func (j jobBench) isRunning() bool {
	job, err := storetest.VertexJob(j.b.Context(), j.Store, graph.JobRequest{Op: graph.VertexGet, Vertex: popularNote})
	graphtest.Must(j.b, err)
	return job.Running()
}

func (j jobBench) runJob(req graph.JobRequest) {
	_, err := storetest.VertexJob(j.b.Context(), j.Store, req)
	graphtest.Must(j.b, err)
	poll.Until(j.b, "the job has ended", func() bool { return !j.isRunning() })
}

func (j jobBench) prepareHide() func() {
	j.likePopularNote(nil)
	return func() { j.runJob(graph.JobRequest{Op: graph.VertexHide, Vertex: popularNote}) }
}

func (j jobBench) prepareClear() func() {
	j.likePopularNote(nil)
	likes := graph.Clear{Type: j.EdgeType("like"), Dir: graph.In}
	return func() { j.runJob(graph.JobRequest{Op: graph.VertexClear, Vertex: popularNote, Clear: likes}) }
}

// prepareExpiry returns at the time when the edges expire.
func (j jobBench) prepareExpiry() func() {
	const loadTimePerEdge = 100 * time.Microsecond
	due := time.Now().Add(2*time.Second + time.Duration(*jobEdges)*loadTimePerEdge)
	j.likePopularNote(edgelist.Attributes{ExpireAt: due.UnixMicro()}.Encode())
	if time.Now().After(due) {
		j.b.Fatal("the edges have expired before they were loaded")
	}
	time.Sleep(time.Until(due))

	return func() {
		poll.Until(j.b, "the edges have expired", func() bool {
			return j.Count(graphtest.LikesOfNote(popularNote.ID), graph.AllTime()) == 0
		})
	}
}

func (j jobBench) prepareBackfill() func() {
	const authors = 1000
	var mutations []graph.Mutation
	for note := range uint64(*jobEdges) {
		mutations = append(mutations,
			graph.Mutation{Op: graph.OpAdd, Type: j.EdgeType("published"), Src: note % authors, Dst: note},
			graph.Mutation{Op: graph.OpAdd, Type: j.EdgeType("favorite"), Src: note, Dst: note})
	}
	j.load(mutations)

	return func() {
		j.Store.Meta().ObserveSchema(graphtest.WithFavorites(j.b))
		poll.Until(j.b, "the backfill has ended", func() bool { return backfillRemaining(j.Store) == 0 })
	}
}
