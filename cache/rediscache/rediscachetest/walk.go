// Package rediscachetest lets tests inspect the contents of a Redis cache.
package rediscachetest

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/cache/rediscache/internal/layouttest"
	"github.com/lianadb/liana/graph"
)

// scanCount is the COUNT argument of SCAN.
const scanCount = 256

// Walk calls emit for every entry on server that has not been invalidated. Each entry has the
// position that rediscache.Tier.Load would report. Walk scans the keyspace twice.
func Walk(ctx context.Context, server *redis.Client, emit func(cache.Key, cache.Entry)) error {
	w := walker{server, emit, map[slotNonce]layout.Namespace{}}
	for _, visit := range []func(context.Context, string) error{w.visitHeader, w.visitEntry} {
		if err := w.scan(ctx, visit); err != nil {
			return err
		}
	}
	return nil
}

type walker struct {
	server *redis.Client
	emit   func(cache.Key, cache.Entry)
	// namespaces maps the nonce in an entry's key to the namespace of its slot header.
	namespaces map[slotNonce]layout.Namespace
}

type slotNonce struct {
	slot  graph.Slot
	nonce layout.Nonce
}

func (w *walker) scan(ctx context.Context, visit func(context.Context, string) error) error {
	for cursor := uint64(0); ; {
		keys, next, err := w.server.Scan(ctx, cursor, layout.KeyVersion+"{*", scanCount).Result()
		if err != nil {
			return err
		}

		for _, key := range keys {
			err := visit(ctx, key)
			if owner, moved := redis.IsMovedError(err); moved {
				err = w.visitAt(ctx, owner, key, visit)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", key, err)
			}
		}

		if cursor = next; cursor == 0 {
			return nil
		}
	}
}

// visitAt visits a key on another server of a Redis Cluster. After a failover or a slot migration, SCAN can
// return keys that the server no longer serves.
func (w *walker) visitAt(ctx context.Context, addr, key string, visit func(context.Context, string) error) error {
	scanned := w.server
	w.server = redis.NewClient(&redis.Options{Addr: addr})
	err := errors.Join(visit(ctx, key), w.server.Close())
	w.server = scanned
	return err
}

func (w *walker) visitHeader(ctx context.Context, key string) error {
	ns, slot, ok := layouttest.ParseHeaderKey(key)
	if !ok {
		return nil
	}
	value, err := w.server.Get(ctx, key).Bytes()
	if errors.Is(err, redis.Nil) {
		return nil
	} else if err != nil {
		return err
	}
	header, err := layout.DecodeHeader(value)
	w.namespaces[slotNonce{slot, header.Nonce}] = ns
	return err
}

func (w *walker) visitEntry(ctx context.Context, key string) error {
	g, k, ok := layouttest.ParseEntryKey(key)
	ns, current := w.namespaces[slotNonce{k.Slot, g}]
	if !ok || !current {
		return nil
	}

	values, err := w.server.MGet(ctx, layout.HeaderKey(ns, k.Slot), key).Result()
	if err != nil {
		return err
	}

	rawHeader, _ := values[0].(string)
	value, exists := values[1].(string)
	if rawHeader == "" || !exists {
		return nil
	}

	header, err := layout.DecodeHeader([]byte(rawHeader))
	if err != nil {
		return err
	}
	if header.Nonce != g {
		return nil
	}

	e, err := layout.DecodeEntry(k.Kind, []byte(value))
	if err != nil {
		return err
	}

	e.At = max(e.At, header.Applied)
	w.emit(k, e)
	return nil
}
