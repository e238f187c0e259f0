package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A WriteOption modifies a write. A method that does not support it fails with ErrInvalid.
type WriteOption struct {
	name  string
	apply func(*writeOptions)
}

type writeOptions struct {
	requestID string
	quota     Quota
	count     bool
	allow1970 bool
	wait      pb.Wait
}

const (
	optionCount   = "ReturnCount"
	optionQuota   = "WithQuota"
	optionForward = "ForwardOnly"
)

// ReturnCount makes a single-edge write return the destination's new edge count in EdgeResult.Count.
func ReturnCount() WriteOption {
	return WriteOption{optionCount, func(o *writeOptions) { o.count = true }}
}

// WithQuota makes AddEdge, UpsertEdge, ToggleEdge or Incr consume q atomically with the write. If q
// is used up, the write fails with ErrQuotaExceeded.
func WithQuota(q Quota) WriteOption {
	return WriteOption{optionQuota, func(o *writeOptions) { o.quota = q }}
}

// WithRequestID identifies the write by an ID of up to 64 bytes. Repeating the call with the same ID
// within 10 minutes returns the original result, even from another process. The client's own retries
// do not need it, and it makes the write more expensive for the server.
func WithRequestID(id string) WriteOption {
	return WriteOption{"WithRequestID", func(o *writeOptions) { o.requestID = id }}
}

// ForwardOnly makes an edge write return as soon as it is durable. The destination vertex's
// incoming edges and their count are updated later. It cannot be combined with ReturnCount.
func ForwardOnly() WriteOption {
	return WriteOption{optionForward, func(o *writeOptions) { o.wait = pb.Wait_FORWARD }}
}

// Allow1970 makes an edge write accept a time in 1970. Without it, such a time fails with ErrInvalid,
// because it usually results from a wrong unit.
func Allow1970() WriteOption {
	return WriteOption{"Allow1970", func(o *writeOptions) { o.allow1970 = true }}
}

func applyOptions(opts []WriteOption, unsupported ...string) (writeOptions, error) {
	var o writeOptions
	for _, opt := range opts {
		if slices.Contains(unsupported, opt.name) {
			return o, fmt.Errorf("liana: %w: this method does not support the option %s", ErrInvalid, opt.name)
		}
		if opt.apply != nil {
			opt.apply(&o)
		}
	}
	return o, nil
}

// EdgeResult is the result of writing one edge. It is also valid if the error is ErrInversePending.
type EdgeResult struct {
	// Changed is false if the edge was already in the requested state.
	Changed bool
	// Created is true if the write added the edge. For ToggleEdge, false means that the edge was deleted.
	Created bool
	// Count is the new number of edges of this type that point to the destination. It is -1 without
	// ReturnCount, or if the write succeeded but the server could not read the count in time.
	Count int64
}

func edgeResult(changed, created bool, count *uint64) (EdgeResult, error) {
	r := EdgeResult{Changed: changed, Created: created, Count: -1}
	if count != nil {
		r.Count = int64(*count)
	}
	return r, nil
}

func edgeError(err error) (EdgeResult, error) {
	r := EdgeResult{Count: -1}
	if e, ok := errors.AsType[*Error](err); ok {
		r.Changed, r.Created = e.Metadata["changed"] == "true", e.Metadata["created"] == "true"
	}
	return r, err
}

// AddEdge adds an edge. An existing edge keeps its time and properties.
func (c *Client) AddEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	return c.addEdge(ctx, e, false, opts)
}

// UpsertEdge adds an edge, or replaces its time and properties if it exists.
func (c *Client) UpsertEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	return c.addEdge(ctx, e, true, opts)
}

func (c *Client) addEdge(ctx context.Context, e Edge, upsert bool, opts []WriteOption) (EdgeResult, error) {
	o, _ := applyOptions(opts) // All options are supported.
	req := &pb.AddEdgeRequest{
		Edge: e.proto(), Wait: o.wait, RequestId: o.requestID, ReturnCount: o.count, Quota: o.quota.proto(),
		Upsert:    upsert,
		Allow1970: o.allow1970,
	}
	resp, err := write(ctx, c, c.graph.AddEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(resp.Changed, resp.Created, resp.Count)
}

// ToggleEdge atomically deletes an edge if it exists, and adds it otherwise.
func (c *Client) ToggleEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, _ := applyOptions(opts) // All options are supported.
	req := &pb.ToggleEdgeRequest{
		Edge: e.proto(), Wait: o.wait, RequestId: o.requestID, ReturnCount: o.count, Quota: o.quota.proto(),
		Allow1970: o.allow1970,
	}
	resp, err := write(ctx, c, c.graph.ToggleEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(true, resp.Exists, resp.Count)
}

// UpdateEdge replaces the time and properties of an edge, or fails with ErrNotFound.
func (c *Client) UpdateEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, err := applyOptions(opts, optionQuota)
	if err != nil {
		return edgeError(err)
	}
	req := &pb.UpdateEdgeRequest{
		Edge: e.proto(), Wait: o.wait, RequestId: o.requestID, ReturnCount: o.count, Allow1970: o.allow1970,
	}
	resp, err := write(ctx, c, c.graph.UpdateEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(resp.Changed, false, resp.Count)
}

// DeleteEdge deletes an edge if it exists. It ignores the time and properties of e.
func (c *Client) DeleteEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, err := applyOptions(opts, optionQuota)
	if err != nil {
		return edgeError(err)
	}
	req := &pb.DeleteEdgeRequest{
		Src: e.Src.proto(), Type: e.Type, Dst: e.Dst.proto(), Wait: o.wait, RequestId: o.requestID,
		ReturnCount: o.count,
	}
	resp, err := write(ctx, c, c.graph.DeleteEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(resp.Changed, false, resp.Count)
}

// Op is the operation of a Mutation.
type Op int32

// These operations correspond to the methods that write one edge.
const (
	Add    = Op(pb.MutationOp_ADD)
	Delete = Op(pb.MutationOp_DELETE)
	Update = Op(pb.MutationOp_UPDATE)
	Upsert = Op(pb.MutationOp_UPSERT)
)

// Mutation is one write in a batch.
type Mutation struct {
	Op    Op
	Edge  Edge
	Quota Quota
}

func (m Mutation) proto() *pb.Mutation {
	e := m.Edge
	out := &pb.Mutation{
		Op: pb.MutationOp(m.Op), Type: e.Type, SrcType: e.Src.Type, SrcId: e.Src.ID, DstType: e.Dst.Type,
		DstId: e.Dst.ID, Quota: m.Quota.proto(),
	}
	if m.Op != Delete {
		out.Time, out.Properties = toMicros(e.Time), e.Properties
	}
	return out
}

// BatchError reports that some items of a batch failed. The other items were applied, and their
// results are valid. errors.Is matches the error of any item.
type BatchError struct {
	// Items has one element per item of the batch, which is nil if the item succeeded.
	Items []error
}

func (e *BatchError) Error() string {
	failed := e.Unwrap()
	return fmt.Sprintf("%v; %d of %d items failed",
		errors.Join(failed[:min(len(failed), 1)]...), len(failed), len(e.Items))
}

// Unwrap returns the errors of the failed items.
func (e *BatchError) Unwrap() []error {
	return slices.DeleteFunc(slices.Clone(e.Items), func(err error) bool { return err == nil })
}

// batchError returns a *BatchError, or nil if all items are nil.
func batchError(items []*Error) error {
	if !slices.ContainsFunc(items, func(e *Error) bool { return e != nil }) {
		return nil
	}
	out := &BatchError{Items: make([]error, len(items))}
	for i, e := range items {
		if e != nil {
			out.Items[i] = e
		}
	}
	return out
}

// Mutate applies up to 10,000 mutations and reports for each whether it changed its edge. The batch
// is not atomic: if individual mutations fail, the error is a [*BatchError].
func (c *Client) Mutate(ctx context.Context, mutations []Mutation, opts ...WriteOption) (changed []bool, err error) {
	o, err := applyOptions(opts, optionQuota, optionCount)
	if err != nil || len(mutations) == 0 {
		return nil, err
	}
	req := &pb.MutateEdgesRequest{
		Mutations: convert(mutations, Mutation.proto), Wait: o.wait, RequestId: o.requestID, Allow1970: o.allow1970,
	}
	resp, err := write(ctx, c, c.graph.MutateEdges, req, &req.Token)
	if err != nil {
		return nil, err
	}
	changed = convert(resp.Outcomes, func(o pb.Outcome) bool { return o == pb.Outcome_CHANGED })
	return changed, batchError(mutationErrors(resp))
}
