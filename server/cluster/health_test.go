package cluster

import (
	"slices"
	"testing"

	"github.com/lianadb/liana/kv/catalog"
)

func TestClusterHealthListsStorageNodesWithoutSink(t *testing.T) {
	mp := &catalog.Map{Version: 1, Nodes: []catalog.Node{
		{ID: "configured", Storage: true}, {ID: "down", Storage: true}, {ID: "gateway", Gateway: true},
		{ID: "missing", Storage: true},
	}}
	c := clusterHealth("gateway", mp, nodeReports{"configured": {HasSink: true}, "gateway": {}, "missing": {}})
	if want := []string{"missing"}; !c.HasSink || !slices.Equal(c.WithoutSink, want) {
		t.Errorf("got HasSink %t and WithoutSink %q, want true and %q", c.HasSink, c.WithoutSink, want)
	}
}
