package graphtest

import (
	"context"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
)

// OutboxTo returns the outbox rows that m has queued for the given shard.
func OutboxTo(t *testing.T, m *state.Machine, to uint32) [][]byte {
	t.Helper()
	return OutboxAfter(t, m, to, 0)
}

// OutboxAfter is like OutboxTo, but returns only the rows that end after the given position.
func OutboxAfter(t *testing.T, m *state.Machine, to uint32, after graph.Position) (rows [][]byte) {
	t.Helper()
	v, err := m.Views().Acquire()
	Must(t, err)
	defer v.Release()
	Must(t, v.ScanOutbox(to, after, func(row []byte, _ graph.Position) (bool, error) {
		rows = append(rows, slices.Clone(row))
		return true, nil
	}))
	return rows
}

// Transport is an outbox.Transport for a single sending shard. It calls the function to get the
// result of each command.
type Transport func(to uint32, cmd []byte) codec.DeliverResult

// Send implements outbox.Transport.
func (respond Transport) Send(_ context.Context, to uint32, c outbox.Command) {
	var results []codec.DeliverResult
	if cmd := c.Build(false); cmd != nil {
		results = append(results, respond(to, cmd))
	}
	c.Done(results, nil)
}

// ProposeLocal drops the command.
func (Transport) ProposeLocal(uint32, []byte) error { return nil }

// ObserveOwners does nothing.
func (Transport) ObserveOwners(graph.Owners) {}
