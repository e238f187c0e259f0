package cluster

import (
	"slices"
	"strings"
	"testing"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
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

func TestCheckCaughtUp(t *testing.T) {
	// Node a follows node b in shard 0 and the catalog. Node old has lost its data, and had a's address.
	type facts struct {
		mp      *catalog.Map
		reports nodeReports
	}
	leader := func(f facts) *peerv1.Replica { return f.reports["b"].Replicas[0] }
	for name, test := range map[string]struct {
		change func(facts)
		want   string
	}{
		"caught up":       {func(facts) {}, ""},
		"not registered":  {func(f facts) { f.mp.Nodes = f.mp.Nodes[1:] }, "out of date"},
		"outdated map":    {func(f facts) { f.reports["b"].MapVersion = 2 }, "out of date"},
		"behind":          {func(f facts) { leader(f).Applied += maxPromotionLag + 1 }, "shard 0"},
		"learner":         {func(f facts) { leader(f).Members[0].Voter = false }, "shard 0"},
		"no leader":       {func(f facts) { leader(f).Leader = false }, "shard 0"},
		"missed a split":  {func(f facts) { f.reports["a"].Replicas = f.reports["a"].Replicas[1:] }, "shard 0"},
		"lost catalog":    {func(f facts) { f.reports["a"].Replicas = f.reports["a"].Replicas[:1] }, "the catalog"},
		"incoming move":   {func(f facts) { f.mp.Shards[1].Moving = &catalog.Move{To: "a"} }, "shard 1"},
		"rebuild pending": {func(f facts) { f.mp.Shards[1].Replicas[0].Node = "old" }, "remove-node old"},
	} {
		both := []catalog.Replica{{Node: "a"}, {Node: "b"}}
		f := facts{&catalog.Map{
			Version: 1, Catalog: catalog.Shard{ID: catalogShard, Replicas: both},
			Nodes: []catalog.Node{
				{ID: "a", PeerAddr: "db1:7403"}, {ID: "b", PeerAddr: "db2:7403"}, {ID: "old", PeerAddr: "db1:7403"},
			},
			Shards: []catalog.Shard{{Replicas: both}, {ID: 1, Replicas: []catalog.Replica{{Node: "b"}}}},
		}, nodeReports{"a": {}, "b": {}}}
		for _, shard := range []uint32{0, catalogShard} {
			members := []*peerv1.Member{{Replica: "a-1", Voter: true}, {Replica: "b-1", Voter: true}}
			for node, report := range f.reports {
				report.Replicas = append(report.Replicas, &peerv1.Replica{
					Shard: shard, Replica: node + "-1", Leader: node == "b", Applied: 10, Members: members,
				})
			}
		}
		test.change(f)
		err := checkCaughtUp("a", f.mp, f.reports)
		wrongMessage := err != nil && !strings.Contains(err.Error(), test.want)
		if (err == nil) != (test.want == "") || wrongMessage {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func TestWarningsForSettingsThatDiffer(t *testing.T) {
	mp := &catalog.Map{Version: 1, Nodes: []catalog.Node{
		{ID: "a", Storage: true}, {ID: "b", Storage: true}, {ID: "gateway", Gateway: true},
	}}
	for name, test := range map[string]struct {
		reports nodeReports
		want    string
	}{
		"equal":                 {nodeReports{"a": {}, "b": {}, "gateway": {ReadReplicaLimit: 3}}, ""},
		"unreachable":           {nodeReports{"a": {HasCache: true, ReadReplicaLimit: -1}}, ""},
		"gateway without cache": {nodeReports{"a": {HasCache: true}, "b": {HasCache: true}, "gateway": {}}, ""},
		"storage without cache": {nodeReports{"a": {}, "b": {}, "gateway": {HasCache: true}}, "--redis: a, b"},
		"read replicas":         {nodeReports{"a": {}, "b": {ReadReplicaLimit: -1}}, "it is auto on b; 0 on a"},
		"versions":              {nodeReports{"a": {Version: "2"}, "gateway": {Version: "1"}}, "1 on gateway; 2 on a"},
	} {
		got := strings.Join(settingWarnings(mp, test.reports), "\n")
		if (got == "") != (test.want == "") || !strings.HasSuffix(got, test.want) {
			t.Errorf("%s: got %q, want the suffix %q", name, got, test.want)
		}
	}
}
