package target

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// LinkStore is a client for the "links" workload. It is safe for concurrent use. All reads are linearizable. The
// methods that take a link as the argument list use only its source and type.
type LinkStore interface {
	// AddLinks stores a batch of new links. FinishLoad must follow the last batch.
	AddLinks(ctx context.Context, links []workload.Link) error
	FinishLoad(ctx context.Context) error

	// PutLink adds or replaces a link, and gives it the current time.
	PutLink(ctx context.Context, link workload.Link) error
	DeleteLink(ctx context.Context, link workload.Link) error
	CountLinks(ctx context.Context, list workload.Link) (int64, error)
	// GetLinks appends to page the links of a list that have one of the destinations.
	GetLinks(ctx context.Context, list workload.Link, dsts []uint64, page []workload.Link) ([]workload.Link, error)
	// ListLinks appends to page up to workload.LinkPageSize links, newest first. If list.Time is not 0, it omits
	// the links from that time on.
	ListLinks(ctx context.Context, list workload.Link, page []workload.Link) ([]workload.Link, error)
}

// OpenLinks prepares an empty system for the "links" workload. Liana must have started with LianaOptions.Links.
func OpenLinks(ctx context.Context, s Server) (LinkStore, error) {
	switch s := s.(type) {
	case *lianaServer:
		return lianaLinks{s.conns[0].Linearizable()}, nil
	case *Cluster:
		return lianaLinks{s.conns[0].Linearizable()}, nil
	case *mysqlServer:
		return openMySQLLinks(ctx, s)
	}
	return nil, fmt.Errorf("%s does not support the links workload (allowed: liana, liana-replicated, mysql)", s.Name())
}
