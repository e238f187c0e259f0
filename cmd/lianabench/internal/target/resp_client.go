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
		return "", errors.New("the Redis-protocol port of a server that was not started here is not known")
	}
	return s.resp, nil
}

// RESPClient is a caller's bare connection of the Redis protocol. It is used by one
// goroutine.
type RESPClient struct{ conn *respConn }

// NewRESPClient connects to a system that speaks the Redis protocol.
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

// IncrBy adds 1 to each of keys, with a command each in one pipeline.
func (p *RESPClient) IncrBy(ctx context.Context, keys []uint64) error {
	for _, k := range keys {
		p.conn.startCommand(3)
		p.conn.appendString("INCRBY")
		p.conn.appendKey("counter:", k)
		p.conn.appendString("1")
	}
	if err := p.conn.send(ctx); err != nil {
		return err
	}
	for range keys {
		if v, err := p.conn.readInt(); err != nil || v < 1 {
			return fmt.Errorf("INCRBY answered %d: %w", v, err)
		}
	}
	return nil
}

// ReadLikeCounts asks a Redis that keeps likes for the counts of notes, with a GET each in pipelines.
func (p *RESPClient) ReadLikeCounts(ctx context.Context, notes []uint64) error {
	s := redisSession{conn: p.conn}
	return s.pipeline(ctx, len(notes), func(i int) error {
		p.conn.startCommand(2)
		p.conn.appendString("GET")
		p.conn.appendKey("c:", notes[i])
		return nil
	}, func(int, int64) {})
}

// Close ends the connection.
func (p *RESPClient) Close() error { return p.conn.Close() }
