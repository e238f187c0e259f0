package command

import (
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/server/node"
)

func newConfigCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "config",
		Short:   "Print the configuration that `start` would use, as YAML",
		Example: "  lianad config > liana.yaml\n  lianad config --config liana.yaml --shards 8",
		Args:    noArguments,
	}
	return withConfig(cmd, startDefaults(), func(cfg node.Config) error {
		enc := yaml.NewEncoder(cmd.OutOrStdout())
		return errors.Join(enc.Encode(cfg), enc.Close())
	})
}

// withConfig adds the configuration flags to cmd. When cmd runs, it loads and validates the
// configuration and passes it to action.
func withConfig(cmd *cobra.Command, defaults node.Config, action func(node.Config) error) *cobra.Command {
	parsed := defaults
	bindFlags(cmd.Flags(), &parsed)
	path := cmd.Flags().String("config", "",
		"YAML configuration file (see docs/reference/settings.md); flags override it")
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, err := loadConfig(defaults, *path, cmd.Flags())
		if err != nil {
			return node.ConfigError{Err: err}
		}
		return action(cfg)
	}
	return cmd
}

const listenHostEnv = "LIANA_LISTEN_HOST"

// startDefaults returns the default configuration, with the client listeners on $LIANA_LISTEN_HOST if that is set.
// The image sets it, because nothing outside a container can reach the container's loopback address. The peer
// address does not change, because it is also the address that other nodes dial.
func startDefaults() node.Config {
	cfg := node.DefaultConfig()
	if host := os.Getenv(listenHostEnv); host != "" {
		for _, addr := range []*string{&cfg.GRPCAddr, &cfg.HTTPAddr, &cfg.RESPAddr} {
			_, port, _ := net.SplitHostPort(*addr) // The defaults are valid.
			*addr = net.JoinHostPort(host, port)
		}
	}
	return cfg
}

// bindFlags defines flags that set the fields of c. The current values become the defaults.
func bindFlags(set *pflag.FlagSet, c *node.Config) {
	stringFlag := func(field *string, name, usage string) { set.StringVar(field, name, *field, usage) }

	stringFlag(&c.DataDir, "data-dir",
		"data directory; created if it does not exist; with --roles gateway, no directory is used by default")
	stringFlag(&c.Schema, "schema",
		"YAML file with the schema of a new cluster; to change an existing cluster's schema, use liana schema put")
	stringFlag(&c.GRPCAddr, "grpc-addr", "listen address of the gRPC API; port 0 picks a free port")
	stringFlag(&c.HTTPAddr, "http-addr", "listen address of the JSON API, console, health checks and metrics")
	stringFlag(&c.RESPAddr, "resp-addr", "listen address of the Redis-compatible API (RESP)")
	stringFlag(&c.PeerAddr, "peer-addr",
		"listen address for traffic between nodes; other nodes must be able to reach it "+
			"(default: none for a standalone node, and otherwise 127.0.0.1:7403)")
	stringFlag(&c.Cluster.Join, "join",
		"comma-separated --peer-addr values of the cluster's storage nodes, which may include this one")
	stringFlag(&c.Cluster.Roles, "roles", "comma-separated roles: gateway (serves clients), storage (holds replicas)")
	stringFlag(&c.Cluster.Region, "region",
		"site of this node; voters stay in the primary region, and other regions are standbys (see docs/regions.md)")
	stringFlag(&c.Cluster.Zone, "zone", "failure domain of this node; a shard's replicas are spread across zones")
	stringFlag(&c.Redis.Addrs, "redis",
		"host:port of the Redis cache, or comma-separated Redis Cluster nodes (default: no cache)")
	stringFlag(&c.LogFormat, "log-format", "log format: text or json")
	stringFlag(&c.LogLevel, "log-level", "minimum log level: debug, info, warn or error")

	set.TextVar(&c.Memory, "memory", c.Memory,
		"total memory `size` of the process, such as 8GiB (at least 256MiB); "+
			"auto is half of the machine's or container's memory")
	set.IntVar(&c.Shards, "shards", c.Shards, "initial shard count of a new cluster (default 1)")
	set.IntVar(&c.Cluster.Replication, "replication", c.Cluster.Replication,
		"replicas per shard in a new cluster: 1, 3, 5 or 7 (default 1)")
	set.BoolVar(&c.Cluster.AwaitInit, "await-init", c.Cluster.AwaitInit,
		`with an empty data directory, wait for "liana cluster init" or "liana restore" even without peers`)
	set.TextVar(&c.Cluster.ReadReplicas, "read-replicas", c.Cluster.ReadReplicas,
		"`number` of storage nodes that get non-voting copies of all shards; auto uses every node that has room")
	set.BoolVar(&c.Cluster.SpreadLeaders, "spread-leaders", c.Cluster.SpreadLeaders,
		"always spread shard leaders over the nodes, instead of keeping them together while CPU allows")
	set.BoolVar(&c.Insecure, "insecure", c.Insecure,
		"allow non-loopback addresses without TLS, accept unauthenticated remote clients until an API key is "+
			"created, and leave the peer port open to anyone unless it has TLS")
}

// loadConfig builds the configuration from three sources, in increasing order of precedence: the
// defaults, the file at path (if any) and the flags that were set.
func loadConfig(defaults node.Config, path string, parsed *pflag.FlagSet) (cfg node.Config, err error) {
	cfg = defaults
	var fileOnly node.Config // the file's settings without the defaults
	if path != "" {
		if err := datadir.CheckLocalPath("--config", path); err != nil {
			return cfg, err
		}

		text, err := os.ReadFile(path)
		if err != nil {
			return cfg, fmt.Errorf("config: %w", err)
		}
		if err := cfg.DecodeYAML(text); err != nil {
			return cfg, fmt.Errorf("config: %s: %w", path, err)
		}
		if err := fileOnly.DecodeYAML(text); err != nil {
			return cfg, fmt.Errorf("config: %s: %w", path, err)
		}
	}

	overrides := pflag.NewFlagSet("", pflag.ContinueOnError)
	bindFlags(overrides, &cfg)
	parsed.Visit(func(f *pflag.Flag) {
		if overrides.Lookup(f.Name) != nil {
			err = errors.Join(err, overrides.Set(f.Name, f.Value.String()))
		}
	})

	if !cfg.Cluster.HasRole(node.RoleStorage) && fileOnly.DataDir == "" && !parsed.Changed("data-dir") {
		cfg.DataDir = "" // A gateway does not need one.
	}
	return cfg, errors.Join(err, cfg.Validate())
}
