package main

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache/redislimit"
)

// The cache and the sink both build their clients from redisConfig.options.
func TestRedisClientsRejectHugeReplies(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				_, _ = conn.Read(make([]byte, 1024))
				_, _ = io.WriteString(conn, "%1\r\n$300000000\r\n")
			}()
		}
	}()
	addr := l.Addr().String()
	for _, cfg := range []redisConfig{{Addrs: addr}, {Addrs: addr, Cluster: true}, {Addrs: addr, SentinelMaster: "m"}} {
		o, err := cfg.options(host{})
		if err != nil {
			t.Fatal(err)
		}
		client := redis.NewUniversalClient(&o)
		if err := client.Get(testCtx(t), "k").Err(); !errors.Is(err, redislimit.ErrBadReply) {
			t.Errorf("%+v: %v", cfg, err)
		}
		client.Close()
	}
}
