package e2e

import (
	"context"
	"crypto/x509"
	"fmt"
	"math/rand"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// securedRedis starts servers that require mutual TLS and have an ACL user.
type securedRedis struct {
	t            *testing.T
	ca           *testCA
	tls          node.ClientTLSConfig
	passwordFile string
}

const (
	redisUser   = "liana"
	redisSecret = "opensesame"
	// cacheACL is the ACL that docs/scale.md recommends.
	cacheACL = "~l3{* resetchannels -@all +@read +@write +@scripting +@connection +cluster +role"
	// sentinelACL is the ACL that the cache's Redis user needs on a sentinel.
	sentinelACL = "allchannels -@all +@connection +@pubsub +sentinel"
)

func newSecuredRedis(t *testing.T) *securedRedis {
	t.Helper()
	a := newTestCA(t)
	a.issue("redis", &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	a.issue("client", &x509.Certificate{})
	return &securedRedis{
		t: t, ca: a, passwordFile: testenv.WriteFile(t, "password", redisSecret+"\n"),
		tls: node.ClientTLSConfig{
			Enabled: true, CA: a.file("ca.pem"), Cert: a.file("client.pem"), Key: a.file("client.key"),
		},
	}
}

// start starts a server with additional configuration lines.
func (r *securedRedis) start(acl string, args []string, lines ...string) *redistest.Server {
	r.t.Helper()
	lines = append(lines, "tls-replication yes",
		"tls-cert-file "+r.ca.file("redis.pem"), "tls-key-file "+r.ca.file("redis.key"),
		"tls-ca-cert-file "+r.ca.file("ca.pem"),
		"user default on >"+redisSecret+" ~* &* +@all", fmt.Sprintf("user %s on >%s %s", redisUser, redisSecret, acl))
	return redistest.StartWith(r.t, redistest.Options{
		Args: args, Config: lines, Password: redisSecret, TLS: r.ca.clientConfig("client"),
	})
}

// config writes a node configuration that uses c and returns its path.
func (r *securedRedis) config(c node.RedisConfig) string {
	r.t.Helper()
	return testenv.WriteFile(r.t, "liana.yaml", redisYAML(c))
}

func redisYAML(c node.RedisConfig) string {
	return fmt.Sprintf(`redis:
  addrs: %s
  sentinel_master: %q
  username: %s
  password_file: %s
  sentinel_username: %q
  sentinel_password_file: %q
  tls: {enabled: %t, ca: %q, cert: %q, key: %q}
`, c.Addrs, c.SentinelMaster, c.Username, c.PasswordFile, c.SentinelUsername, c.SentinelPasswordFile, c.TLS.Enabled,
		c.TLS.CA, c.TLS.Cert, c.TLS.Key)
}

// sinkACL is the ACL that the documentation recommends for the change sink.
const sinkACL = "~liana:changes:* resetchannels -@all +xadd +xinfo +get +set +@scripting +@connection"

// The sink works with the documented minimal ACL.
func TestSinkWithTLSAndACL(t *testing.T) {
	r := newSecuredRedis(t)
	s := r.start(sinkACL, nil)
	text := redisYAML(node.RedisConfig{Addrs: s.Addr, Username: redisUser, PasswordFile: r.passwordFile, TLS: r.tls})
	d := startDaemon(t, t.TempDir(), "--config",
		testenv.WriteFile(t, "sink.yaml", "sink:\n  "+strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n  ")+"\n"))
	d.addLike(1, 1)
	c := s.NewClient()
	defer c.Close()
	poll.Until(t, "the like is in a stream", func() bool {
		n := int64(0)
		for i := range 4 {
			n += c.XLen(t.Context(), fmt.Sprint("liana:changes:", i)).Val()
		}
		return n > 4 // Each stream starts with a RESET.
	})
	poll.Until(t, "the sink metrics appear", func() bool {
		return strings.Contains(d.get("/metrics"), "liana_sink_entries_total")
	})
	if strings.Contains(d.stderr.String(), "cannot publish changes") {
		t.Errorf("the sink logged errors:\n%s", d.stderr)
	}
}

// The cache works with the documented minimal ACL. Wrong credentials disable the cache but fail no
// request.
func TestCacheWithTLSAndACL(t *testing.T) {
	r := newSecuredRedis(t)
	s := r.start(cacheACL, nil)
	admin := s.NewClient()
	defer admin.Close()
	good := node.RedisConfig{Addrs: s.Addr, Username: redisUser, PasswordFile: r.passwordFile, TLS: r.tls}
	for name, c := range map[string]struct {
		change func(*node.RedisConfig)
		used   bool
	}{
		"valid": {func(*node.RedisConfig) {}, true},
		"wrong password": {func(c *node.RedisConfig) {
			c.PasswordFile = testenv.WriteFile(t, "other", "guess\n")
		}, false},
		"no certificate": {func(c *node.RedisConfig) { c.TLS.Cert, c.TLS.Key = "", "" }, false},
		"unknown CA":     {func(c *node.RedisConfig) { c.TLS.CA = newTestCA(t).file("ca.pem") }, false},
		"no TLS":         {func(c *node.RedisConfig) { c.TLS = node.ClientTLSConfig{} }, false},
		"default user":   {func(c *node.RedisConfig) { c.Username = "" }, true},
	} {
		t.Run(name, func(t *testing.T) {
			conf := good
			c.change(&conf)
			d := startDaemon(t, t.TempDir(), "--config", r.config(conf))
			rng, all := rand.New(rand.NewSource(3)), &clientSession{t: t}
			runBriefly := func() { runWorkloadFor(t, []*daemon{d}, rng, all, 300*time.Millisecond) }
			runBriefly()
			if !c.used {
				runBriefly()
				if hits := d.cacheMetric("redis", "hits_total", ""); hits > 0 {
					t.Errorf("got %v hits, want none", hits)
				}
				poll.Until(t, "the node logs the Redis error", func() bool {
					return strings.Contains(d.stderr.String(), "cannot push changes to Redis")
				})
			} else {
				poll.Until(t, "Redis hits", func() bool {
					runBriefly()
					return d.cacheMetric("redis", "hits_total", "") > 20
				})
				for _, e := range admin.ACLLog(t.Context(), 100).Val() {
					if e.Reason != "auth" {
						t.Errorf("the ACL denied a command: %+v", e)
					}
				}
			}
			d.signal(syscall.SIGTERM)
			d.wantExit(exitOK)
			if strings.Contains(d.stderr.String(), redisSecret) {
				t.Error("the log contains the password")
			}
		})
	}
}

// The node finds the master through authenticated sentinels and follows a failover.
func TestRedisSentinelWithTLS(t *testing.T) {
	r := newSecuredRedis(t)
	repl := []string{"masterauth " + redisSecret, "repl-diskless-sync-delay 0"}
	master := r.start(cacheACL, nil, repl...)
	r.start(cacheACL, nil, append(repl, "replicaof 127.0.0.1 "+master.Port)...)
	c := node.RedisConfig{
		SentinelMaster: "liana", Username: redisUser, PasswordFile: r.passwordFile, SentinelUsername: redisUser,
		SentinelPasswordFile: r.passwordFile, TLS: r.tls,
	}
	var sentinels []*redistest.Server
	for range 3 {
		s := r.start(sentinelACL, []string{"--sentinel"}, "sentinel monitor liana 127.0.0.1 "+master.Port+" 2",
			"sentinel auth-pass liana "+redisSecret,
			"sentinel sentinel-pass "+redisSecret, "sentinel down-after-milliseconds liana 500",
			"sentinel failover-timeout liana 3000")
		sentinels = append(sentinels, s)
		c.Addrs = strings.TrimPrefix(c.Addrs+","+s.Addr, ",")
	}
	sentinel := redis.NewSentinelClient(&redis.Options{
		Addr: sentinels[0].Addr, TLSConfig: r.ca.clientConfig("client"), Password: redisSecret,
	})
	defer sentinel.Close()
	poll.Until(t, "the sentinels know each other and the replica", func() bool {
		replicas, err := sentinel.Replicas(context.Background(), "liana").Result()
		others, other := sentinel.Sentinels(context.Background(), "liana").Result()
		return err == nil && other == nil && len(others) == 2 && len(replicas) == 1 &&
			replicas[0]["master-link-status"] == "ok"
	})
	d := startDaemon(t, t.TempDir(), "--config", r.config(c))
	rng, all := rand.New(rand.NewSource(4)), &clientSession{t: t}
	used := func(when string) {
		t.Helper()
		from := d.cacheMetric("redis", "hits_total", "")
		poll.Until(t, "Redis hits "+when, func() bool {
			runWorkloadFor(t, []*daemon{d}, rng, all, 200*time.Millisecond)
			return d.cacheMetric("redis", "hits_total", "") > from+20
		})
	}
	used("before the failover")
	master.Kill()
	used("after the failover")
}
