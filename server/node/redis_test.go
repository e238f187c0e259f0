package node

import (
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/cache/redislimit"
	"github.com/lianadb/liana/server/testenv"
)

func TestInvalidRedisAndCacheConfig(t *testing.T) {
	good := DefaultConfig()
	good.Redis.Addrs = "127.0.0.1:6379"
	if err := good.Validate(); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(c *Config){
		`redis.addrs: "localhost" is not host:port`: func(c *Config) { c.Redis.Addrs = "127.0.0.1:1,localhost" },
		"redis.addrs: required when":                func(c *Config) { c.Redis.Addrs, c.Redis.Username = "", "u" },
		"redis.cluster: cannot be combined": func(c *Config) {
			c.Redis.Cluster = true
			c.Redis.SentinelMaster = "m"
		},
		"redis.database: 3 (allowed": func(c *Config) {
			c.Redis.Addrs = "a:1,b:1"
			c.Redis.Database = 3
		},
		"redis.tls: cert and key must be set together": func(c *Config) {
			c.Redis.TLS = ClientTLSConfig{Enabled: true, Cert: "c"}
		},
		"redis.tls.enabled: must be true":             func(c *Config) { c.Redis.TLS.CA = "ca.pem" },
		"cache.staleness: 1ms (allowed: 100ms to 1m":  func(c *Config) { c.Cache.Staleness = 1e6 },
		"cache.ttl: 1s (allowed":                      func(c *Config) { c.Cache.TTL = 1e9 },
		"cache.redis_timeout: 0s (allowed":            func(c *Config) { c.Cache.RedisTimeout = 0 },
		"cache.memory_percent: 50 (allowed: -1 to 30": func(c *Config) { c.Cache.MemoryPercent = 50 },
	} {
		c := good
		change(&c)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestRedisPasswordSources(t *testing.T) {
	t.Setenv(redisPasswordEnv, "from-env")
	c := RedisConfig{Addrs: "127.0.0.1:1"}
	o, err := redisOptions(c, "redis", Host{})
	if err != nil || o.Password != "from-env" {
		t.Errorf("%q, %v", o.Password, err)
	}
	c.PasswordFile = testenv.WriteFile(t, "password", "from file\r\nsecond line\n")
	if o, err = redisOptions(c, "redis", Host{}); err != nil || o.Password != "from file" {
		t.Errorf("%q, %v", o.Password, err)
	}
	c.PasswordFile = testenv.WriteFile(t, "password", "\n")
	var usage ConfigError
	_, err = redisOptions(c, "redis", Host{})
	if !errors.As(err, &usage) || !strings.Contains(err.Error(), "redis.password_file: the first line") {
		t.Errorf("empty password file: got %v, want a ConfigError", err)
	}
}

// This test covers both the cache and the change sink, because both build their clients from redisOptions.
func TestRedisClientsRejectHugeReplies(t *testing.T) {
	addr := testenv.HugeReplyRedis(t)
	for _, cfg := range []RedisConfig{{Addrs: addr}, {Addrs: addr, Cluster: true}, {Addrs: addr, SentinelMaster: "m"}} {
		opts, err := redisOptions(cfg, "redis", Host{})
		if err != nil {
			t.Fatal(err)
		}
		client := newRedisClient(opts)
		if err := client.Get(t.Context(), "k").Err(); !errors.Is(err, redislimit.ErrBadReply) {
			t.Errorf("%+v: got error %v, want ErrBadReply", cfg, err)
		}
		client.Close()
	}
}

func TestCacheMemoryDependsOnRoles(t *testing.T) {
	byDefault := DefaultConfig().Cache.MemoryPercent
	for _, test := range []struct {
		roles, redis  string
		setting, want int
	}{
		{RoleGateway, "redis:6379", byDefault, 30},
		{RoleGateway + "," + RoleStorage, "redis:6379", byDefault, 6},
		{RoleStorage, "redis:6379", byDefault, 0},
		{RoleGateway, "", byDefault, 0},
		{RoleGateway, "redis:6379", 0, 0},
		{RoleGateway, "redis:6379", 10, 10},
	} {
		c := DefaultConfig()
		c.Cluster.Roles = test.roles
		c.Redis.Addrs = test.redis
		c.Cache.MemoryPercent = test.setting

		if got := c.readCachePercent(); got != test.want {
			t.Errorf("%+v: got %d%%", test, got)
		}
	}
}
