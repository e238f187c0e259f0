package resp

import (
	"slices"
	"sync/atomic"
)

type serverStats struct {
	accepted, rejected, panics atomic.Uint64
	bytesIn, bytesOut          atomic.Uint64
	batches                    atomic.Uint64
	disconnects                map[string]uint64 // guarded by Server.mu
}

// Stats holds the counters of a Server since it started.
type Stats struct {
	Connections        int    // currently open
	BufferBytes        int64  // current usage of Config.MaxBufferBytes
	Accepted, Rejected uint64 // total connections accepted and rejected
	Panics             uint64
	BytesIn, BytesOut  uint64
	Batches            uint64
	// Disconnects counts abnormally closed connections by reason.
	Disconnects []DisconnectCount
	Commands    []CommandStats // one entry per supported command, and one for unknown commands
}

// DisconnectCount is the number of connections closed for one reason.
type DisconnectCount struct {
	Reason string
	N      uint64
}

// CommandStats counts the calls and error replies of one command.
type CommandStats struct {
	Name          string
	Calls, Errors uint64
}

// Stats returns a snapshot of the server's counters.
func (s *Server) Stats() Stats {
	st := Stats{
		BufferBytes: s.buffers.Used(),
		Accepted:    s.stats.accepted.Load(),
		Rejected:    s.stats.rejected.Load(),
		Panics:      s.stats.panics.Load(),
		BytesIn:     s.stats.bytesIn.Load(),
		BytesOut:    s.stats.bytesOut.Load(),
		Batches:     s.stats.batches.Load(),
	}

	s.mu.Lock()
	st.Connections = len(s.conns)
	for _, reason := range disconnectReasons() {
		st.Disconnects = append(st.Disconnects, DisconnectCount{reason, s.stats.disconnects[reason]})
	}
	s.mu.Unlock()

	for _, c := range append(slices.Clone(s.commands.all), s.commands.unknown) {
		st.Commands = append(st.Commands, CommandStats{c.name, uint64(c.calls.Load()), c.errors.Load()})
	}
	return st
}
