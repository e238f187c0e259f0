package cluster

import (
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

func TestLostMapDetector(t *testing.T) {
	type poll struct{ own, leader, unapplied uint64 }
	for name, c := range map[string]struct {
		polls []poll
		lost  bool
	}{
		"lost versions":  {[]poll{{9, 5, 0}, {9, 6, 0}}, true},
		"equal versions": {[]poll{{9, 9, 0}, {9, 9, 0}}, false},
		"one poll":       {[]poll{{9, 9, 0}, {9, 5, 0}}, false},
		"busy leader":    {[]poll{{9, 8, 0}, {10, 9, 0}, {11, 10, 0}}, false},
		"stalled leader": {[]poll{{9, 8, 1}, {9, 8, 1}}, false},
	} {
		var d lostMapDetector
		var err error
		now := time.Now()
		for _, p := range c.polls {
			leader := &peerv1.Replica{Shard: catalogShard, Leader: true, Applied: 20, LastIndex: 20 + p.unapplied}
			reports := nodeReports{"a": {MapVersion: p.leader, Replicas: []*peerv1.Replica{leader}}}
			err = d.observe(&catalog.Map{Version: p.own}, reports, now)
			now = now.Add(lostMapTimeout)
		}
		if (err != nil) != c.lost {
			t.Errorf("%s: got error %v, want one: %t", name, err, c.lost)
		}
	}
}

func TestLostMapIsNoticedAfterItsVersionIsReused(t *testing.T) {
	current := &catalog.Map{Version: 9, Keys: []byte("new")}
	leader := &peerv1.Replica{Shard: catalogShard, Leader: true}
	reports := nodeReports{"a": {MapVersion: 9, MapChecksum: mapChecksum(current), Replicas: []*peerv1.Replica{leader}}}

	for own, lost := range map[*catalog.Map]bool{
		current:                            false,
		{Version: 8, Keys: []byte("old")}:  false,
		{Version: 9, Keys: []byte("lost")}: true,
		{Version: 9, Keys: current.Keys, Schema: []byte("lost")}: true,
	} {
		if err := new(lostMapDetector).observe(own, reports, time.Now()); (err != nil) != lost {
			t.Errorf("%+v: got error %v, want one: %t", own, err, lost)
		}
	}
}
