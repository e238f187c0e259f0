package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/node/memory"
)

// Validate returns a ConfigError that lists every invalid field by its YAML key, or nil.
func (c Config) Validate() error {
	if err := c.validateLocations(); err != nil {
		return ConfigError{err}
	}

	err := errors.Join(
		errorIf(c.DataDir == "" && c.Cluster.HasRole(RoleStorage), "data_dir: must not be empty on a storage node"),
		checkOptionalRange("shards", c.Shards, 1, graph.MaxShards),
		errorIf(c.Memory != memory.Auto && (c.Memory < memory.Min || c.Memory > memory.Max),
			"memory: %v (allowed: auto, or %v to %v)", c.Memory, memory.Min, memory.Max),
		errorIf(c.LogFormat != "text" && c.LogFormat != "json", "log_format: %q (allowed: text, json)", c.LogFormat),
		errorIf(new(slog.Level).UnmarshalText([]byte(c.LogLevel)) != nil,
			"log_level: %q (allowed: debug, info, warn, error)", c.LogLevel),
		c.Config.Validate(), c.validatePeerAddr(), c.Cluster.validate(), c.Storage.validate(),
		c.Redis.validate("redis"), c.Cache.validate(), c.Sink.validate(),
	)
	if err != nil {
		return ConfigError{err}
	}
	return nil
}

func errorIf(invalid bool, format string, args ...any) error {
	if !invalid {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func checkRange[T cmp.Ordered](key string, value, lo, hi T) error {
	return errorIf(value < lo || value > hi, "%s: %v (allowed: %v to %v)", key, value, lo, hi)
}

func checkOptionalRange[T ~int | ~int64 | ~uint64](key string, value, lo, hi T) error {
	return errorIf(value != 0 && (value < lo || value > hi), "%s: %v (allowed: 0, or %v to %v)", key, value, lo, hi)
}

func (c Config) validatePeerAddr() error {
	if c.expectsPeers() && c.hasKeyFiles() && c.hasUnguardedPeerPort() {
		return errUnguardedPeerPort
	}
	if c.PeerAddr == "" {
		return nil
	}

	host, _, _ := net.SplitHostPort(c.PeerAddr)
	if c.expectsPeers() && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return fmt.Errorf("peer_addr: %s is a wildcard; give this node an address at which other nodes can reach it",
			c.PeerAddr)
	}
	// Without TLS, anyone who can connect to the peer port has full access.
	return errorIf(c.hasUnguardedPeerPort() && !server.IsLoopback(c.PeerAddr),
		"peer_addr: %s is reachable from other machines; configure cluster.tls (docs/security.md), "+
			"use a loopback address, or pass --insecure if the network is trusted", c.PeerAddr)
}

func (c ClusterConfig) validate() error {
	isUnknownRole := func(role string) bool { return role != RoleGateway && role != RoleStorage }
	return errors.Join(
		errorIf(!slices.Contains([]int{0, 1, 3, 5, 7}, c.Replication),
			"cluster.replication: %d (allowed: 1, 3, 5 or 7)", c.Replication),
		errorIf(slices.ContainsFunc(strings.Split(c.Roles, ","), isUnknownRole),
			`cluster.roles: %q (allowed: "gateway", "storage", "gateway,storage")`, c.Roles),
		errorIf(!catalog.IsValidRegion(c.Region), "cluster.region: %q (allowed: %s)", c.Region, catalog.RegionSyntax),
		errorIf(c.RequireZone && c.Zone == "",
			"cluster.zone: is empty, but cluster.require_zone is set; pass --zone, or on Kubernetes, "+
				"make sure that the pod gets the label topology.kubernetes.io/zone"),
		errorIf(c.Join == "" && !c.HasRole(RoleStorage),
			"cluster.roles: a node without the storage role requires --join"),
		errorIf(c.DeadAfter < time.Second, "cluster.dead_after: %v (allowed: 1s or more)", c.DeadAfter),
		errorIf(c.GatewayTimeout < time.Second, "cluster.gateway_timeout: %v (allowed: 1s or more)", c.GatewayTimeout),
		checkRange("cluster.feature_level_delay", c.FeatureLevelDelay, 0, 365*24*time.Hour),
		checkRange("cluster.max_dead_nodes", c.MaxDeadNodes, 0, catalog.MaxNodes),
		checkRange("cluster.max_concurrent_moves", c.MaxConcurrentMoves, 1, 64),
		checkOptionalRange("cluster.move_bytes_per_second", c.MoveBytesPerSecond, 1<<20, 1<<40),
		errorIf(c.ScrubInterval != 0 && c.ScrubInterval < time.Second,
			"cluster.scrub_interval: %v (allowed: 1s or more, or 0 to disable scrubbing)", c.ScrubInterval),
		checkRange("cluster.auto_split.shard_bytes", c.AutoSplit.ShardBytes, 1, 1<<50),
		checkRange("cluster.auto_split.delay", c.AutoSplit.Delay, time.Second, 30*24*time.Hour),
		checkRange("cluster.auto_split.interval", c.AutoSplit.Interval, time.Second, 30*24*time.Hour),
		checkRange("cluster.auto_split.max_shards", c.AutoSplit.MaxShards, 1, graph.MaxShards),
		errorIf(c.TLS != (PeerTLSConfig{}) && (c.TLS.Cert == "" || c.TLS.Key == "" || c.TLS.CA == ""),
			"cluster.tls: cert, key and ca must be set together"),
	)
}

func (c StorageConfig) validate() error {
	return errors.Join(
		checkRange("storage.raft_log_bytes", c.RaftLogBytes, 1<<20, 1<<40),
		checkRange("storage.change_log_entries", c.ChangeLogEntries, 0, 1<<40),
		checkRange("storage.change_log_bytes", c.ChangeLogBytes, 1<<20, 1<<44),
		checkOptionalRange("storage.change_log_unread_bytes", c.ChangeLogUnreadBytes, 1<<20, 1<<44),
		checkOptionalRange("storage.change_log_age", c.ChangeLogAge, time.Minute, 100*365*24*time.Hour),
		checkOptionalRange("storage.job_edges_per_second", c.JobEdgesPerSecond, 1, 10_000_000),
	)
}

func (c CacheConfig) validate() error {
	return errors.Join(
		checkRange("cache.staleness", c.Staleness, 100*time.Millisecond, time.Minute),
		checkRange("cache.max_count_copies", c.MaxCountCopies, noCopyLimit, math.MaxInt32),
		checkRange("cache.memory_percent", c.MemoryPercent, autoMemoryPercent, memory.MaxReadCachePercent),
		checkRange("cache.ttl", c.TTL, time.Minute, 30*24*time.Hour),
		checkRange("cache.redis_timeout", c.RedisTimeout, time.Millisecond, cacheLoadTimeout/2),
	)
}

func (c RedisConfig) validate(key string) error {
	if c.Addrs == "" {
		return errorIf(c != (RedisConfig{}), "%[1]s.addrs: required when other %[1]s keys are set", key)
	}

	// Check for credentials before splitting the address list, because a password can contain commas
	// and spaces.
	if strings.ContainsAny(c.Addrs, "@=") {
		return fmt.Errorf("%[1]s.addrs: want host:port; set the user with %[1]s.username "+
			"and the password with %[1]s.password_file or %[2]s", key, redisPasswordEnv)
	}

	var errs []error
	addrs := server.SplitList(c.Addrs)
	for _, addr := range addrs {
		_, _, err := net.SplitHostPort(addr)
		errs = append(errs, errorIf(err != nil, "%s.addrs: %q is not host:port, such as 127.0.0.1:6379", key, addr))
	}

	impliesCluster := c.SentinelMaster == "" && len(addrs) > 1
	isCluster := c.Cluster || impliesCluster
	databaseInCluster := isCluster && c.Database != 0
	return errors.Join(append(errs,
		errorIf(c.SentinelMaster != "" && c.Cluster, "%s.cluster: cannot be combined with sentinel_master", key),
		errorIf(c.Database < 0 || databaseInCluster,
			"%s.database: %d (allowed: 0 or more; only 0 with Redis Cluster, "+
				"which is used if addrs has several entries)", key, c.Database),
		c.TLS.validate(key+".tls"),
	)...)
}

func (c ClientTLSConfig) validate(key string) error {
	return errors.Join(
		errorIf((c.Cert == "") != (c.Key == ""), "%s: cert and key must be set together", key),
		errorIf(!c.Enabled && c != (ClientTLSConfig{}), "%s.enabled: must be true when TLS files are set", key),
	)
}

// validateLocations rejects file path settings that contain a URL, and addresses that contain
// credentials. It runs before all other validation, because the other error messages quote the
// values and could leak a password.
func (c Config) validateLocations() error {
	paths := map[string]string{
		"data_dir":                      c.DataDir,
		"schema":                        c.Schema,
		"audit_file":                    c.AuditFile,
		"auth.admin_key_file":           c.Auth.AdminKeyFile,
		"auth.initial_keys_file":        c.Auth.InitialKeysFile,
		"tls.cert":                      c.TLS.Cert,
		"tls.key":                       c.TLS.Key,
		"tls.client_ca":                 c.TLS.ClientCA,
		"cluster.tls.cert":              c.Cluster.TLS.Cert,
		"cluster.tls.key":               c.Cluster.TLS.Key,
		"cluster.tls.ca":                c.Cluster.TLS.CA,
		"sink.kafka.tls.cert":           c.Sink.Kafka.TLS.Cert,
		"sink.kafka.tls.key":            c.Sink.Kafka.TLS.Key,
		"sink.kafka.tls.ca":             c.Sink.Kafka.TLS.CA,
		"sink.kafka.sasl.password_file": c.Sink.Kafka.SASL.PasswordFile,
	}
	for prefix, r := range map[string]RedisConfig{"redis.": c.Redis, "sink.redis.": c.Sink.Redis} {
		paths[prefix+"password_file"], paths[prefix+"sentinel_password_file"] = r.PasswordFile, r.SentinelPasswordFile
		paths[prefix+"tls.cert"], paths[prefix+"tls.key"], paths[prefix+"tls.ca"] = r.TLS.Cert, r.TLS.Key, r.TLS.CA
	}

	addresses := map[string]string{
		"grpc_addr":         c.GRPCAddr,
		"http_addr":         c.HTTPAddr,
		"resp_addr":         c.RESPAddr,
		"peer_addr":         c.PeerAddr,
		"cluster.join":      c.Cluster.Join,
		"tracing.endpoint":  c.Tracing.Endpoint,
		"http.hosts":        c.HTTP.Hosts,
		"http.cors_origins": c.HTTP.CORSOrigins,
	}

	var errs []error
	for _, key := range slices.Sorted(maps.Keys(paths)) {
		errs = append(errs, datadir.CheckLocalPath(key, paths[key]))
	}
	for _, key := range slices.Sorted(maps.Keys(addresses)) {
		if strings.Contains(addresses[key], "@") {
			errs = append(errs, fmt.Errorf("%s: an address must not contain a user name or password", key))
		}
	}
	return errors.Join(errs...)
}
