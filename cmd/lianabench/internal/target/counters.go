package target

import "context"

// CounterSession is the Session of a server that was started for the "counters" workload. It has a connection of
// its own, and sends the same bytes of the Redis protocol to Liana and to Redis.
type CounterSession struct {
	Session
	conn *respConn
}

// openCounters adds a connection to a session that needs no closing.
func openCounters(ctx context.Context, s Session, addr string) (Session, error) {
	conn, err := dialRESP(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &CounterSession{Session: s, conn: conn}, nil
}

// Close closes the connection.
func (s *CounterSession) Close() error { return s.conn.Close() }

// Increment sends one pipeline with an INCR for each key.
func (s *CounterSession) Increment(ctx context.Context, keys []uint64) error {
	for _, key := range keys {
		s.appendCommand("INCR", key)
	}
	return s.conn.flush(ctx)
}

// Get returns the value of a counter.
func (s *CounterSession) Get(ctx context.Context, key uint64) (int64, error) {
	s.appendCommand("GET", key)
	if err := s.conn.send(ctx); err != nil {
		return 0, err
	}
	return s.conn.readInt()
}

func (s *CounterSession) appendCommand(name string, key uint64) {
	s.conn.startCommand(2)
	s.conn.appendString(name)
	s.conn.appendKey("counter:", key)
}
