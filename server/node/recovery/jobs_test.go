package recovery

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
)

func TestJobFinder(t *testing.T) {
	schema := graph.DefaultSchema()
	like, _ := schema.EdgeType("like")
	user, note := graph.Vertex{Type: like.From, ID: 1}, graph.Vertex{Type: like.To, ID: 7}

	start := func(v graph.Vertex, state graph.VertexState, startTime int64) restore.Change {
		job := graph.VertexJob{Vertex: v, State: state, StartTime: startTime}
		return restore.Change{Kind: restore.JobChanged, Job: &restore.Job{VertexJob: job, Running: true}}
	}
	clearUntil := func(until int64) restore.Change {
		c := start(note, graph.VertexActive, 1)
		c.Job.Clearing = true
		c.Job.Clear = graph.Clear{Type: like.ID, Dir: graph.In, Until: until}
		return c
	}
	deleteEdge := func(cause graph.Cause) restore.Change {
		list := like.ForwardList(user.ID)
		return restore.Change{Kind: restore.EdgeDeleted, Cause: cause, List: list, Neighbor: note.ID}
	}

	// A history is a sequence of these records, 10 seconds apart. The prefix "!" marks a lost one.
	records := map[string]restore.Change{
		"delete":       start(note, graph.VertexDeleting, 1),
		"hide":         start(note, graph.VertexHiding, 2),
		"unhide":       start(note, graph.VertexUnhiding, 3),
		"clear":        clearUntil(100),
		"clear-longer": clearUntil(200),
		"delete-user":  start(user, graph.VertexDeleting, 4),
		"end":          {Kind: restore.JobChanged, Job: &restore.Job{VertexJob: graph.VertexJob{Vertex: note}}},
		"step":         deleteEdge(graph.CauseJob),
		"unlike":       deleteEdge(graph.CauseApplication),
	}

	for _, test := range []struct {
		history      string
		isNoteRemote bool
		want         string
	}{
		{history: "delete step end"},
		{history: "delete !step !end"},
		{history: "delete !delete"},
		{history: "delete end !unlike"},
		{history: "!delete", want: "note:7 DELETE"},
		{history: "delete !step end", want: "note:7 DELETE partly"},
		{history: "!unlike delete end", want: "note:7 DELETE partly"},
		{history: "hide step end !unhide !end", want: "note:7 UNHIDE"},
		{history: "hide !step end unhide", want: "note:7 HIDE partly, note:7 UNHIDE partly"},
		{history: "clear !clear"},
		{history: "clear !clear !clear-longer", want: "note:7 CLEAR"},
		{history: "!step end", want: "note:7 UNKNOWN partly"},
		{history: "!step", isNoteRemote: true, want: "note:7 UNKNOWN partly"},
		{history: "!unlike", isNoteRemote: true},
		{history: "!delete-user !step", isNoteRemote: true, want: "user:1 DELETE"},
	} {
		f := newJobFinder()
		for i, word := range strings.Fields(test.history) {
			name, isLost := strings.CutPrefix(word, "!")
			c := records[name]
			c.Position = graph.Position(i + 1)
			c.CommitTime = int64(i) * (10 * time.Second).Microseconds()
			f.add(schema, &c, isLost)
		}

		var got []string
		for _, job := range f.lostJobs(func(v graph.Vertex) bool { return v != note || !test.isNoteRemote }) {
			e := job.describe(schema, "")
			text := e.Vertex + " " + e.Operation
			if e.Kind == JobPartlyLost {
				text += " partly"
			}
			got = append(got, text)
		}
		if strings.Join(got, ", ") != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
