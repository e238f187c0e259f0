package cluster

import (
	"slices"
	"testing"
	"time"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

func TestUnreachableGatewayIsDeletedAfterItsOwnTimeout(t *testing.T) {
	start := time.Now()
	l := &reconciler{
		gatewayTimeout: time.Minute, leaderSince: start.Add(-time.Hour),
		lastSeen: map[string]time.Time{}, listedSince: map[string]time.Time{},
	}
	without := &catalog.Map{Nodes: []catalog.Node{
		{ID: "down", Storage: true, State: catalog.Active}, {ID: "removed", Gateway: true, State: catalog.Removed},
	}}
	with := &catalog.Map{
		Nodes: append(slices.Clone(without.Nodes), catalog.Node{ID: "web", Gateway: true, State: catalog.Active}),
	}
	for _, round := range []struct {
		second           int
		mp               *catalog.Map
		reports, deleted bool
	}{
		{0, with, false, false}, // The gateway has just joined.
		{50, with, true, false},
		{110, with, false, false},
		{111, with, false, true},
		{112, without, false, false},
		{200, with, false, false}, // The gateway has registered again.
		{261, with, false, true},
	} {
		now, reports := start.Add(time.Duration(round.second)*time.Second), nodeReports{}
		if round.reports {
			reports = nodeReports{"web": {}}
		}
		var want []catalog.Edit
		if round.deleted {
			want = append(want, &catalogv1.DeleteGateway{Id: "web"})
		}
		l.observeNodes(round.mp, reports, now)
		if got := l.gatewayEdits(round.mp, now); !sameEdits(got, want...) {
			t.Errorf("second %d: got %v, want %v", round.second, got, want)
		}
	}
}

func TestNewNodeReplacesOnlyTheStorageNodeWithItsHostName(t *testing.T) {
	mp := &catalog.Map{Nodes: []catalog.Node{
		{ID: "gateway", PeerAddr: "db1:7403", Gateway: true, State: catalog.Active},
		{ID: "ipv4", PeerAddr: "10.0.0.1:7403", Storage: true, State: catalog.Active},
		{ID: "ipv6", PeerAddr: "[fe80::1%eth0]:7403", Storage: true, State: catalog.Active},
		{ID: "new", PeerAddr: "db1:7403", Storage: true, State: catalog.Active},
		{ID: "old", PeerAddr: "db1:7403", Storage: true, State: catalog.Active},
		{ID: "older", PeerAddr: "db1:7403", Storage: true, State: catalog.Removed},
	}}
	for addr, want := range map[string][]string{
		"db1:7403": {"old"}, "db1:7413": nil, "10.0.0.1:7403": nil, "[fe80::1%eth0]:7403": nil,
	} {
		if got := replacedNodes(mp, catalog.Node{ID: "new", PeerAddr: addr, Storage: true}); !slices.Equal(got, want) {
			t.Errorf("%s replaces %v, want %v", addr, got, want)
		}
	}
	if got := replacedNodes(mp, catalog.Node{ID: "new", PeerAddr: "db1:7403", Gateway: true}); got != nil {
		t.Errorf("a gateway replaces %v", got)
	}
}
