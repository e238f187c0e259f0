package rediscache

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/cache/rediscache/internal/layouttest"
	"github.com/lianadb/liana/graph"
)

// migration moves a Redis Cluster hash slot between servers, key by key.
type migration struct {
	t        *testing.T
	hash     int64
	from, to *redis.Client
	ids      [2]string
	port     string
}

func startMigration(t *testing.T, c *cluster, key string) *migration {
	t.Helper()
	ctx, m := context.Background(), &migration{t: t}
	var err error
	for _, s := range c.servers {
		one := redis.NewClient(&redis.Options{Addr: s.Addr})
		t.Cleanup(func() { one.Close() })
		m.hash, err = one.ClusterKeySlot(ctx, key).Result()
		must(t, err)
		id, err := one.Do(ctx, "cluster", "myid").Text()
		must(t, err)
		owned, err := one.ClusterNodes(ctx).Result()
		must(t, err)
		if m.from == nil && ownsHash(owned, m.hash) {
			m.from, m.ids[0] = one, id
		} else if m.to == nil {
			m.to, m.ids[1], m.port = one, id, s.Port
		}
	}
	must(t, m.to.Do(ctx, "cluster", "setslot", m.hash, "importing", m.ids[0]).Err())
	must(t, m.from.Do(ctx, "cluster", "setslot", m.hash, "migrating", m.ids[1]).Err())
	return m
}

// ownsHash reports whether the "myself" line of CLUSTER NODES includes the hash slot.
func ownsHash(nodes string, hash int64) bool {
	for line := range strings.Lines(nodes) {
		if !strings.Contains(line, "myself") {
			continue
		}
		for _, f := range strings.Fields(line)[8:] {
			var lo, hi int64
			if n, _ := fmt.Sscanf(f, "%d-%d", &lo, &hi); n == 2 && hash >= lo && hash <= hi {
				return true
			}
		}
	}
	return false
}

// move migrates the keys for which pick returns true to the target server.
func (m *migration) move(pick func(string) bool) {
	m.t.Helper()
	ctx := context.Background()
	keys, err := m.from.ClusterGetKeysInSlot(ctx, int(m.hash), 1000).Result()
	must(m.t, err)
	for _, k := range keys {
		if pick(k) {
			must(m.t, m.from.Migrate(ctx, "127.0.0.1", m.port, k, 0, 5*time.Second).Err())
		}
	}
}

func (m *migration) finish() {
	m.t.Helper()
	m.move(func(string) bool { return true })
	for _, c := range []*redis.Client{m.to, m.from} {
		must(m.t, c.Do(context.Background(), "cluster", "setslot", m.hash, "node", m.ids[1]).Err())
	}
}

func isHeaderKey(key string) bool {
	_, _, ok := layouttest.ParseHeaderKey(key)
	return ok
}

// Reads stay correct while a slot migrates. If the feeder runs into the migration, it resets the
// slot afterward.
func TestReshardingUnderChanges(t *testing.T) {
	for name, first := range map[string]func(string) bool{
		"HeaderMovesFirst": isHeaderKey,
		"HeaderMovesLast":  func(k string) bool { return !isHeaderKey(k) },
		"NothingMovesYet":  func(string) bool { return false },
		"AllMovesAtOnce":   func(string) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			cl := startCluster(t)
			w := newRedisEnv(t, testTierConfig(), newClient(t, cl.options()),
				newClient(t, cl.options(), withFeederOptions))
			round := func() error { return w.feeder.Sync(t.Context()) }
			change := func(neighbor uint64) {
				w.m.Apply(cachetest.Add(cachetest.Like(5), neighbor, 1), cachetest.Add(cachetest.Like(21), neighbor, 1))
				must(t, w.follower.PollOnce(t.Context()))
				w.checkRead(count(5))
				w.checkRead(count(21))
			}
			must(t, round())
			for neighbor := range uint64(4) {
				change(neighbor + 1)
				must(t, round())
			}
			before := w.feeder.shards[1].slots[5].header
			m := startMigration(t, cl, layout.HeaderKey(0, 5))
			m.move(first)
			faults := 0
			for neighbor := range uint64(4) {
				change(neighbor + 10)
				if round() != nil {
					faults++
				}
			}
			m.finish()
			poll.UntilSuccess(t, "Sync succeeds after the migration", round)
			change(30)
			poll.UntilSuccess(t, "Sync succeeds after another write", round)
			if p := w.feeder.shards[1].slots[5].header; (faults > 0) != (p.Nonce != before.Nonce) {
				t.Errorf("%d syncs failed and the nonce went from %d to %d; want a change only after failures",
					faults, before.Nonce, p.Nonce)
			}
			w.verifySlot(newClient(t, cl.options()), 5)
		})
	}
}

// verifySlot compares a slot's cached counts entries with storage.
func (r *redisEnv) verifySlot(c redis.UniversalClient, slot graph.Slot) {
	r.t.Helper()
	ctx, last := context.Background(), r.m.Last(slot)
	v, err := c.Get(ctx, layout.HeaderKey(0, slot)).Bytes()
	must(r.t, err)
	p, err := layout.DecodeHeader(v)
	must(r.t, err)
	if p.Applied < last {
		r.t.Errorf("slot %d is at position %d, want %d", slot, p.Applied, last)
	}
	for id := uint64(slot); id < 200; id += uint64(r.m.Slots) {
		k := cache.CountsKey(slot, cachetest.Like(id).Vertex)
		v, err := c.Get(ctx, layout.EntryKey(p.Nonce, &k)).Bytes()
		if err != nil {
			continue
		}
		e, err := layout.DecodeEntry(k.Kind, v)
		must(r.t, err)
		want := r.m.Entry(&k)
		if !bytes.Equal(e.Data, want.Data) {
			r.t.Errorf("%v: cached %v, storage %v", k, cache.Counts(e.Data).Fields(), cache.Counts(want.Data).Fields())
		}
	}
}
