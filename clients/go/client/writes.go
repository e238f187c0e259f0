package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A WriteOption modifies a write. A method that does not support it fails with ErrInvalid.
type WriteOption struct {
	name  string
	apply func(*writeOptions)
}

type writeOptions struct {
	requestID  string
	quota      Quota
	count      bool
	allow1970  bool
	wait       pb.Wait
	allowOld   bool
	deleteAt   time.Time
	conditions []*pb.Condition
	upsert     bool
	updateMask []pb.EdgeField // nil without the option
	min, max   *int64
	expireAt   time.Time
	receipt    string
	receiptTTL time.Duration
	time       time.Time
	cause      pb.Cause
}

const (
	optionCount     = "ReturnCount"
	optionQuota     = "WithQuota"
	optionForward   = "ForwardOnly"
	optionIf        = "If"
	optionAllowOld  = "AllowOld"
	optionDeleteAt  = "DeleteAt"
	optionAllow1970 = "Allow1970"
	optionRequestID = "WithRequestID"
	optionUpsert    = "WithUpsert"
	optionMask      = "WithUpdateMask"
	optionMin       = "WithMin"
	optionMax       = "WithMax"
	optionExpireAt  = "ExpireAt"
	optionReceipt   = "WithReceipt"
	optionTTL       = "WithReceiptTTL"
	optionTime      = "WithTime"
	optionImport    = "AsImport"
)

// ReturnCount makes a single-edge write return the destination's new edge count in EdgeResult.Count.
func ReturnCount() WriteOption {
	return WriteOption{optionCount, func(o *writeOptions) { o.count = true }}
}

// WithQuota makes AddEdge, ToggleEdge or IncrBy consume q atomically with the write. If q
// is used up, the write fails with ErrQuotaExceeded. The result says what remains of q.
func WithQuota(q Quota) WriteOption {
	return WriteOption{optionQuota, func(o *writeOptions) { o.quota = q }}
}

// WithRequestID identifies the write by an ID of up to 64 bytes. Repeating the call with the same ID
// within 10 minutes returns the original result, even from another process. The client's own retries
// do not need it, and it makes the write more expensive for the server.
func WithRequestID(id string) WriteOption {
	return WriteOption{optionRequestID, func(o *writeOptions) { o.requestID = id }}
}

// ForwardOnly makes an edge write return as soon as it is durable. The destination vertex's
// incoming edges and their count are updated later. It cannot be combined with ReturnCount.
func ForwardOnly() WriteOption {
	return WriteOption{optionForward, func(o *writeOptions) { o.wait = pb.Wait_FORWARD }}
}

// Allow1970 makes an edge write accept a time in 1970. Without it, such a time fails with ErrInvalid,
// because it usually results from a wrong unit.
func Allow1970() WriteOption {
	return WriteOption{optionAllow1970, func(o *writeOptions) { o.allow1970 = true }}
}

// If makes a single-edge write fail with ErrConditionFailed unless all of up to 4 conditions hold. The
// check is atomic with the write, and sees every write without ForwardOnly that returned before the
// call began. Two concurrent writes in opposite directions may both succeed, although each excludes
// the other.
func If(conditions ...Condition) WriteOption {
	return WriteOption{optionIf, func(o *writeOptions) {
		o.conditions = append(o.conditions, convert(conditions, Condition.proto)...)
	}}
}

// AllowOld makes an add or a delete accept a time that is older than the `conflicts.by_time` period of its
// type. The write may then undo a delete that is no longer remembered, so use it only to load history.
func AllowOld() WriteOption {
	return WriteOption{optionAllowOld, func(o *writeOptions) { o.allowOld = true }}
}

// DeleteAt gives DeleteEdge the time of the event, so that a newer edge survives it. The edge type must
// declare `conflicts.by_time`. Without this option, a delete has the time of its Edge, or else the server's.
func DeleteAt(t time.Time) WriteOption {
	return WriteOption{optionDeleteAt, func(o *writeOptions) { o.deleteAt = t }}
}

// WithUpsert makes AddEdge replace the time, properties, labels and expiry of an edge that already exists.
func WithUpsert() WriteOption {
	return WriteOption{optionUpsert, func(o *writeOptions) { o.upsert = true }}
}

// WithUpdateMask makes UpdateEdge replace only the given fields, of which there must be at least one. The others
// keep their stored values. A given field that the edge leaves unset gets its default, as in a new edge.
func WithUpdateMask(fields ...EdgeField) WriteOption {
	return WriteOption{optionMask, func(o *writeOptions) { o.updateMask = convert(fields, EdgeField.proto) }}
}

// WithMin makes IncrBy leave the counter unchanged if its new value would be less than n.
func WithMin(n int64) WriteOption {
	return WriteOption{optionMin, func(o *writeOptions) { o.min = &n }}
}

// WithMax makes IncrBy leave the counter unchanged if its new value would be greater than n.
func WithMax(n int64) WriteOption {
	return WriteOption{optionMax, func(o *writeOptions) { o.max = &n }}
}

// ExpireAt makes IncrBy set the expiration time of a counter that it creates. See Increment.ExpireAt.
func ExpireAt(t time.Time) WriteOption {
	return WriteOption{optionExpireAt, func(o *writeOptions) { o.expireAt = t }}
}

// WithReceipt makes IncrBy store a receipt. See Increment.Receipt.
func WithReceipt(name string) WriteOption {
	return WriteOption{optionReceipt, func(o *writeOptions) { o.receipt = name }}
}

// WithReceiptTTL makes the receipt of IncrBy expire after d, for example to count a visitor once per hour. The
// counter itself does not expire.
func WithReceiptTTL(d time.Duration) WriteOption {
	return WriteOption{optionTTL, func(o *writeOptions) { o.receiptTTL = d }}
}

// WithTime gives IncrBy the time of a late event. See Increment.Time.
func WithTime(t time.Time) WriteOption {
	return WriteOption{optionTime, func(o *writeOptions) { o.time = t }}
}

// AsImport makes MutateEdges, BatchIncrBy, SetCounter or DeleteCounter report its changes with CauseImport. Use it
// to load existing data without triggering notifications.
func AsImport() WriteOption {
	return WriteOption{optionImport, func(o *writeOptions) { o.cause = pb.Cause_IMPORT }}
}

// edgeOptions is like applyOptions, but also accepts the options that all writes of one edge support.
// It also checks the times of e.
func edgeOptions(e Edge, opts []WriteOption, supported ...string) (writeOptions, error) {
	if err := rejectEpoch(e.Time, e.ExpireAt); err != nil {
		return writeOptions{}, err
	}

	all := append(make([]string, 0, 8), optionCount, optionForward, optionIf, optionAllow1970)
	return applyOptions(opts, append(all, supported...)...)
}

// applyOptions accepts WithRequestID and the supported options.
func applyOptions(opts []WriteOption, supported ...string) (writeOptions, error) {
	if len(opts) == 0 {
		return writeOptions{}, nil // This avoids the allocation of o.
	}

	var o writeOptions
	for _, opt := range opts {
		if opt.apply == nil {
			continue
		}
		if opt.name != optionRequestID && !slices.Contains(supported, opt.name) {
			return o, fmt.Errorf("liana: %w: this method does not support the option %s", ErrInvalid, opt.name)
		}
		opt.apply(&o)
	}
	return o, rejectEpoch(o.deleteAt, o.expireAt, o.time)
}

// EdgeResult is the result of writing one edge. It is also valid if the error is ErrInversePending.
type EdgeResult struct {
	// Changed is false if the edge was already in the requested state.
	Changed bool
	// Created is true if the write added the edge. For ToggleEdge, it is true if the write added
	// the edge or label, and false if it removed it.
	Created bool
	// Count is the new number of edges of this type that point to the destination. It is -1 without
	// ReturnCount, or if the write succeeded but the server could not read the count in time.
	Count int64
	// PreviousLabel is the label that the edge had before the write, or "" if it had none. With
	// `labels: many`, it is the first of the write's labels in byte order that the edge already had.
	PreviousLabel string
	// Quota is the state of the write's quota, or nil if it has none. It is also set with ErrQuotaExceeded.
	Quota *QuotaStatus
}

func edgeResult(changed, created bool, count *uint64, previousLabel string, q *pb.QuotaStatus) (EdgeResult, error) {
	r := EdgeResult{
		Changed:       changed,
		Created:       created,
		Count:         -1,
		PreviousLabel: previousLabel,
		Quota:         fromQuotaStatus(q),
	}
	if count != nil {
		r.Count = int64(*count)
	}
	return r, nil
}

func edgeError(err error) (EdgeResult, error) {
	r := EdgeResult{Count: -1}
	if e, ok := asError(err); ok {
		r.Changed = e.Metadata["changed"] == "true"
		r.Created = e.Metadata["created"] == "true"
		r.PreviousLabel = e.Metadata["previous_label"]
		r.Quota = e.quotaStatus()
	}
	return r, err
}

// AddEdge adds an edge. An existing edge does not change, except that with `labels: many` it gains
// the labels of e. To replace it, use [WithUpsert], which a type with `conflicts.by_time` implies.
func (c *Client) AddEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, err := edgeOptions(e, opts, optionQuota, optionAllowOld, optionUpsert)
	if err != nil {
		return edgeError(err)
	}

	req := &pb.AddEdgeRequest{
		Edge:        e.proto(),
		Wait:        o.wait,
		RequestId:   o.requestID,
		ReturnCount: o.count,
		Quota:       o.quota.proto(),
		Upsert:      o.upsert,
		Allow1970:   o.allow1970,
		Conditions:  o.conditions,
		AllowOld:    o.allowOld,
	}

	resp, err := write(ctx, c, c.graph.AddEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(resp.Changed, resp.Created, resp.Count, resp.PreviousLabel, resp.Quota)
}

// ToggleEdge atomically deletes an edge if it exists, and adds it otherwise. If e has a label,
// ToggleEdge removes that label if it is present, and sets it otherwise.
func (c *Client) ToggleEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, err := edgeOptions(e, opts, optionQuota)
	if err != nil {
		return edgeError(err)
	}

	req := &pb.ToggleEdgeRequest{
		Edge:        e.proto(),
		Wait:        o.wait,
		RequestId:   o.requestID,
		ReturnCount: o.count,
		Quota:       o.quota.proto(),
		Allow1970:   o.allow1970,
		Conditions:  o.conditions,
	}

	resp, err := write(ctx, c, c.graph.ToggleEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(true, resp.Exists, resp.Count, resp.PreviousLabel, resp.Quota)
}

// UpdateEdge replaces those of an edge's time, properties, labels and expiry that are neither zero nor
// empty in e. It fails with ErrInvalid if there are none, and with ErrNotFound if the edge does not exist.
// To reset a field, name it in [WithUpdateMask]. A type with `conflicts.by_time` rejects updates
// with ErrInvalid. Use AddEdge for it, which also adds an edge that was deleted earlier.
func (c *Client) UpdateEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, err := edgeOptions(e, opts, optionMask)
	if err != nil {
		return edgeError(err)
	}
	if o.updateMask != nil && len(o.updateMask) == 0 { // The server would replace the populated fields.
		return edgeError(invalidField("update_mask", "at least one field", "must not be empty"))
	}

	req := &pb.UpdateEdgeRequest{
		UpdateMask:  o.updateMask,
		Edge:        e.proto(),
		Wait:        o.wait,
		RequestId:   o.requestID,
		ReturnCount: o.count,
		Allow1970:   o.allow1970,
		Conditions:  o.conditions,
	}

	resp, err := write(ctx, c, c.graph.UpdateEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(resp.Changed, false, resp.Count, resp.PreviousLabel, nil)
}

// DeleteEdge deletes an edge if it exists. If e has labels, it removes only those, and deletes the edge
// if no other label remains. With `conflicts.by_time`, the time of e is that of the delete, so a newer edge
// survives it. e may be the result of a read, because its properties and expiry do not select the edge.
func (c *Client) DeleteEdge(ctx context.Context, e Edge, opts ...WriteOption) (EdgeResult, error) {
	o, err := edgeOptions(e, opts, optionAllowOld, optionDeleteAt)
	if err != nil {
		return edgeError(err)
	}

	req := &pb.DeleteEdgeRequest{
		Src:         e.Src.proto(),
		Type:        e.Type,
		Dst:         e.Dst.proto(),
		Wait:        o.wait,
		RequestId:   o.requestID,
		ReturnCount: o.count,
		Labels:      e.Labels,
		Time:        toMicros(o.deleteAt),
		EdgeTime:    toMicros(e.Time),
		Allow1970:   o.allow1970,
		Conditions:  o.conditions,
		AllowOld:    o.allowOld,
	}

	resp, err := write(ctx, c, c.graph.DeleteEdge, req, &req.Token)
	if err != nil {
		return edgeError(err)
	}
	return edgeResult(resp.Changed, false, resp.Count, resp.PreviousLabel, nil)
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
	// If holds up to 4 conditions. See the option [If].
	If []Condition
	// DeleteAt replaces Edge.Time in a Delete, and other operations reject it. See the option [DeleteAt].
	DeleteAt time.Time
	// UpdateMask lists the fields that an Update replaces. The default is those that Edge populates.
	// See [WithUpdateMask].
	UpdateMask []EdgeField
}

// MutationResult is the result of one write in a batch. See EdgeResult for the fields.
type MutationResult struct {
	Changed       bool
	PreviousLabel string
	Quota         *QuotaStatus
}

func (m Mutation) proto() *pb.Mutation {
	e := m.Edge
	out := &pb.Mutation{
		Op:         pb.MutationOp(m.Op),
		Type:       e.Type,
		SrcType:    e.Src.Type,
		SrcId:      e.Src.ID,
		DstType:    e.Dst.Type,
		DstId:      e.Dst.ID,
		Quota:      m.Quota.proto(),
		Labels:     e.Labels,
		Conditions: convert(m.If, Condition.proto),
		UpdateMask: convert(m.UpdateMask, EdgeField.proto),
	}
	if m.Op == Delete {
		out.Time, out.EdgeTime = toMicros(m.DeleteAt), toMicros(e.Time)
	} else {
		out.Time, out.Properties, out.ExpireAt = toMicros(e.Time), e.Properties, toMicros(e.ExpireAt)
	}
	return out
}

// check rejects the fields that the request would lose.
func (m Mutation) check() error {
	if m.Op != Delete && !m.DeleteAt.IsZero() {
		return invalidField("DeleteAt", "zero unless Op is Delete", "applies only to a Delete; set Edge.Time instead")
	}
	return rejectEpoch(m.Edge.Time, m.Edge.ExpireAt, m.DeleteAt)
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

// MutateEdges applies up to 10,000 mutations and returns one result for each. The batch is not
// atomic: if individual mutations fail, the error is a [*BatchError].
func (c *Client) MutateEdges(ctx context.Context, mutations []Mutation, opts ...WriteOption) ([]MutationResult, error) {
	o, err := applyOptions(opts, optionForward, optionAllow1970, optionAllowOld, optionImport)
	if err != nil {
		return nil, err
	}
	if len(mutations) == 0 {
		return nil, nil
	}
	for i, m := range mutations {
		if err := m.check(); err != nil {
			return nil, fmt.Errorf("mutations[%d]: %w", i, err)
		}
	}

	req := &pb.MutateEdgesRequest{
		Mutations: convert(mutations, Mutation.proto),
		Wait:      o.wait,
		RequestId: o.requestID,
		Allow1970: o.allow1970,
		AllowOld:  o.allowOld,
		Cause:     o.cause,
	}

	resp, err := write(ctx, c, c.graph.MutateEdges, req, &req.Token)
	if err != nil {
		return nil, err
	}

	results := make([]MutationResult, len(resp.Outcomes))
	for i, outcome := range resp.Outcomes {
		results[i] = MutationResult{
			Changed:       outcome == pb.Outcome_CHANGED,
			PreviousLabel: resp.PreviousLabels[uint32(i)],
			Quota:         fromQuotaStatus(resp.Quotas[uint32(i)]),
		}
	}
	return results, batchError(mutationErrors(resp))
}
