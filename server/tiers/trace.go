package tiers

import (
	"context"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph/calltrace"
)

// Traced wraps tier so that each Load appears in call traces under the given name.
func Traced(name string, tier cache.Source) cache.Source { return tracedSource{tier, name} }

type tracedSource struct {
	tier cache.Source
	name string
}

// Load implements cache.Source.
func (s tracedSource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	ctx, step := calltrace.Start(ctx, s.name)
	defer step.End()
	return s.tier.Load(ctx, reqs, got)
}
