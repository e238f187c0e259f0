package upload

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Add adds the edges of a batch to the load. It skips and returns the rows that the server would
// reject in an ordinary write.
func (s *Session) Add(ctx context.Context, b *load.Batch) (rejected []load.RejectedRow, err error) {
	c := s.rows
	if err := c.resolve(ctx, b.Mutations); err != nil {
		return nil, err
	}

	for i, in := range b.Mutations {
		m := &c.mutations[i]
		if m.Props, err = load.EncodeAttributes(in); err == nil {
			err = c.meta.NormalizeMutations(c.schema, c.mutations[i:i+1])
		}
		if invalid, ok := errors.AsType[*graph.InvalidError](err); ok {
			err = invalid.WithField(strings.TrimPrefix(invalid.Field, "mutations[0].")) // The user sees the row number.
		}
		if err != nil {
			reason := err.Error()
			rejected = append(rejected, load.RejectedRow{Number: b.RowNumbers[i], Reason: reason, Text: b.RowTexts[i]})
			continue
		}

		var origin []byte
		if c.defs[i].Labels == graph.ManyLabels {
			origin = append(binary.AppendUvarint(nil, b.RowNumbers[i]), b.RowTexts[i]...)
		}
		if err := s.builder.Add(c.defs[i], m, origin...); err != nil {
			return nil, err
		}
	}
	return rejected, nil
}

// rejectLabels implements bulk.Config.OnLabelLimit.
func (s *Session) rejectLabels(origin []byte) error {
	number, n := binary.Uvarint(origin)
	return s.opts.OnLabelLimit(load.RejectedRow{Number: number, Reason: graph.ErrLabelLimit.Error(), Text: origin[n:]})
}

// converter replaces the names and IDs in mutations with the integers that storage uses.
type converter struct {
	client toolsv1.UploadsClient
	schema *graph.Schema
	meta   *graph.Metadata
	skew   time.Duration // the server's clock minus the local one
	from   endpoint
	to     []*endpoint

	// These fields describe the current batch.
	now       time.Time
	mutations []graph.Mutation
	defs      []*graph.EdgeTypeDef
}

// endpoint converts the vertex IDs of one end of the edges to integers. There is one endpoint for
// the source type and one for each destination type.
type endpoint struct {
	name      string
	stringIDs bool
	def       *graph.EdgeTypeDef // nil for the source

	pending []string
	targets []*uint64 // where to store the integer of each pending string ID
}

func newConverter(client toolsv1.UploadsClient, edgeType string, res *toolsv1.BeginLoadResponse) (*converter, error) {
	schema, err := graph.DecodeSchema(res.GetSchema())
	if err != nil {
		return nil, fmt.Errorf("cannot read the schema of the server; use a client of the same version: %w", err)
	}
	def, ok := schema.EdgeType(edgeType)
	if !ok {
		return nil, fmt.Errorf("edge type %q is not in the schema of the server", edgeType)
	}
	c := &converter{client: client, schema: schema, skew: time.Until(time.UnixMicro(res.GetNow()))}
	c.meta = graph.NewMetadata(graph.InitialOwners(1), nil, func() time.Time { return c.now })
	c.from = endpoint{name: schema.VertexTypeName(def.From), stringIDs: schema.StringIDs(def.From)}
	for _, v := range def.Variants() {
		c.to = append(c.to, &endpoint{name: schema.VertexTypeName(v.To), stringIDs: schema.StringIDs(v.To), def: v})
	}
	return c, nil
}

// resolve converts a batch and stores the results in c.mutations and c.defs. It does not convert
// edge properties.
func (c *converter) resolve(ctx context.Context, batch []*lianav1.Mutation) error {
	c.now = time.Now().Add(c.skew)
	c.mutations = slices.Grow(c.mutations[:0], len(batch))[:len(batch)]
	c.defs = c.defs[:0]

	for i, in := range batch {
		at := slices.IndexFunc(c.to, func(e *endpoint) bool { return e.name == in.GetDstType() })
		if at < 0 || c.to[at].def.Name != in.GetType() {
			return fmt.Errorf("the load does not accept %q edges to a %q; the input or the schema has changed",
				in.GetType(), in.GetDstType())
		}

		to := c.to[at]
		m := &c.mutations[i]
		*m = graph.Mutation{Op: graph.OpAdd, Type: to.def.ID, Time: in.GetTime()}
		c.defs = append(c.defs, to.def)
		if err := c.from.add(in.GetSrcId(), &m.Src); err != nil {
			return err
		}
		if err := to.add(in.GetDstId(), &m.Dst); err != nil {
			return err
		}
	}

	for _, to := range c.to {
		if err := to.intern(ctx, c.client); err != nil {
			return err
		}
	}
	return c.from.intern(ctx, c.client)
}

// add stores id in *target if it is an integer ID. It queues a string ID instead, and intern later
// requests its integer from the server.
func (e *endpoint) add(id string, target *uint64) (err error) {
	if e.stringIDs {
		e.pending = append(e.pending, id)
		e.targets = append(e.targets, target)
		return nil
	}
	*target, err = cli.ParseDecimal(id)
	return err
}

func (e *endpoint) intern(ctx context.Context, client toolsv1.UploadsClient) error {
	if len(e.pending) == 0 {
		return nil
	}
	res, err := client.InternLoadIds(ctx, &toolsv1.InternLoadIdsRequest{VertexType: e.name, Ids: e.pending})
	if err != nil {
		return err
	}
	if len(res.GetIntegers()) != len(e.pending) {
		return fmt.Errorf("the server returned %d integers for %d string IDs", len(res.GetIntegers()), len(e.pending))
	}
	for i, id := range res.GetIntegers() {
		*e.targets[i] = id
	}
	e.pending = nil
	e.targets = e.targets[:0]
	return nil
}
