package query

import (
	"context"
	"maps"

	"github.com/lianadb/liana/graph"
)

// maxSubtractions limits how often subtractFromLength starts again because a vertex of B has entered or left A.
const maxSubtractions = 3

// subtract computes a page of a difference, and reports whether more members may follow.
func (p *pageBuilder) subtract(ctx context.Context) (more bool, err error) {
	if p.q.CountOnly && p.from == nil {
		if done, err := p.subtractFromLength(ctx); err != nil || done {
			return false, err
		}
	}
	return p.probe(ctx, p.budget)
}

// subtractFromLength counts a difference without scanning A, as the length of A less the vertices of B that A has.
// It reports false if B is too long, or if those vertices keep changing.
func (p *pageBuilder) subtractFromLength(ctx context.Context) (done bool, err error) {
	lengths, err := p.lengths(ctx)
	if err != nil || !p.isShortB(lengths) {
		return false, err
	}
	edgesB, truncated, err := p.scanB(ctx)
	if err != nil || truncated {
		return false, err
	}

	before, err := p.find(ctx, edgesB, p.b.types, p.a)
	if err != nil {
		return false, err
	}

	// No single read returns both the length and the common vertices. If a vertex of B entered or left A between two
	// reads, the result would be a size that the difference never had. So the length is read between two searches,
	// which must agree.
	for range maxSubtractions {
		p.requireSeen()
		length, err := p.count(ctx, p.a)
		if err != nil {
			return false, err
		}

		p.requireSeen()
		after, err := p.find(ctx, edgesB, p.b.types, p.a)
		if err != nil {
			return false, err
		}

		if maps.Equal(before[0], after[0]) {
			p.page.Count = max(0, int(length[0])-len(after[0]))
			return true, nil
		}
		before = after
	}
	return false, nil
}

// requireSeen makes later reads at least as fresh as those so far, whichever replica or cache answers them.
func (p *pageBuilder) requireSeen() {
	p.ro.Token = graph.MergeTokens(append(p.tokens, p.ro.Token)...)
}
