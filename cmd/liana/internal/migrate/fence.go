package migrate

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// forMigration returns a target whose edge writes the cluster refuses after a cutover. It fails if the edges
// of source have been cut over already.
func (t Target) forMigration(ctx context.Context, source Source) (Target, error) {
	if _, live := source.(LiveSource); !live {
		return t, nil // A file may be an export of Liana's own data.
	}
	t.Graph = migrationClient{t.Graph}
	return t, t.checkNotCutOver(ctx, source)
}

// checkNotCutOver returns an error that wraps graph.ErrCutOver if some edges of source have been cut over.
func (t Target) checkNotCutOver(ctx context.Context, source Source) error {
	resp, err := t.Admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}
	types := destinationTypes(source)
	for _, c := range resp.GetCutovers() {
		if slices.Contains(types[c.Type], c.DstType) {
			return Refusal(c)
		}
	}
	return nil
}

// Refusal returns the error for a migration write that c refuses. It wraps graph.ErrCutOver.
func Refusal(c *lianav1.Cutover) error { return DecodeCutover(c).Refusal(c.Type, c.DstType) }

// DecodeCutover returns the state in c, which may be nil.
func DecodeCutover(c *lianav1.Cutover) graph.Cutover {
	return graph.Cutover{
		Attempt:       c.GetAttempt(),
		Time:          c.GetTime(),
		AuditPosition: c.GetAuditPosition(),
		Complete:      c.GetComplete(),
	}
}

// CheckNotCutOver returns an error that wraps graph.ErrCutOver if the cluster would refuse the writes of f.
func (f *Follower) CheckNotCutOver(ctx context.Context) error {
	return f.v.target.checkNotCutOver(ctx, f.source)
}

// CutoverTargets returns the edge types and destination types of source.
func CutoverTargets(source Source) (targets []*lianav1.CutoverTarget) {
	types := destinationTypes(source)
	for _, name := range slices.Sorted(maps.Keys(types)) {
		dstTypes := slices.Compact(slices.Sorted(slices.Values(types[name])))
		targets = append(targets, &lianav1.CutoverTarget{Type: name, DstTypes: dstTypes})
	}
	return targets
}

// destinationTypes maps each edge type of source to the destination types that source has for it.
func destinationTypes(source Source) map[string][]string {
	types := map[string][]string{}
	for _, m := range source.info().mappings {
		for _, to := range m.vertices.to {
			types[m.Type] = append(types[m.Type], to.name)
		}
	}
	return types
}

// ForAttempt returns a target whose edge writes the cluster accepts only during one attempt of a cutover.
func (t Target) ForAttempt(attempt uint64) Target {
	t.Graph = attemptClient{GraphClient: t.Graph, attempt: attempt}
	return t
}

// attemptClient marks its batches as those of a cutover. A cutover uses no stream.
type attemptClient struct {
	lianav1.GraphClient
	attempt uint64
}

func (c attemptClient) MutateEdges(
	ctx context.Context, req *lianav1.MutateEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	req.CutoverAttempt = c.attempt
	return c.GraphClient.MutateEdges(ctx, req, opts...)
}

// migrationClient marks its batches as migration writes. This package writes edges only in batches.
type migrationClient struct{ lianav1.GraphClient }

func (c migrationClient) MutateEdges(
	ctx context.Context, req *lianav1.MutateEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	req.Migration = true
	return c.GraphClient.MutateEdges(ctx, req, opts...)
}

func (c migrationClient) StreamMutations(
	ctx context.Context, opts ...grpc.CallOption,
) (lianav1.Graph_StreamMutationsClient, error) {
	stream, err := c.GraphClient.StreamMutations(ctx, opts...)
	if err != nil {
		return nil, err
	}
	return migrationStream{stream}, nil
}

type migrationStream struct {
	lianav1.Graph_StreamMutationsClient
}

func (s migrationStream) Send(req *lianav1.StreamMutationsRequest) error {
	req.Migration = true
	return s.Graph_StreamMutationsClient.Send(req)
}
