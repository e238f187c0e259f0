package catalog

import (
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"
)

// The reconciler makes one transfer at a time and then asks again, so the answer must not change on the way.
func TestShardsWithTheSameReplicasShareALeader(t *testing.T) {
	for seed := range int64(50) {
		rng := rand.New(rand.NewSource(seed))
		m := cluster(t, 3+rng.Intn(3), 1+rng.Intn(40), 3)
		status := ClusterStatus{Leaders: map[uint32]string{}, ShareLeader: map[uint32]bool{}}
		for _, s := range m.Shards {
			status.Leaders[s.ID], status.ShareLeader[s.ID] = s.Replicas[rng.Intn(3)].Node, true
		}
		for transfers := 0; ; transfers++ {
			chosen := PreferredLeaders(m, status)
			var wrong []uint32
			for _, s := range m.Shards {
				if chosen[s.ID] != status.Leaders[s.ID] {
					wrong = append(wrong, s.ID)
				}
			}
			if len(wrong) == 0 {
				break
			}
			if transfers > 2*len(m.Shards) {
				t.Fatalf("seed %d: leaders still move after %d transfers", seed, transfers)
			}
			id := wrong[rng.Intn(len(wrong))]
			status.Leaders[id] = chosen[id]
		}
		leaderOf := map[string]string{}
		for _, s := range m.Shards {
			var nodes []string
			for _, r := range s.Replicas {
				nodes = append(nodes, r.Node)
			}
			slices.Sort(nodes)
			key, leader := strings.Join(nodes, ","), status.Leaders[s.ID]
			other, ok := leaderOf[key]
			twoLeaders := ok && other != leader
			if twoLeaders || !slices.Contains(nodes, leader) {
				t.Fatalf("seed %d: the shards on %s have the leaders %s and %s", seed, key, other, leader)
			}
			leaderOf[key] = leader
		}
	}
}

// Three nodes hold six shards. In this model, a follower needs half the CPU of a leader.
func TestLeadersSpreadOnlyIfThatHelps(t *testing.T) {
	nodes := []string{"a", "b", "c"}
	mp := &Map{}
	var replicas []Replica
	for _, id := range nodes {
		mp.Nodes = append(mp.Nodes, Node{ID: id, Storage: true, State: Active})
		replicas = append(replicas, Replica{Node: id})
	}
	leaders := map[uint32]string{}
	for id := range uint32(6) {
		mp.Shards, leaders[id] = append(mp.Shards, Shard{ID: id, Replicas: replicas}), "b"
	}
	const cores = 8
	var policy LeaderPolicy
	now := time.Unix(1, 0)
	for _, phase := range []struct {
		name               string
		load               float64 // cores that the leader of all shards needs
		oneMachine         bool
		duration           time.Duration
		transfers, leaders int
	}{
		{"unknown load", -1, false, time.Hour, 0, 1},
		{"spare capacity", 7, false, time.Hour, 0, 1},
		{"a burst", 8, false, 50 * time.Second, 0, 1},
		{"a pause", 1, false, time.Second, 0, 1},
		{"another burst", 8, false, 50 * time.Second, 0, 1},
		{"shared cores", 8, true, time.Hour, 0, 1},
		{"saturated leader", 8, false, time.Hour, 4, 3},
		{"slightly less load", 6, false, time.Hour, 0, 3},
		{"a short lull", 1, false, 5 * time.Minute, 0, 3},
		{"a long lull", 1, false, time.Hour, 4, 1},
	} {
		transfers, led := 0, map[string]int{}
		for end := now.Add(phase.duration); now.Before(end); now = now.Add(time.Second) {
			clear(led)
			for _, node := range leaders {
				led[node]++
			}
			cpu := map[string]CPU{}
			for _, id := range nodes {
				cpu[id] = CPU{}
				used := phase.load * (1 + float64(led[id])/6) / 2
				if phase.oneMachine {
					cpu[id] = CPU{used * used / 64 * 1.5, 0.165}
				} else if used > 0 {
					cpu[id] = CPU{used, cores - used}
				}
			}
			shared := policy.ShareLeader(mp, leaders, cpu, now)
			status := ClusterStatus{Leaders: leaders, ShareLeader: shared}
			for id, node := range PreferredLeaders(mp, status) {
				if leaders[id] != node {
					leaders[id] = node
					transfers++
				}
			}
		}
		if transfers != phase.transfers || len(led) != phase.leaders {
			t.Errorf("%s: %d transfers to %v, want %d transfers and %d leader nodes",
				phase.name, transfers, led, phase.transfers, phase.leaders)
		}
	}
}

// The reconciler skips a transfer to a faulty node, so choosing one would leave a shard on a leader without space.
func TestFaultyNodesAreNotChosenAsLeaders(t *testing.T) {
	m := cluster(t, 3, 6, 3)
	faulty, full, good := m.Nodes[0].ID, m.Nodes[1].ID, m.Nodes[2].ID

	for _, share := range []bool{false, true} {
		status := ClusterStatus{
			Faulty: map[string]bool{faulty: true}, LowDisk: map[string]bool{full: true},
			Leaders: map[uint32]string{}, ShareLeader: map[uint32]bool{},
		}
		for _, s := range m.Shards {
			status.Leaders[s.ID], status.ShareLeader[s.ID] = full, share
		}

		for id, node := range PreferredLeaders(m, status) {
			if node != good {
				t.Errorf("with shared leaders %v, shard %d goes to %s, want %s", share, id, node, good)
			}
		}
	}
}
