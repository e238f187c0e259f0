package store_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/backup"
)

// A backup that starts as soon as a deletion is done has neither the vertex's ID nor its properties.
func TestBackupHasNoTraceOfDeletedVertex(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, nil)
	like, follow, published := node.EdgeType("like"), node.EdgeType("follow"), node.EdgeType("published")
	const secret = "private property"
	props, err := graph.EncodeProps(map[string]string{"k": secret})
	graphtest.Must(t, err)
	// The expiry queue has entries with the IDs of both vertices.
	props = edgelist.Attributes{ExpireAt: time.Now().Add(time.Hour).UnixMicro(), Data: props}.Encode()
	quota := &graph.Quota{Name: "daily", Limit: 1000, PeriodSeconds: 86400}
	// The first user has only outgoing edges, so its deletion sends no requests to other shards.
	for round, types := range [][]graph.EdgeType{{like, published}, {like, follow}} {
		user := graph.Vertex{Type: 1, ID: 0x1122334455 + uint64(round)}
		var ms []graph.Mutation
		for neighbor := uint64(1); neighbor <= 20; neighbor++ {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 100 + neighbor, Dst: neighbor})
			for _, typ := range types {
				ms = append(ms, graph.Mutation{
					Op: graph.OpAdd, Type: typ, Src: user.ID, Dst: neighbor, Props: props, Quota: quota,
				})
			}
			if types[1] == follow {
				ms = append(ms, graph.Mutation{
					Op: graph.OpAdd, Type: follow, Src: 1000*neighbor + 1, Dst: user.ID, Props: props,
				})
			}
		}
		node.Mutate(ms...)
		hidden := graph.Vertex{Type: 2, ID: uint64(1 + round)}
		startJob(node, graph.VertexHide, hidden)
		waitForVertexState(t, node, hidden, graph.VertexHidden)
		startJob(node, graph.VertexDelete, user)
		waitForVertexState(t, node, user, graph.VertexActive)
		shards := takeBackup(node, uint64(1+round))
		traces := [][]byte{
			[]byte(secret), binary.BigEndian.AppendUint64(nil, user.ID),
			binary.LittleEndian.AppendUint64(nil, user.ID)[:5],
			binary.AppendUvarint(nil, user.ID), binary.AppendUvarint(nil, user.ID+1), // The latter is a job's cursor.
		}
		for _, s := range shards {
			for _, block := range s.blocks {
				graphtest.Must(t, backup.EachRow(block, func(key, value []byte) error {
					for _, trace := range traces {
						if bytes.Contains(key, trace) || bytes.Contains(value, trace) {
							t.Errorf("round %d: row %x of shard %d contains %q", round, key, s.ID, trace)
						}
					}
					return nil
				}))
			}
		}
		verifiedArchive(t, shards)
	}
	node.Check()
}

// Once a vertex is reported hidden, a node without a replica of its shard rejects edges to it, even
// if that node has just learned that the shard has no hidden vertices.
func TestEveryNodeRejectsEdgesOnceVertexIsHidden(t *testing.T) {
	t.Parallel()
	pair := storetest.NewPair(t)
	user, follow := graph.Vertex{Type: 1, ID: pair.UserOn(1)}, pair.Nodes[0].EdgeType("follow")
	add := func(r *router.Router, src uint64) error {
		res, _, err := r.Mutate(t.Context(), []graph.Mutation{{Op: graph.OpAdd, Type: follow, Src: src, Dst: user.ID}},
			graph.WaitBoth)
		if err != nil {
			return err
		}
		return res[0].Err
	}
	config := pair.Configs[0]
	config.StateCheckTimeout = time.Minute // A check must not time out on a busy machine.
	r := router.New(config)
	graphtest.Must(t, add(r, 1000))
	startJob(pair.Nodes[1], graph.VertexHide, user)
	waitForVertexState(t, pair.Nodes[1], user, graph.VertexHidden)
	var writers sync.WaitGroup
	for src := range uint64(16) {
		writers.Go(func() {
			if err := add(r, 2000+src); !errors.Is(err, graph.ErrHidden) {
				t.Errorf("edge from user %d: got %v, want ErrHidden", 2000+src, err)
			}
		})
	}
	writers.Wait()
}

// A job does not end before the lists of other vertices reflect it.
func TestJobWaitsForInverseEdges(t *testing.T) {
	t.Parallel()
	pair := storetest.NewPair(t)
	node, user := pair.Nodes[0], graph.Vertex{Type: 1, ID: pair.UserOn(0)}
	node.Add(node.EdgeType("follow"), user.ID, pair.UserOn(1), 1)
	startJob(node, graph.VertexHide, user)
	waitForVertexState(t, node, user, graph.VertexHidden)
	unreachable := func() error { return graph.ErrUnreachable }
	pair.Fail.Store(&unreachable)
	startJob(node, graph.VertexUnhide, user)
	rep := node.Store.Replicas.Get(node.Store.Meta().ShardOf(graph.SlotOf(user)))
	poll.Until(t, "the inverse edge is queued", func() bool { return !rep.Outbox.AckedUpTo(math.MaxUint64) })
	// A later job on the same shard shows that the worker has had the chance to end the first one.
	other := graph.Vertex{Type: 2, ID: 1}
	for node.Store.Meta().ShardOf(graph.SlotOf(other)) != rep.ID {
		other.ID++
	}
	startJob(node, graph.VertexHide, other)
	waitForVertexState(t, node, other, graph.VertexHidden)
	job, err := storetest.VertexJob(t.Context(), node.Store, graph.JobRequest{Op: graph.VertexGet, Vertex: user})
	if err != nil || job.State != graph.VertexUnhiding {
		t.Errorf("before the inverse edge is delivered: got %v, %v; want the state unhiding", job.State, err)
	}
	pair.Fail.Store(nil)
	waitForVertexState(t, node, user, graph.VertexActive)
}
