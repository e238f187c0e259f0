package resp

import (
	"slices"
	"sync/atomic"
)

// figures are what the port counts.
type figures struct {
	accepted, refused, panics atomic.Uint64
	bytesIn, bytesOut         atomic.Uint64
	batches, batched          atomic.Uint64
	ends                      map[string]uint64 // guarded by Server.mu
}

// Stats are the figures of a port since its start.
type Stats struct {
	Connections        int    // open now
	BufferBytes        int64  // of all connections, beyond the few KiB that each has
	Accepted, Rejected uint64 // connections
	Panics             uint64
	BytesIn, BytesOut  uint64
	Batches            uint64
	// Disconnects counts the connections that the server ended, by reason.
	Disconnects []DisconnectCount
	Commands    []CommandStats // of all commands, in the order of the table
}

// DisconnectCount is a figure with a name.
type DisconnectCount struct {
	Reason string
	N      uint64
}

// CommandStats are the figures of a command.
type CommandStats struct {
	Name          string
	Calls, Errors uint64
}

// Stats returns the figures.
func (s *Server) Stats() Stats {
	f := Stats{
		BufferBytes: s.buffers.used.Load(), Accepted: s.figures.accepted.Load(), Rejected: s.figures.refused.Load(),
		Panics: s.figures.panics.Load(), BytesIn: s.figures.bytesIn.Load(), BytesOut: s.figures.bytesOut.Load(),
		Batches: s.figures.batches.Load(),
	}
	s.mu.Lock()
	f.Connections = len(s.conns)
	for _, why := range reasons() {
		f.Disconnects = append(f.Disconnects, DisconnectCount{why, s.figures.ends[why]})
	}
	s.mu.Unlock()
	for _, c := range append(slices.Clone(s.catalog.all), s.catalog.unknown) {
		f.Commands = append(f.Commands, CommandStats{c.name, c.calls.Load(), c.errors.Load()})
	}
	return f
}

func (f *figures) batch(commands int) {
	f.batches.Add(1)
	f.batched.Add(uint64(commands))
}
