// Package rediskeys reads the values of a Redis that is in use, standalone or a cluster: all
// keys of some patterns by SCAN, each value in small steps.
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
	"github.com/lianadb/liana/cmd/liana/internal/retry"
)

// retryTimeout is how long a Redis may be away before reading is given up.
const retryTimeout = 2 * time.Minute

// maxReplyBytes limits the replies of one round trip. It allows about 2 KiB for each member when
// membersPerScan members of keysPerScan keys are read together.
const maxReplyBytes = 256 << 20

// dialTimeout applies if the URL has no dial_timeout.
const dialTimeout = 5 * time.Second

// Client is a Redis.
type Client struct {
	// client reaches any key; cluster is the same where it is a cluster, else nil.
	client  redis.UniversalClient
	cluster *redis.ClusterClient
	// Says what happens to the connection, for people.
	logf func(format string, args ...any)
}

// Open connects to redis://host:port/db or rediss://… (TLS). A node of a cluster stands
// for all of it.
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
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{options.Addr}, Username: options.Username,
		Password: options.Password, TLSConfig: options.TLSConfig, Dialer: options.Dialer})
	return &Client{client: cluster, cluster: cluster, logf: logf}, single.Close()
}

// Close ends all connections.
func (c *Client) Close() error { return c.client.Close() }

// withRetry repeats what fails since a server is away or just changes its role.
func (c *Client) withRetry(ctx context.Context, do func() error) error {
	policy := retry.Policy{Retryable: isTransient, Timeout: retryTimeout, OnFirstRetry: func(err error) {
		c.logf("Redis is unavailable (%v); retrying for up to %s", err, retryTimeout)
	}}
	return policy.Do(ctx, do)
}

func isTransient(err error) bool {
	var network net.Error
	if errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, redis.ErrClosed) || errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	for _, prefix := range []string{"LOADING", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN", "REFUSED", "READONLY", "MOVED", "ASK", "BUSY"} {
		if strings.HasPrefix(err.Error(), prefix) {
			return true
		}
	}
	return false
}

// pipeline sends commands at once and returns when all have an answer. An error that is
// the answer to one command is left to who reads that answer.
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
