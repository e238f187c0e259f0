// Package rediskeys scans a live Redis server or cluster for keys that match patterns. It uses only
// incremental commands (the SCAN family and GETRANGE), so it does not block other clients.
//
// A key that exists for the whole scan is returned at least once. SCAN guarantees this only within
// one server process, so a node is rescanned if its run_id changes. In a cluster, slots that move
// during a pass are scanned again. Callers must tolerate duplicates.
package rediskeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache/redislimit"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// retryTimeout limits how long an unavailable server is retried.
const retryTimeout = 2 * time.Minute

// maxReplyBytes limits the total size of the replies in one round trip. The largest read fetches
// keysPerScan*membersPerScan members, so the limit allows about 2 KiB per member.
const maxReplyBytes = 256 << 20

// dialTimeout applies if the URL has no dial_timeout.
const dialTimeout = 5 * time.Second

// Client is a connection to a Redis server or cluster.
type Client struct {
	// client routes each command to the right Redis node. In cluster mode, the cluster field holds
	// the same client; otherwise it is nil.
	client  redis.UniversalClient
	cluster *redis.ClusterClient
	// logf receives notices for the user, such as retries.
	logf func(format string, args ...any)
}

// Open connects to a redis:// or rediss:// (TLS) URL. For a cluster, the URL may name any node.
func Open(ctx context.Context, address *url.URL, password string, logf func(string, ...any)) (*Client, error) {
	options, err := redis.ParseURL(address.String())
	if err != nil {
		return nil, err
	}
	if password != "" {
		options.Password = password
	}
	options.DialTimeout = cmp.Or(options.DialTimeout, dialTimeout)
	options.Dialer = redislimit.Dialer(redis.NewDialer(options), maxReplyBytes)

	single := redis.NewClient(options)
	info, err := single.Info(ctx, "cluster").Result()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("connecting to %s: %w", address.Host, err), single.Close())
	}
	if !strings.Contains(info, "cluster_enabled:1") {
		return &Client{client: single, logf: logf}, nil
	}

	cluster := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:     []string{options.Addr},
		Username:  options.Username,
		Password:  options.Password,
		TLSConfig: options.TLSConfig,
		Dialer:    options.Dialer,
	})
	return &Client{client: cluster, cluster: cluster, logf: logf}, single.Close()
}

// Close closes all connections.
func (c *Client) Close() error { return c.client.Close() }

// RequirePrimary returns an error if the server is a replica. In a cluster, only primaries are read.
func (c *Client) RequirePrimary(ctx context.Context) error {
	if c.cluster != nil {
		return nil
	}
	return c.withRetry(ctx, func() error {
		info, err := c.client.Info(ctx, "replication").Result()
		if strings.Contains(info, "role:slave") {
			return errors.New("the Redis server is a replica, so it may lack members whose edges must not be " +
				"deleted; use the primary")
		}
		return err
	})
}

// withRetry runs the callback, and retries it while a Redis server is unavailable or failing over.
func (c *Client) withRetry(ctx context.Context, do func() error) error {
	policy := cli.RetryPolicy{
		Retryable: isTransient,
		Timeout:   retryTimeout,
		OnFirstRetry: func(err error) {
			c.logf("Redis is unavailable (%v); retrying for up to %s", err, retryTimeout)
		},
	}
	return policy.Do(ctx, do)
}

func isTransient(err error) bool {
	var network net.Error
	if errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, redis.ErrClosed) ||
		errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, errUnservedSlot) {
		return true
	}
	for _, prefix := range []string{
		"LOADING", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN", "REFUSED", "READONLY", "MOVED", "ASK", "BUSY",
	} {
		if strings.HasPrefix(err.Error(), prefix) {
			return true
		}
	}
	return false
}

// pipeline calls fill to queue commands, and runs them as one Redis pipeline with retries. The
// caller must check each command for an error reply.
func (c *Client) pipeline(ctx context.Context, client redis.UniversalClient, fill func(redis.Pipeliner)) error {
	return c.withRetry(ctx, func() error {
		pipe := client.Pipeline()
		fill(pipe)
		commands, err := pipe.Exec(ctx)
		if err == nil {
			return nil
		}
		for _, command := range commands {
			var reply redis.Error
			if err := command.Err(); err != nil && (!errors.As(err, &reply) || isTransient(err)) {
				return err
			}
		}
		return nil
	})
}
