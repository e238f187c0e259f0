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

// patience is how long a Redis may be away before reading is given up.
const patience = 2 * time.Minute

// maxReplyBytes limits the replies of one round trip. It allows about 2 KiB for each member when
// membersStep members of keysStep keys are read together.
const maxReplyBytes = 256 << 20

// dialTimeout applies if the URL has no dial_timeout.
const dialTimeout = 5 * time.Second

// Source is a Redis.
type Source struct {
	// client reaches any key; cluster is the same where it is a cluster, else nil.
	client  redis.UniversalClient
	cluster *redis.ClusterClient
	// Says what happens to the connection, for people.
	say func(format string, args ...any)
}

// Open connects to redis://host:port/db or rediss://… (TLS). A node of a cluster stands
// for all of it.
func Open(ctx context.Context, address *url.URL, password string, say func(string, ...any)) (*Source, error) {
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
		return &Source{client: single, say: say}, nil
	}
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{options.Addr}, Username: options.Username,
		Password: options.Password, TLSConfig: options.TLSConfig, Dialer: options.Dialer})
	return &Source{client: cluster, cluster: cluster, say: say}, single.Close()
}

// Close ends all connections.
func (s *Source) Close() error { return s.client.Close() }

// insist repeats what fails since a server is away or just changes its role.
func (s *Source) insist(ctx context.Context, do func() error) error {
	policy := retry.Policy{Retryable: transient, Timeout: patience, OnFirstRetry: func(err error) {
		s.say("Redis is unavailable (%v); retrying for up to %s", err, patience)
	}}
	return policy.Do(ctx, do)
}

func transient(err error) bool {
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
func (s *Source) pipeline(ctx context.Context, client redis.UniversalClient, fill func(redis.Pipeliner)) error {
	return s.insist(ctx, func() error {
		pipe := client.Pipeline()
		fill(pipe)
		commands, err := pipe.Exec(ctx)
		if err == nil {
			return nil
		}
		for _, command := range commands {
			var answer redis.Error
			if err := command.Err(); err != nil && (!errors.As(err, &answer) || transient(err)) {
				return err
			}
		}
		return nil
	})
}
