package store

import (
	"context"

	"github.com/lianadb/liana/graph/check"
)

// NewChecker returns a checker for the replicas of s.
func NewChecker(s *Store) *check.Checker { return check.New(checkHost{s}, s.Meta()) }

// checkHost adapts a Store to check.Host.
type checkHost struct{ store *Store }

func (h checkHost) adapt(mb *member) *check.Replica {
	return &check.Replica{
		Views: mb.views, Outbox: mb.outbox, Acquire: mb.serving,
		Fail: func(err error) bool { return h.store.damaged(mb, err) },
	}
}

func (h checkHost) Replicas() (all []*check.Replica) {
	for _, mb := range h.store.replicas() {
		all = append(all, h.adapt(mb))
	}
	return all
}

func (h checkHost) Replica(id uint32) (*check.Replica, error) {
	mb, err := h.store.memberAt(id)
	if err != nil {
		return nil, err
	}
	return h.adapt(mb), nil
}

func (h checkHost) Execute(ctx context.Context, id uint32, cmd []byte) error {
	_, err := h.store.askShard(ctx, id, cmd)
	return err
}
