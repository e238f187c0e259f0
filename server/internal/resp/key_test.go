package resp

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestNewVertexTypeKeepsExistingKeys(t *testing.T) {
	r := newTestServer(t, nil)
	c := r.dial()
	c.doLine("SET video:1 5")
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: video, id: 4, metrics: [{name: views, id: 1}]}]
edges: [{name: reply, id: 5, from: video, to: video}]`))
	if err != nil {
		t.Fatal(err)
	}
	r.backend.schema.Store(schema)
	for _, s := range []struct{ line, want string }{
		{"GET video:1", "$5"}, {"INCR video:1", ":6"}, {"INCR video:2", ":1"},
		{"MGET video:1 video:3 video:2", "[$6 nil $1]"},
		{"EXISTS video:1", ":1"}, {"TYPE video:1", "+string"}, {"EXPIRE video:3 10", ":0"},
		{"MULTI", "+OK"}, {"INCR video:1", "+QUEUED"}, {"EXPIREAT video:1 33177117420", "+QUEUED"},
		{"EXPIRETIME video:1", "+QUEUED"}, {"EXEC", "[:7 :1 :33177117420]"}, {"PERSIST video:1", ":1"},

		// The named counter and the metrics of the vertex are independent. DEL removes both.
		{"HINCRBY video:1 views 2", ":2"}, {"HGETALL video:1", "[$views $2]"}, {"GET video:1", "$7"},
		{"EXISTS video:1", ":1"},
		{"DEL video:1", ":1"}, {"GET video:1", "nil"}, {"HGETALL video:1", "[]"},
		{"MULTI", "+OK"}, {"DEL video:1", "+QUEUED"}, {"HSET video:1 views 1", "+QUEUED"}, {"EXEC", "[:0 :1]"},
		{"TYPE video:1", "+hash"}, {"EXPIRE video:1 10", "-ERR expiry is not supported on the hash of a vertex"},
		{"MULTI", "+OK"}, {"INCR video:1", "+QUEUED"}, {"HSET video:1 views 1", "+QUEUED"},
		{"EXEC", "-" + errCrossSlot},
		{"MULTI", "+OK"}, {"DEL video:1 video:2", "+QUEUED"}, {"EXEC", "-" + errCrossSlot},
	} {
		if got := c.doLine(s.line); got != s.want {
			t.Errorf("%s: got %s, want %s", s.line, got, s.want)
		}
	}
}
