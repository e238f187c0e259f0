package node

import (
	"context"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/server/sink"
)

// changeSink owns the worker that writes this node's changes to Redis streams.
type changeSink struct {
	writer *sink.Sink
	client redis.UniversalClient
	cancel context.CancelFunc
	worker sync.WaitGroup
}

func (n *Node) openSink() error {
	cfg := n.cfg.Sink
	if cfg.Redis.Addrs == "" || !n.cfg.Cluster.HasRole(RoleStorage) {
		return nil
	}
	opts, err := cfg.Redis.clientOptions("sink.redis", n.cfg.Host)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &changeSink{client: redis.NewUniversalClient(&opts), cancel: cancel}
	s.writer = sink.New(sink.Config{
		Source: storeSource{n.graph.Reader, n.graph.Meta(), n.graph.Replicas, n.router.Dictionary()},
		Client: s.client, Stream: cfg.Stream, MaxLen: cfg.MaxLen,
		OnError: warnFunc(n.log, "cannot write changes to Redis streams; will retry, but the streams will miss any changes that expire from the change log in the meantime"),
	})
	s.worker.Go(func() { s.writer.Run(ctx) })
	n.sink = s
	return nil
}

func (s *changeSink) close() error {
	s.cancel()
	s.worker.Wait()
	return s.client.Close()
}

// storeSource implements sink.Source.
type storeSource struct {
	*store.Reader
	*graph.Metadata
	*replica.Set
	*dictionary.Dictionary
}
