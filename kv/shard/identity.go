package shard

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

// maxNodeID is the maximum length of a node ID in bytes.
const maxNodeID = 64

// maxClusterID is the maximum length of a cluster ID in bytes.
const maxClusterID = 64

const stableIdentityKey = "stamp"

// loadIdentity returns the node identity that is recorded in all three stores, or creates one if
// the stores are new. A new identity is written to the stable store last, so finding it there means
// that initialization has completed.
func loadIdentity(state, log kv.Store, stable *stablestore.Store, wanted string) (identity, error) {
	b, err := stable.Get([]byte(stableIdentityKey))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return createIdentity(state, log, stable, wanted)
	}
	if err != nil {
		return identity{}, fmt.Errorf("stable store: node identity: %w", err)
	}

	own, err := decodeIdentity(b)
	if err != nil {
		return identity{}, fmt.Errorf("stable store: %w", err)
	}
	if wanted != "" && wanted != own.nodeID {
		return identity{}, fmt.Errorf("%w: the data belongs to node %q, but this node is configured as %q; "+
			"correct the node ID or use another data directory", ErrForeignStore, own.nodeID, wanted)
	}

	if err := checkIdentity("state", state, stateIdentityKey(), own); err != nil {
		return identity{}, err
	}
	return own, checkIdentity("log", log, logIdentityKey(), own)
}

func checkIdentity(name string, store kv.Store, key []byte, own identity) error {
	b, err := store.Get(nil, key)
	switch {
	case errors.Is(err, kv.ErrNotFound):
		return fmt.Errorf("%w: the %s store has no node identity, but the stable store belongs to node %q (%x); "+
			"restore the %s store, or delete the data directory and rejoin the cluster",
			ErrForeignStore, name, own.nodeID, own.incarnation, name)
	case err != nil:
		return fmt.Errorf("%s store: node identity: %w", name, err)
	}

	got, err := decodeIdentity(b)
	if err != nil {
		return fmt.Errorf("%s store: %w", name, err)
	}
	if got != own {
		return fmt.Errorf("%w: the %s store belongs to node %q (%x), but the stable store belongs to node %q (%x); "+
			"restore the matching stores, or delete the data directory and rejoin the cluster",
			ErrForeignStore, name, got.nodeID, got.incarnation, own.nodeID, own.incarnation)
	}

	return nil
}

func createIdentity(state, log kv.Store, stable *stablestore.Store, nodeID string) (identity, error) {
	for _, s := range []struct {
		name  string
		store kv.Store
		key   []byte
	}{{"state", state, stateIdentityKey()}, {"log", log, logIdentityKey()}} {
		fresh, err := holdsOnly(s.store, s.key)
		if err != nil {
			return identity{}, fmt.Errorf("%s store: %w", s.name, err)
		}
		if !fresh {
			return identity{}, fmt.Errorf("%w: the %s store holds data, but the stable store has no node identity; "+
				"restore the stable store, or delete the data directory and rejoin the cluster",
				ErrForeignStore, s.name)
		}
	}

	own := identity{nodeID: nodeID, incarnation: [8]byte(randomBytes())}
	if own.nodeID == "" {
		own.nodeID = hex.EncodeToString(randomBytes())
	}

	if err := setSync(state, stateIdentityKey(), own.encode()); err != nil {
		return identity{}, fmt.Errorf("state store: node identity: %w", err)
	}
	if err := setSync(log, logIdentityKey(), own.encode()); err != nil {
		return identity{}, fmt.Errorf("log store: node identity: %w", err)
	}
	if err := stable.Set([]byte(stableIdentityKey), own.encode()); err != nil {
		return identity{}, fmt.Errorf("stable store: node identity: %w", err)
	}

	return own, nil
}

func randomNumber() uint64 { return binary.BigEndian.Uint64(randomBytes()) }

func randomBytes() []byte {
	b := make([]byte, 8)
	rand.Read(b) // never fails
	return b
}

func setSync(store kv.Store, key, value []byte) error {
	b := store.NewBatch()
	defer b.Close()
	if err := b.Set(key, value); err != nil {
		return err
	}
	return b.Commit(kv.Sync)
}
