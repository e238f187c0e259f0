package node

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/memory"
	"github.com/lianadb/liana/server/peer"
)

// Config configures a node. `make references` generates docs/reference/settings.md from the comments of its
// fields and of the nested ones, so they address an operator and name other settings by their YAML keys.
type Config struct {
	// DataDir is the data directory. It is created if needed, and must not contain unrelated files. A node with
	// only the `gateway` role has none by default.
	DataDir string `yaml:"data_dir"`
	// Shards is the initial shard count of a new cluster, up to 4096. 0 means 1.
	Shards int `yaml:"shards"`
	// Schema is the schema file of a new cluster. An existing cluster keeps its schema, and the node logs any
	// differences. Change it with `liana schema put`.
	Schema string `yaml:"schema"`
	// LogFormat is the format of the log on standard error: `text` or `json`. Each distinct message is limited to a
	// burst of 20 lines and then two per second. The field `suppressed` counts the dropped lines.
	LogFormat string `yaml:"log_format"`
	// LogLevel is the lowest level that is logged: `debug`, `info`, `warn` or `error`.
	LogLevel string `yaml:"log_level"`
	// Memory is the memory budget of the process, such as `8GiB`, and at least `256MiB`. It sizes all caches.
	// `auto` means half of the machine's memory or of the container's limit.
	Memory memory.Size `yaml:"memory"`

	server.Config `yaml:",inline"`

	// Cluster configures membership and the placement of replicas. See docs/scale.md. Where the catalog leader's
	// value applies, give all storage nodes the same value, because the leader can change.
	Cluster ClusterConfig `yaml:"cluster"`
	// Storage limits the logs and the background jobs. All replicas of a shard use its leader's limits for the
	// change log. See docs/changes.md.
	Storage StorageConfig `yaml:"storage"`
	// Redis describes the Redis deployment of the read cache. Setting `redis.addrs` enables the cache. Use the same
	// deployment on all nodes.
	Redis RedisConfig `yaml:"redis"`
	// Cache tunes the read cache. `cache.staleness` and `cache.max_count_copies` also govern the copies of counts,
	// which need no Redis. The other settings have no effect unless `redis.addrs` is set.
	Cache CacheConfig `yaml:"cache"`
	// Sink configures the publishing of every change. Set either `sink.kafka.brokers` or `sink.redis.addrs`, and
	// use the same settings on all storage nodes. See docs/changes.md#publish-to-kafka-or-redis.
	Sink SinkConfig `yaml:"sink"`

	Host Host `yaml:"-"`
}

// ConfigError reports an invalid setting, or a problem with a file that a setting names.
type ConfigError struct{ Err error }

// Error implements error.
func (e ConfigError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e ConfigError) Unwrap() error { return e.Err }

func configErrorf(format string, args ...any) error { return ConfigError{fmt.Errorf(format, args...)} }

// Node roles. A gateway serves clients, and a storage node holds replicas.
const (
	RoleGateway = "gateway"
	RoleStorage = "storage"
)

// ClusterConfig configures membership and replica placement.
type ClusterConfig struct {
	// Join lists the peer addresses of the storage nodes, which may include this one. An empty node waits until it
	// can join through one of them, or until an operator runs `liana cluster init` or `liana restore`.
	Join string `yaml:"join"`
	// AwaitInit makes an empty node wait for `liana cluster init` or `liana restore` even if it has no
	// `cluster.join` and one replica. It would otherwise create a cluster at once.
	AwaitInit bool `yaml:"await_init"`
	// Replication is the number of replicas per shard in a new cluster: 1, 3, 5 or 7. 0 means 1, but a node with
	// `cluster.join` then cannot create a cluster. Change it later with `liana cluster replication`.
	Replication int `yaml:"replication"`
	// ReadReplicas is the number of storage nodes that get read replicas, which do not vote. `auto` means all that
	// have the disk space and CPU, and 0 means none. The catalog leader's value applies.
	ReadReplicas cluster.ReadReplicas `yaml:"read_replicas"`
	// Roles lists the node's roles. A `gateway` serves clients, and a `storage` node holds replicas.
	Roles string `yaml:"roles"`
	// Region is the node's site, such as `east`. The first node of a cluster names the primary region, which has
	// all voters. Every other region is a standby. A storage node cannot change its region. See docs/regions.md.
	Region string `yaml:"region"`
	// Zone is the node's failure domain, such as a rack. A shard's replicas are spread across zones, and reads
	// prefer a replica in the same zone.
	Zone string `yaml:"zone"`
	// RequireZone makes the node refuse to start if its zone is empty. Use it if a script or Kubernetes supplies
	// the zone.
	RequireZone bool `yaml:"require_zone"`
	// DeadAfter is how long a node may be unreachable before its replicas are rebuilt elsewhere.
	DeadAfter time.Duration `yaml:"dead_after"`
	// GatewayTimeout is how long a node without the `storage` role may be unreachable before it is deleted from the
	// node list. The catalog leader's value applies.
	GatewayTimeout time.Duration `yaml:"gateway_timeout"`
	// FeatureLevelDelay is how long you can roll back an upgrade after the last node has started the new version,
	// up to `8760h`. The cluster then starts to use that version's formats. The catalog leader's value applies.
	FeatureLevelDelay time.Duration `yaml:"feature_level_delay"`
	// MaxDeadNodes is the number of nodes with voters that may be dead. If more are, Liana assumes a network
	// partition and rebuilds nothing. 0 means a quarter of the storage nodes, and at least one.
	MaxDeadNodes int `yaml:"max_dead_nodes"`
	// MaxConcurrentMoves is the number of shards that may change their members at once, up to 64. The catalog
	// leader's value applies. Each node's own value limits the snapshots that it receives at once.
	MaxConcurrentMoves int `yaml:"max_concurrent_moves"`
	// SpreadLeaders evens out the shard leaders per node. By default, shards with the same replicas share a leader
	// node until that node runs out of CPU. The catalog leader's value applies.
	SpreadLeaders bool `yaml:"spread_leaders"`
	// MoveBytesPerSecond limits the rate at which the node sends Raft snapshots. Higher values shorten moves but
	// slow down reads. 0 means 2 MiB/s per core while callers are waiting, and no limit otherwise.
	MoveBytesPerSecond int64 `yaml:"move_bytes_per_second"`
	// ScrubInterval is the time between scrubs, which check all data and repair what they find. It grows to
	// four times the duration of the last scrub. 0 disables them.
	ScrubInterval time.Duration `yaml:"scrub_interval"`
	// AutoSplit decides when the cluster splits a shard by itself. The catalog leader's values apply.
	AutoSplit cluster.AutoSplitConfig `yaml:"auto_split"`
	// TLS enables mutual TLS between nodes. Set all three keys. The files have the PEM format, and are reloaded
	// when they change. See docs/security.md.
	TLS PeerTLSConfig `yaml:"tls"`
}

// HasRole reports whether the node has the given role.
func (c ClusterConfig) HasRole(role string) bool {
	return slices.Contains(strings.Split(c.Roles, ","), role)
}

// movePolicy returns the policy for sending snapshots. Its floor scales with the number of cores, because
// encoding, ingesting and compacting a snapshot are CPU bound.
func (c ClusterConfig) movePolicy(callers *background.Callers) background.Policy {
	floor := (2 << 20) * int64(runtime.GOMAXPROCS(0))
	return background.Policy{Callers: callers, Floor: floor, Limit: c.MoveBytesPerSecond}
}

// PeerTLSConfig names the PEM files for mutual TLS between nodes.
type PeerTLSConfig struct {
	// Cert is the node's certificate.
	Cert string `yaml:"cert"`
	// Key is the private key of the node's certificate.
	Key string `yaml:"key"`
	// CA is the certificate of the authority that signs the nodes' certificates.
	CA string `yaml:"ca"`
}

// Load returns certificates that are reloaded when the files change, or nil if TLS is disabled.
func (c PeerTLSConfig) Load(log *slog.Logger) (*auth.Certificates, error) {
	if c == (PeerTLSConfig{}) {
		return nil, nil
	}
	certs, err := auth.LoadCertificates(auth.TLSFiles(c), peer.CertificateName, log)
	if err != nil {
		return nil, configErrorf("cluster.tls: %w", err)
	}
	return certs, nil
}

// StorageConfig sets the limits of logs and background jobs.
type StorageConfig struct {
	// RaftLogBytes is the size up to which all Raft logs together keep entries for replicas that are down or lag.
	// The log of a large shard may exceed it, up to half the size of the shard.
	RaftLogBytes int64 `yaml:"raft_log_bytes"`
	// ChangeLogEntries is the maximum number of changes in each shard's change log. 0 means that only its size and
	// age limit it.
	ChangeLogEntries uint64 `yaml:"change_log_entries"`
	// ChangeLogBytes is the maximum uncompressed size of each shard's change log.
	ChangeLogBytes uint64 `yaml:"change_log_bytes"`
	// ChangeLogUnreadBytes is the uncompressed size up to which each shard's change log may exceed
	// `storage.change_log_entries` and `storage.change_log_bytes`, to keep changes that the backup archive or the
	// sink lacks. Free disk space limits it too. 0 keeps no such changes.
	ChangeLogUnreadBytes uint64 `yaml:"change_log_unread_bytes"`
	// ChangeLogAge is the maximum age of a change, at least `1m`. It limits how long watchers can read deleted
	// data, and string IDs without data are erased soon after it. 0 means no limit.
	ChangeLogAge time.Duration `yaml:"change_log_age"`
	// JobEdgesPerSecond limits the rate at which a node deletes, hides and unhides the edges of a vertex. The jobs
	// of many vertices share their steps, and together can be 32 times as fast. Higher values delay other
	// writes. 0 means 5,000 while callers are waiting, and no limit otherwise.
	JobEdgesPerSecond int `yaml:"job_edges_per_second"`
}

// CacheConfig configures the read cache, which is enabled by Config.Redis.
type CacheConfig struct {
	// Staleness is the maximum age of a cached result, from `100ms` to `1m`. Use the same value on all nodes.
	Staleness time.Duration `yaml:"staleness"`
	// MaxCountCopies limits the vertices whose counts a node copies from the shards that it lacks.
	// 0 disables the copies. -1 allows as many as fit in `memory`.
	MaxCountCopies int `yaml:"max_count_copies"`
	// MemoryPercent is the share of `memory`, up to 30, that a node with Redis adds to its cache. The lists from Redis
	// share that cache with all other data, but 0 keeps none of them.
	// -1 means 30 on a gateway without storage, and 6 on a node with both roles.
	MemoryPercent int `yaml:"memory_percent"`
	// TTL is the lifetime of an entry in Redis, from `1m` to `720h`. It does not affect freshness.
	TTL time.Duration `yaml:"ttl"`
	// RedisTimeout is how long a read waits for a Redis round trip before it falls back to storage, up to `250ms`.
	// It includes the time until a busy gateway reads the reply, so a low value sends load peaks to storage.
	RedisTimeout time.Duration `yaml:"redis_timeout"`
}

// DefaultConfig returns the configuration of a single node that listens on loopback addresses.
func DefaultConfig() Config {
	return Config{
		DataDir:   "./liana-data",
		LogFormat: "text",
		LogLevel:  "info",
		Config:    server.Defaults(),
		Cluster: ClusterConfig{
			Roles:              RoleGateway + "," + RoleStorage,
			ReadReplicas:       cluster.AutoReadReplicas,
			DeadAfter:          5 * time.Minute,
			GatewayTimeout:     30 * time.Second,
			FeatureLevelDelay:  24 * time.Hour,
			MaxConcurrentMoves: 2,
			ScrubInterval:      24 * time.Hour,
			AutoSplit: cluster.AutoSplitConfig{
				Enabled:    true,
				ShardBytes: 250e9,
				Delay:      10 * time.Minute,
				Interval:   time.Minute,
				MaxShards:  graph.MaxShards,
			},
		},
		Storage: StorageConfig{
			RaftLogBytes:         256 << 20,
			ChangeLogBytes:       256 << 20,
			ChangeLogUnreadBytes: 16 << 30,
			ChangeLogAge:         7 * 24 * time.Hour,
		},
		Cache: CacheConfig{
			Staleness:      time.Second,
			MaxCountCopies: noCopyLimit,
			MemoryPercent:  autoMemoryPercent,
			TTL:            time.Hour,
			RedisTimeout:   100 * time.Millisecond,
		},
		Sink: SinkConfig{Start: "snapshot", Kafka: KafkaConfig{Topic: defaultKafkaTopic}, Stream: "liana:changes"},
	}
}

// MemoryBudget divides c.Memory among the parts of the node. Start uses it to size the caches, but does not
// configure the garbage collector, because that affects the whole process. To enforce the budget, the caller
// must call MemoryBudget().TuneGC.
func (c Config) MemoryBudget() memory.Budget {
	return memory.NewBudget(memory.Settings{
		Total:            c.Memory,
		ReadCachePercent: c.readCachePercent(),
		RaftLogBytes:     c.Storage.RaftLogBytes,
		HasNoReplicas:    !c.Cluster.HasRole(RoleStorage),
	})
}

const (
	// noCopyLimit is the value of CacheConfig.MaxCountCopies with which only the memory limits the copies.
	noCopyLimit = -1
	// autoMemoryPercent is the value of CacheConfig.MemoryPercent that chooses the share by the node's roles.
	autoMemoryPercent = -1
	// storageMemoryPercent is that share on a node whose store needs memory too.
	storageMemoryPercent = 6
)

func (c Config) readCachePercent() int {
	switch {
	case c.Redis.Addrs == "" || !c.Cluster.HasRole(RoleGateway):
		return 0
	case c.Cache.MemoryPercent != autoMemoryPercent:
		return c.Cache.MemoryPercent
	case c.Cluster.HasRole(RoleStorage):
		return storageMemoryPercent
	}
	return memory.MaxReadCachePercent
}

func (c Config) expectsPeers() bool { return c.Cluster.Join != "" || c.Cluster.Replication > 1 }

// isStandalone reports whether an empty node creates a cluster by itself.
func (c Config) isStandalone() bool { return !c.expectsPeers() && !c.Cluster.AwaitInit }

// readSchema returns the configured schema, or nil if there is none.
func (c Config) readSchema() (*graph.Schema, error) {
	if c.Schema == "" {
		return nil, nil
	}
	text, err := os.ReadFile(c.Schema)
	if err != nil {
		return nil, configErrorf("schema: %w", err)
	}
	schema, err := graph.ReadSchema(text)
	if err != nil {
		return nil, configErrorf("%s: %w", c.Schema, err)
	}
	return schema, nil
}

var unknownKeyError = regexp.MustCompile(`field (\S+) not found in type \S+`)

// DecodeYAML overwrites the fields of c that a YAML document sets. An unknown key is an error.
func (c *Config) DecodeYAML(text []byte) error {
	dec := yaml.NewDecoder(bytes.NewReader(text))
	dec.KnownFields(true)
	var loadErrs *yaml.LoadErrors
	switch err := dec.Decode(c); {
	case errors.Is(err, io.EOF): // The document is empty.
		return nil
	case errors.As(err, &loadErrs):
		return c.describeLoadErrors(loadErrs.Errors, text)
	case err != nil:
		return err
	}

	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return errors.New("the file contains more than one document")
	}
	return nil
}

// describeLoadErrors turns the errors from decoding text into c into one message for the operator.
func (c *Config) describeLoadErrors(errs []*yaml.LoadError, text []byte) error {
	// The decoder rejects a fraction for an integer setting, but its message does not name the key.
	var given, stored any
	encoded, err := yaml.Marshal(c)
	if errors.Join(err, yaml.Unmarshal(text, &given), yaml.Unmarshal(encoded, &stored)) == nil {
		if err := checkFractions("", given, stored); err != nil {
			return err
		}
	}

	var messages []string
	for _, e := range errs {
		messages = append(messages, fmt.Sprintf("line %d: %s", e.Mark.Line, e.Message))
	}
	return errors.New(unknownKeyError.ReplaceAllString(strings.Join(messages, "; "), `unknown key "$1"`))
}

// checkFractions returns an error that names the first integer setting whose value is a fraction. given is the
// operator's document. stored is the configuration as a document, and shows which settings are integers.
func checkFractions(path string, given, stored any) error {
	number, isFloat := given.(float64)
	if n, isInt := stored.(int); isFloat && isInt && number != float64(n) {
		return fmt.Errorf("%s: %v is not a whole number", path[1:], number)
	}
	fields, _ := given.(map[string]any)
	storedFields, _ := stored.(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if err := checkFractions(path+"."+key, fields[key], storedFields[key]); err != nil {
			return err
		}
	}
	return nil
}
