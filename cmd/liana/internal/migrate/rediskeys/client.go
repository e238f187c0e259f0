// Package rediskeys scans a live Redis server or cluster for keys that match patterns. It uses only
// incremental commands (the SCAN family and GETRANGE), so it does not block other clients.
//
// A key that exists for the whole scan is returned at least once. SCAN guarantees this only within
// one server process, so a node is rescanned if it restarts. In a cluster, slots that move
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
	"sync/atomic"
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
	// lacksFieldTTLs is set once the server has turned out to be too old to expire the fields of a hash.
	lacksFieldTTLs atomic.Bool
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

	switch infoField(info, "cluster_enabled") {
	case "0":
		return &Client{client: single, logf: logf}, nil
	case "1":
		cluster := newClusterClient(options)
		return &Client{client: cluster, cluster: cluster, logf: logf}, single.Close()
	}
	err = fmt.Errorf("the INFO of %s lacks cluster_enabled, so other servers may have some of the keys; "+
		"give the address of the server itself instead of a proxy or a sentinel", address.Host)
	return nil, errors.Join(err, single.Close())
}

// newClusterClient returns a client that treats every node as the options treat the one that they name.
func newClusterClient(options *redis.Options) *redis.ClusterClient {
	return redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:        []string{options.Addr},
		Protocol:     options.Protocol,
		Username:     options.Username,
		Password:     options.Password,
		TLSConfig:    options.TLSConfig,
		Dialer:       options.Dialer,
		DialTimeout:  options.DialTimeout,
		ReadTimeout:  options.ReadTimeout,
		WriteTimeout: options.WriteTimeout,
		NewClient: func(node *redis.Options) *redis.Client {
			node.DB = options.DB // A cluster of Valkey has several databases. One of Redis refuses all but the first.
			return redis.NewClient(node)
		},
	})
}

// Close closes all connections.
func (c *Client) Close() error { return c.client.Close() }

// RequirePrimary returns an error unless the server says that it is a primary. In a cluster, only those are read.
func (c *Client) RequirePrimary(ctx context.Context) error {
	if c.cluster != nil {
		return nil
	}
	return c.withRetry(ctx, func() error {
		info, err := c.client.Info(ctx, "replication").Result()
		if err != nil {
			return err
		}
		if role := infoField(info, "role"); role != "master" {
			return fmt.Errorf("the Redis server is a replica or a proxy (its role is %q), so it may lack members "+
				"whose edges must not be deleted; use the primary", role)
		}
		return nil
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

// pipeline calls fill to queue commands, and runs them as one Redis pipeline with retries. It returns any error
// except the two that describe a key, redis.Nil and WRONGTYPE. The caller must check each command for those.
func (c *Client) pipeline(ctx context.Context, client redis.UniversalClient, fill func(redis.Pipeliner)) error {
	return c.withRetry(ctx, func() error {
		pipe := client.Pipeline()
		fill(pipe)
		commands, err := pipe.Exec(ctx)
		if isFailure(err) {
			return err
		}

		for _, command := range commands {
			if err := command.Err(); isFailure(err) {
				return err
			}
		}
		return nil
	})
}

func isFailure(err error) bool {
	return err != nil && !errors.Is(err, redis.Nil) && !redis.HasErrorPrefix(err, "WRONGTYPE")
}
