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

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/memory"
	"github.com/lianadb/liana/server/peer"
)

// Config configures a node. docs/configuration.md describes each field under its YAML key.
type Config struct {
	DataDir   string `yaml:"data_dir"` // may be empty on a node without the storage role
	Shards    int    `yaml:"shards"`   // initial shard count of a new cluster; 0 means 1
	Schema    string `yaml:"schema"`   // path of the schema of a new cluster
	LogFormat string `yaml:"log_format"`
	LogLevel  string `yaml:"log_level"`
	// Memory is the memory budget of the process. Start uses it to size the caches. Start does not
	// configure the garbage collector, because that affects the whole process. To enforce the
	// budget, the caller must call MemoryBudget().TuneGC.
	Memory memory.Size `yaml:"memory"`

	server.Config `yaml:",inline"`

	Cluster ClusterConfig `yaml:"cluster"`
	Storage StorageConfig `yaml:"storage"`
	Redis   RedisConfig   `yaml:"redis"`
	Cache   CacheConfig   `yaml:"cache"`
	Sink    SinkConfig    `yaml:"sink"`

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
	// Join is a comma-separated list of peer addresses, through which an empty node joins a cluster.
	Join string `yaml:"join"`
	// AwaitInit makes an empty node wait for Admin.InitCluster even if it has no peers.
	AwaitInit bool `yaml:"await_init"`
	// Replication is the number of replicas per shard in a new cluster; 0 means 1.
	Replication int `yaml:"replication"`
	// ReadReplicas limits the nodes that get non-voting replicas. The catalog leader's value applies.
	ReadReplicas cluster.ReadReplicas `yaml:"read_replicas"`
	// Roles is a comma-separated list of RoleGateway and RoleStorage.
	Roles string `yaml:"roles"`
	// Region is the node's site. The first node of a cluster names the primary region, and all others are standbys.
	Region string `yaml:"region"`
	// Zone is the node's failure domain, such as a rack.
	Zone string `yaml:"zone"`
	// RequireZone makes an empty Zone an error, for deployments that look the zone up at startup.
	RequireZone bool `yaml:"require_zone"`
	// DeadAfter is how long a node may be unreachable before its replicas are rebuilt elsewhere.
	DeadAfter time.Duration `yaml:"dead_after"`
	// GatewayTimeout is how long a node without the storage role may be unreachable before it is
	// dropped from the node list.
	GatewayTimeout time.Duration `yaml:"gateway_timeout"`
	// FeatureLevelDelay is how long all nodes must support a higher feature level before the cluster
	// uses it. An upgrade can be rolled back during that time.
	FeatureLevelDelay time.Duration `yaml:"feature_level_delay"`
	// MaxDeadNodes suspends the rebuilding of replicas while more than this many nodes are dead. Zero
	// means a quarter of the storage nodes, but at least one.
	MaxDeadNodes       int `yaml:"max_dead_nodes"`
	MaxConcurrentMoves int `yaml:"max_concurrent_moves"`
	// SpreadLeaders evens out the leaders per node. By default, shards with the same replicas share a leader
	// node until that node runs out of CPU.
	SpreadLeaders bool `yaml:"spread_leaders"`
	// MoveBytesPerSecond limits the rate at which the node sends Raft snapshots; 0 means 2 MiB/s per core.
	MoveBytesPerSecond int64 `yaml:"move_bytes_per_second"`
	// ScrubInterval is the time between background consistency checks; 0 disables them.
	ScrubInterval time.Duration           `yaml:"scrub_interval"`
	AutoSplit     cluster.AutoSplitConfig `yaml:"auto_split"`
	TLS           PeerTLSConfig           `yaml:"tls"`
}

// HasRole reports whether the node has the given role.
func (c ClusterConfig) HasRole(role string) bool {
	return slices.Contains(strings.Split(c.Roles, ","), role)
}

// moveRate returns the snapshot rate limit. The default scales with the number of cores, because
// encoding, ingesting and compacting a snapshot are CPU bound.
func (c ClusterConfig) moveRate() int64 {
	if c.MoveBytesPerSecond > 0 {
		return c.MoveBytesPerSecond
	}
	return (2 << 20) * int64(runtime.GOMAXPROCS(0))
}

// PeerTLSConfig names the PEM files for mutual TLS between nodes.
type PeerTLSConfig struct {
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"`
	CA   string `yaml:"ca"`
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
	RaftLogBytes         int64         `yaml:"raft_log_bytes"`
	ChangeLogEntries     uint64        `yaml:"change_log_entries"`
	ChangeLogBytes       uint64        `yaml:"change_log_bytes"`
	ChangeLogUnreadBytes uint64        `yaml:"change_log_unread_bytes"`
	ChangeLogAge         time.Duration `yaml:"change_log_age"`
	JobEdgesPerSecond    int           `yaml:"job_edges_per_second"`
}

// CacheConfig configures the read cache, which is enabled by Config.Redis.
type CacheConfig struct {
	// Staleness is the maximum age of a cached result.
	Staleness time.Duration `yaml:"staleness"`
	// MemoryPercent is the share of Config.Memory for the in-process cache in front of Redis; 0 disables it.
	MemoryPercent int           `yaml:"memory_percent"`
	TTL           time.Duration `yaml:"ttl"`
	// RedisTimeout limits each Redis round trip of a read.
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
			ChangeLogEntries:     1 << 20,
			ChangeLogBytes:       256 << 20,
			ChangeLogUnreadBytes: 16 << 30,
			ChangeLogAge:         7 * 24 * time.Hour,
			JobEdgesPerSecond:    5_000,
		},
		Cache: CacheConfig{
			Staleness:     time.Second,
			MemoryPercent: 6,
			TTL:           time.Hour,
			RedisTimeout:  25 * time.Millisecond,
		},
		Sink: SinkConfig{Start: "snapshot", Kafka: KafkaConfig{Topic: defaultKafkaTopic}, Stream: "liana:changes"},
	}
}

// MemoryBudget divides c.Memory among the parts of the node.
func (c Config) MemoryBudget() memory.Budget {
	s := memory.Settings{Total: c.Memory, RaftLogBytes: c.Storage.RaftLogBytes}
	if c.Redis.Addrs != "" {
		s.ReadCachePercent = c.Cache.MemoryPercent
	}
	return memory.NewBudget(s)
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
	schema, err := graph.ParseSchema(text)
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
	var typeErr *yaml.TypeError
	switch err := dec.Decode(c); {
	case errors.Is(err, io.EOF): // The document is empty.
		return nil
	case errors.As(err, &typeErr):
		return errors.New(unknownKeyError.ReplaceAllString(strings.Join(typeErr.Errors, "; "), `unknown key "$1"`))
	case err != nil:
		return err
	}

	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return errors.New("the file contains more than one document")
	}

	// The decoder silently drops the fraction of a number that it stores in an integer.
	var given, stored any
	encoded, err := yaml.Marshal(c)
	if err := errors.Join(err, yaml.Unmarshal(text, &given), yaml.Unmarshal(encoded, &stored)); err != nil {
		return err
	}
	return checkFractions("", given, stored)
}

// checkFractions returns an error if a number in the document given became a different integer in stored.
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

func splitAddrs(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}
