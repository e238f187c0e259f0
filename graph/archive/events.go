package archive

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// An Event is a shard's adoption of a schema, or the start, continuation or end of a vertex job.
type Event struct {
	Time   int64         // commit time in Unix microseconds
	Schema *graph.Schema // nil for a job

	Job     graph.VertexJob
	Clear   graph.Clear // set if Job.Clearing
	Running bool        // false at the end of a job
}

// Events returns the events in archived change log rows.
func Events(rows [][]byte) ([]Event, error) {
	var events []Event
	for _, row := range rows {
		in := codec.ReadRow(row)
		for in.Next() {
			if in.Rec.Kind != codec.RecState {
				continue
			}

			e, ok, err := eventOf(&in.Rec)
			if err != nil {
				return nil, err
			}
			if ok {
				e.Time = in.CommitTime
				events = append(events, e)
			}
		}
		if err := in.Err(); err != nil {
			return nil, err
		}
	}
	return events, nil
}

func eventOf(rec *codec.Record) (e Event, ok bool, err error) {
	if rec.LocalFamily() == codec.LocalSchema {
		e.Schema, err = graph.DecodeSchema(rec.Props)
		return e, true, err
	}
	v, isMark := codec.ParseMarkKey([]byte(rec.Key))
	if !isMark {
		return e, false, nil
	}
	var mark codec.Mark
	if len(rec.Props) > 0 {
		mark, err = codec.DecodeMark(rec.Props)
	}
	return Event{Job: mark.Describe(v), Clear: mark.Clear, Running: mark.Running()}, true, err
}

// An Omission selects changes that a replay leaves out. A schema change or a job reaches each shard at another
// commit time, so no time separates its effects from the writes before it. The zero value selects nothing.
type Omission struct {
	// Revision, if not 0, selects the schema with this revision and all later ones.
	Revision uint64
	// JobsAfter, if not 0, selects the deletes of Vertex's edges that jobs made after this commit time.
	JobsAfter int64
	Vertex    graph.Vertex
}

func (o *Omission) selectsSchema(s *graph.Schema) bool {
	return o.Revision != 0 && s.Revision() >= o.Revision
}

// affects reports whether rec changes an edge whose deletes may be left out.
func (o *Omission) affects(s *graph.Schema, rec *codec.Record, commitTime int64) bool {
	if o.JobsAfter == 0 || commitTime <= o.JobsAfter {
		return false
	}
	def, ok := s.EdgeTypeByID(rec.List.Type)
	if !ok {
		return false
	}
	return rec.List.Vertex == o.Vertex || def.InverseList(rec.Neighbor).Vertex == o.Vertex
}
