package cluster

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/server/catalog"
)

func TestClockVotersOmitDeadNodesWithoutVoters(t *testing.T) {
	for _, test := range []struct{ voters, responded, want string }{
		{"abc", "abcdef", "abcdef"},
		{"abc", "ab", "abc"},
		{"abc", "ef", "abcef"},
		{"a", "ac", "acb"},
		{"a", "a", "abc"},
	} {
		mp := &catalog.Map{Shards: make([]catalog.Shard, 1)}
		for _, id := range strings.Split("abcdef", "") {
			mp.Nodes = append(mp.Nodes, catalog.Node{ID: id, Storage: true})
		}
		for _, id := range strings.Split(test.voters, "") {
			mp.Shards[0].Replicas = append(mp.Shards[0].Replicas, catalog.Replica{Node: id})
		}
		samples := map[string]clock.Sample{}
		for _, id := range strings.Split(test.responded, "") {
			samples[id] = clock.Sample{}
		}

		if got := strings.Join(clockVoters(mp, samples), ""); got != test.want {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}
