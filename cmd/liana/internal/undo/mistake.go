package undo

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	"github.com/lianadb/liana/graph/dictionary"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Kind is a kind of mistake.
type Kind int

// These are the mistakes that can be undone.
const (
	DeletedVertex Kind = iota
	ClearedList
	DroppedType
	DeletedEdges // A client deleted single edges.
)

const (
	// clockMargin widens the period of a job, because its deletes have the commit times of other shards.
	clockMargin = int64(time.Second / time.Microsecond)
	unfinished  = math.MaxInt64
)

// A Target describes the mistake to look for. Times are commit times in Unix microseconds.
type Target struct {
	Kind   Kind
	Vertex *lianav1.Vertex // for DeletedVertex and ClearedList
	// Type is an edge type. For DroppedType, it can also be a vertex type, or a metric as in "note.views".
	Type string
	Dir  graph.Direction // for ClearedList
	// Until is the latest start of the mistake. DeletedEdges selects the deletes in the period (After, Until].
	After, Until int64

	vertex   graph.Vertex
	edgeType *graph.EdgeTypeDef
}

func (t *Target) String() string {
	switch t.Kind {
	case DeletedVertex:
		return "deletion of " + cli.FormatVertex(t.Vertex)
	case ClearedList:
		dir := "outgoing"
		if t.Dir == graph.In {
			dir = "incoming"
		}
		return fmt.Sprintf("clear of the %s %s edges of %s", dir, t.Type, cli.FormatVertex(t.Vertex))
	case DroppedType:
		return "drop of " + cli.Escape(t.Type)
	}
	return "deletes of " + t.Type + " edges"
}

// Resolve looks up the target's names in the live schema. It must be called before Find.
func (t *Target) Resolve(live *graph.Schema) error {
	if t.Kind == ClearedList || t.Kind == DeletedEdges {
		def, ok := live.EdgeType(t.Type)
		if !ok {
			return cli.Usagef("the schema has no edge type %q; see `liana schema get`", t.Type)
		}
		t.edgeType = def
		if def.Symmetric {
			t.Dir = graph.Out
		}
	}

	if t.Vertex == nil {
		return nil
	}
	vertexType, ok := live.VertexType(t.Vertex.Type)
	if !ok {
		return cli.Usagef("the schema has no vertex type %q; see `liana schema get`", t.Vertex.Type)
	}

	id, err := cli.CanonicalID(t.Vertex.Id, live.StringIDs(vertexType))
	if err != nil {
		return cli.Usagef("VERTEX: %v", err)
	}
	t.Vertex.Id = id

	if live.StringIDs(vertexType) {
		// A string has its first candidate unless two 64-bit hashes collide. Prepare verifies that.
		stringID := dictionary.New(dictionary.Config{}, nil, nil).StringID(vertexType, id)
		t.vertex, _, err = stringID.Probe(func(graph.Vertex) (string, error) { return "", nil })
		return err
	}

	t.vertex.Type = vertexType
	t.vertex.ID, err = cli.ParseDecimal(id)
	return err
}

// A Mistake is an occurrence of a Target.
type Mistake struct {
	Target
	Start, End int64
	// Earlier is the start of the previous occurrence among the events, or 0.
	Earlier int64

	after, until int64         // The mistake's deletes were committed in the period (after, until].
	clear        graph.Clear   // for ClearedList
	schema       *graph.Schema // for DroppedType, the first schema without the type
	otherJobs    []job         // the deletions and clears that were running or came later
}

// Finished reports whether the events included the end of the mistake.
func (m *Mistake) Finished() bool { return m.End != unfinished }

// Replay returns how to roll a backup from before m.Start forward, so that it has what the mistake deleted.
func (m *Mistake) Replay() (until int64, omit archive.Omission) {
	switch m.Kind {
	case DroppedType:
		return m.End, archive.Omission{Revision: m.schema.Revision()}
	case DeletedEdges:
		return m.after, archive.Omission{}
	}
	return m.Start - 1, archive.Omission{Vertex: m.vertex, JobsAfter: m.after}
}

// Find returns the last occurrence of t in the events of a change archive, or nil if there is none.
func (t *Target) Find(events []archive.Event) *Mistake {
	m := &Mistake{Target: *t}
	jobs := jobsOf(events)
	switch t.Kind {
	case DeletedEdges:
		m.Start, m.End = t.After+1, t.Until
		m.after = t.After
		m.until = t.Until
	case DroppedType:
		m.findDrop(events)
	default:
		m.findJob(jobs)
	}
	if m.Start == 0 {
		return nil
	}

	for _, j := range jobs {
		deletes := j.Job.State == graph.VertexDeleting || j.Job.Clearing
		if deletes && j.end > m.after && !t.matches(j) {
			m.otherJobs = append(m.otherJobs, j)
		}
	}
	return m
}

// A job is the last event of a vertex job before its end, with its period.
type job struct {
	archive.Event
	start, end int64
}

// jobsOf returns the jobs in events. Those of one vertex are in order.
func jobsOf(events []archive.Event) (jobs []job) {
	running := map[graph.Vertex]int{} // indexes of jobs
	for _, e := range events {
		if e.Schema != nil {
			continue
		}

		if i, ok := running[e.Job.Vertex]; ok {
			if e.Running && e.Job.StartTime == jobs[i].Job.StartTime { // A clear continues.
				jobs[i].Event = e
				continue
			}
			jobs[i].end = e.Time
			delete(running, e.Job.Vertex)
		}

		if e.Running {
			running[e.Job.Vertex] = len(jobs)
			jobs = append(jobs, job{Event: e, start: min(e.Time, e.Job.StartTime), end: unfinished})
		}
	}
	return jobs
}

func (t *Target) matches(j job) bool {
	if t.Vertex == nil || j.Job.Vertex != t.vertex {
		return false
	}
	if t.Kind == DeletedVertex {
		return j.Job.State == graph.VertexDeleting
	}
	return j.Job.Clearing && j.Clear.Dir == t.Dir && t.edgeType.HasVariant(j.Clear.Type)
}

// findJob sets the period of the last matching job. The margin ends at the vertex's neighboring jobs.
func (m *Mistake) findJob(jobs []job) {
	var previousEnd int64
	for _, j := range jobs {
		if j.Job.Vertex != m.vertex {
			continue
		}
		if m.matches(j) && j.start <= m.Until {
			m.Earlier = m.Start
			m.Start = j.start
			m.End = j.end
			m.clear = j.Clear
			m.after = max(j.start-clockMargin, min(previousEnd, j.start-1))
			m.until = min(j.end, unfinished-clockMargin) + clockMargin
		} else {
			m.until = min(m.until, j.start-1)
		}
		previousEnd = j.end
	}
}

// findDrop sets the period in which the shards adopted the last schema that dropped m.Type.
func (m *Mistake) findDrop(events []archive.Event) {
	for _, e := range events {
		switch {
		case e.Schema == nil:
		case m.schema != nil && e.Schema.Revision() < m.schema.Revision():
		case m.schema != nil && e.Schema.Revision() == m.schema.Revision():
			m.Start, m.End = min(m.Start, e.Time), max(m.End, e.Time)
		case e.Time <= m.Until && drops(e.Schema, m.Type):
			m.Earlier = m.Start
			m.Start = e.Time
			m.End = e.Time
			m.schema = e.Schema
		}
	}
	m.after, m.until = m.Start-1, m.Start-1 // A drop deletes no single edges.
}

// drops reports whether s is the first version without the named type or metric.
func drops(s *graph.Schema, name string) bool {
	return slices.ContainsFunc(s.DroppedSince(s.Version-1), func(d string) bool {
		return d == "vertex type "+name || d == "metric "+name || strings.HasPrefix(d, "edge type "+name+" ")
	})
}
