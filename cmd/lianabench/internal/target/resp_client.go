package target

import (
	"context"
	"errors"
	"fmt"
)

// respServer is a system that speaks the Redis protocol.
type respServer interface {
	respAddr() (string, error)
}

func (r *redisServer) respAddr() (string, error) { return r.addr, nil }

func (s *lianaServer) respAddr() (string, error) {
	if s.resp == "" {
		return "", errors.New("the RESP address of an external server is unknown")
	}
	return s.resp, nil
}

// RESPClient sends pipelined Redis commands on one connection. It is not safe for concurrent use.
type RESPClient struct{ conn *respConn }

// NewRESPClient connects to the Redis protocol port of s.
func NewRESPClient(ctx context.Context, s Server) (*RESPClient, error) {
	addr, err := RedisAddr(s)
	if err != nil {
		return nil, err
	}
	conn, err := dialRESP(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Name(), err)
	}
	return &RESPClient{conn}, nil
}

// CounterCommand is a Redis command that returns the value of a counter. The benchmark identifies
// its counters by number.
type CounterCommand struct {
	Name      string
	KeyPrefix string   // precedes the counter's number in the key
	Args      []string // arguments that follow the key
}

// Run sends the command for each key in a single pipeline. It fails if a returned value is less
// than 1.
func (p *RESPClient) Run(ctx context.Context, cmd *CounterCommand, keys []uint64) error {
	for _, k := range keys {
		p.conn.startCommand(2 + len(cmd.Args))
		p.conn.appendString(cmd.Name)
		p.conn.appendKey(cmd.KeyPrefix, k)
		for _, arg := range cmd.Args {
			p.conn.appendString(arg)
		}
	}
	if err := p.conn.send(ctx); err != nil {
		return err
	}
	for range keys {
		if v, err := p.conn.readInt(); err != nil {
			return fmt.Errorf("read %s reply: %w", cmd.Name, err)
		} else if v < 1 {
			return fmt.Errorf("%s returned %d, want at least 1", cmd.Name, v)
		}
	}
	return nil
}

// Close closes the connection.
func (p *RESPClient) Close() error { return p.conn.Close() }
