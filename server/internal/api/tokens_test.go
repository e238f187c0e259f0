package api

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
)

// timelineSource is a graph.SchemaSource that has only a timeline.
type timelineSource struct{ graph.SchemaSource }

func (timelineSource) Timeline() graph.Timeline { return 7 }

// A recovery may have lost the schema change that an earlier token requires.
func TestTokenOfEarlierEpochRequiresNoSchema(t *testing.T) {
	current := epoch.Epoch{Number: 1, ID: 1}
	ss := &sessions{schemas: timelineSource{}, epoch: current}
	earlier := (&graph.Token{Timeline: 7, SchemaRevision: 9}).Encode()
	later := (&graph.Token{Timeline: 7, SchemaRevision: 2, Epoch: current}).Encode()

	for text, want := range map[string]uint64{
		earlier:               0,
		later:                 2,
		earlier + "." + later: 2,
		later + "." + earlier: 2,
	} {
		token, err := ss.parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if token.SchemaRevision != want {
			t.Errorf("%s requires revision %d, want %d", text, token.SchemaRevision, want)
		}
	}
}
