package cli

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestRetryPolicyStopsAtPermanentError(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var attempts, notices int
		policy := RetryPolicy{
			Retryable: func(err error) bool { return err != io.EOF }, OnFirstRetry: func(error) { notices++ },
		}
		last := time.Now()
		err := policy.Do(t.Context(), func() error {
			if delay := time.Since(last); delay > 2*time.Second {
				t.Errorf("waited %s, want at most 2s", delay)
			}
			last = time.Now()
			attempts++
			if attempts < 50 {
				return errors.New("temporary")
			}
			return io.EOF
		})
		if err != io.EOF || attempts != 50 || notices != 1 {
			t.Errorf("got %v, %d attempts and %d notices, want EOF, 50 and 1", err, attempts, notices)
		}
	})
}
