package rediscache

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// echoConn returns each key as its value after a delay. It hangs on the key "hang".
type echoConn struct {
	*modelRedis
	pipelines, maxKeys int
}

func (c *echoConn) do(ctx context.Context, calls []call) []reply {
	replies, keys := make([]reply, len(calls)), 0
	for i, call := range calls {
		for _, key := range call.keys {
			keys++
			if key == "hang" {
				<-ctx.Done()
			}
			replies[i] = reply{append(replies[i].values, []byte(key)), ctx.Err()}
		}
	}
	c.mu.Lock()
	c.pipelines, c.maxKeys = c.pipelines+1, max(c.maxKeys, keys)
	c.mu.Unlock()
	time.Sleep(time.Millisecond)
	return replies
}

func TestConcurrentCallersSharePipelines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, rounds = 200, 5
		echo := &echoConn{modelRedis: newModelRedis()}
		c := &sharedConn{conn: echo, timeout: time.Second}
		var all sync.WaitGroup
		for i := range callers {
			all.Go(func() {
				time.Sleep(time.Duration(i) * 5 * time.Microsecond)
				for round := range rounds {
					a, b := strconv.Itoa(i), strconv.Itoa(i*rounds+round)
					r := c.do(t.Context(), []call{{keys: []string{a}}, {keys: []string{a, b}}})
					if len(r) != 2 || string(r[0].values[0]) != a || string(r[1].values[1]) != b {
						t.Errorf("caller %d got %v in round %d", i, r, round)
					}
				}
			})
		}
		all.Wait()
		if echo.pipelines > callers*rounds/20 || echo.maxKeys > maxSharedKeys {
			t.Errorf("%d calls took %d pipelines of up to %d keys", callers*rounds, echo.pipelines, echo.maxKeys)
		}
	})
}

func TestSharedPipelinesIsolateCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &sharedConn{conn: &echoConn{modelRedis: newModelRedis()}, timeout: time.Second}
		var all sync.WaitGroup
		read := func(key string, timeout, wantTime time.Duration, wantErr error) {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				start := time.Now()
				err := c.do(ctx, []call{{keys: []string{key}}})[0].err
				if took := time.Since(start); !errors.Is(err, wantErr) || took != wantTime {
					t.Errorf("%s: got %v after %v, want %v after %v", key, err, took, wantErr, wantTime)
				}
			})
			synctest.Wait()
		}
		read("idle", time.Hour, time.Millisecond, nil)
		all.Wait()
		read("hang", time.Hour, 1001*time.Millisecond, context.DeadlineExceeded)
		read("impatient", time.Millisecond, time.Millisecond, context.DeadlineExceeded)
		read("patient", time.Hour, 101*time.Millisecond, nil)
		all.Wait()
	})
}
