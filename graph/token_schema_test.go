package graph

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// lateSchema gets the next version of the schema once a certain time has come.
type lateSchema struct {
	schema  Schema
	arrival time.Time
}

func (s *lateSchema) Schema() *Schema { return &s.schema }

func (s *lateSchema) SyncSchema(context.Context) error {
	if !time.Now().Before(s.arrival) {
		s.schema.Version = 1
	}
	return nil
}

func TestTokenWaitsBrieflyForItsSchema(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		for delay, want := range map[time.Duration]error{0: nil, time.Second / 2: nil, 2 * time.Second: ErrNotFresh} {
			node := &lateSchema{arrival: time.Now().Add(delay)}
			if err := RequireTokenSchema(t.Context(), node, &Token{SchemaVersion: 1}); !errors.Is(err, want) {
				t.Errorf("a schema that arrives after %v: got %v, want %v", delay, err, want)
			}
		}
	})
}
