package router

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestReadAttemptTimesOutWhenItWaits(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		start := time.Now()
		err := runAttempt(t.Context(), kindLocalRead, func(ctx context.Context) error {
			child, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			<-child.Done()
			return child.Err()
		})
		if !errors.Is(err, errSlowRead) || time.Since(start) != readAttemptTimeout {
			t.Errorf("the attempt returned %v after %v", err, time.Since(start))
		}
	})
}
