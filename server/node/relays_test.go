package node

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/catalog"
)

func TestRelaysStayInTheRegion(t *testing.T) {
	mp := &catalog.Map{Version: 1, PrimaryRegion: "east"}
	for _, id := range strings.Split("abcxy", "") {
		region := "east"
		if id >= "x" {
			region = "west"
		}
		mp.Nodes = append(mp.Nodes, catalog.Node{ID: id, Region: region, Storage: true})
	}

	for link, want := range map[string]string{"ab": "c", "ax": "bcy", "xy": "abc"} {
		d := &discovery{self: catalog.Node{ID: link[:1]}, maps: catalog.NewMapCache(mp)}
		if got := strings.Join(d.relays(link[1:]), ""); got != want {
			t.Errorf("link %s: got the relays %s, want %s", link, got, want)
		}
	}
}
