package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache/redislimit"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/auth"
)

// RedisConfig describes a Redis deployment. Passwords come from files or the environment, so that
// the configuration is safe to print.
type RedisConfig struct {
	// Addrs lists the `host:port` addresses of one server, of several Redis Cluster nodes, or of the sentinels. If
	// it is empty, Redis is not used.
	Addrs string `yaml:"addrs"`
	// SentinelMaster is the name of the master. Setting it selects Redis Sentinel.
	SentinelMaster string `yaml:"sentinel_master"`
	// Cluster selects Redis Cluster even if there is only one address.
	Cluster bool `yaml:"cluster"`
	// Database is the database number. Redis Cluster supports only 0.
	Database int `yaml:"database"`
	// Username is the ACL user.
	Username string `yaml:"username"`
	// PasswordFile is a file whose first line is the password. If it is not set, the environment variable
	// `LIANA_REDIS_PASSWORD` is used.
	PasswordFile string `yaml:"password_file"`
	// SentinelUsername is the ACL user on the sentinels.
	SentinelUsername string `yaml:"sentinel_username"`
	// SentinelPasswordFile is a file whose first line is the password of the sentinels. If it is not set, the
	// environment variable `LIANA_REDIS_SENTINEL_PASSWORD` is used.
	SentinelPasswordFile string `yaml:"sentinel_password_file"`
	// TLS secures the connections to Redis. The files have the PEM format.
	TLS ClientTLSConfig `yaml:"tls"`
}

// ClientTLSConfig names the PEM files for TLS connections to Redis or Kafka.
type ClientTLSConfig struct {
	// Enabled makes the node connect over TLS.
	Enabled bool `yaml:"enabled"`
	// CA is the certificate of the authority that signs the servers' certificates. If it is not set, the system's
	// root certificates are used.
	CA string `yaml:"ca"`
	// Cert is the client certificate, if the servers require one.
	Cert string `yaml:"cert"`
	// Key is the private key of the client certificate.
	Key string `yaml:"key"`
}

// These environment variables supply the passwords if no password file is configured.
const (
	redisPasswordEnv    = "LIANA_REDIS_PASSWORD"
	sentinelPasswordEnv = "LIANA_REDIS_SENTINEL_PASSWORD"
)

// maxRedisReplyBytes limits the total size of the Redis replies in one round trip. It is enough for
// 1,000 cached edge lists of maximum size.
const maxRedisReplyBytes = 64 << 20

// redisOptions reads the credentials and returns the client options. key is the YAML key of c, used in errors.
func redisOptions(c RedisConfig, key string, host Host) (redis.UniversalOptions, error) {
	password, passwordErr := readPassword(key+".password_file", c.PasswordFile, redisPasswordEnv)
	sentinelPassword, sentinelErr := readPassword(key+".sentinel_password_file", c.SentinelPasswordFile,
		sentinelPasswordEnv)
	tlsConfig, tlsErr := c.TLS.load(key + ".tls")
	if err := errors.Join(passwordErr, sentinelErr, tlsErr); err != nil {
		return redis.UniversalOptions{}, ConfigError{err}
	}

	addrs := server.SplitList(c.Addrs)
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		options := redis.Options{DialTimeout: time.Second, TLSConfig: redisTLSConfig(tlsConfig, addrs, addr)}
		return redis.NewDialer(&options)(ctx, network, addr)
	}
	if host.Dial != nil {
		dial = func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
	}

	// The client has no name, because some managed services block the command CLIENT.
	return redis.UniversalOptions{
		Addrs:            addrs,
		MasterName:       c.SentinelMaster,
		IsClusterMode:    c.Cluster,
		DB:               c.Database,
		Username:         c.Username,
		Password:         password,
		SentinelUsername: c.SentinelUsername,
		SentinelPassword: sentinelPassword,
		TLSConfig:        tlsConfig,
		Dialer:           redislimit.Dialer(dial, maxRedisReplyBytes),
		DialTimeout:      time.Second,
		ReadTimeout:      time.Second,
		WriteTimeout:     time.Second,
		DialerRetries:    1, // Callers retry, and can then pick the successor of a failed server.
	}, nil
}

// redisTopologyMaxAge is how long a Redis Cluster client uses its slot table before it loads it again.
// A failed master sends no redirects, so this is the only way that a client finds its successor.
const redisTopologyMaxAge = time.Second

// newRedisClient is like redis.NewUniversalClient, whose options lack the age limit of the slot table.
//
// No field or method of Node or Config has a type of the Redis library. The compiler would otherwise generate
// about 1,500 wrapper methods in every package that imports this one, which takes seconds each time.
func newRedisClient(opts redis.UniversalOptions) redis.UniversalClient {
	standalone := len(opts.Addrs) == 1 && !opts.IsClusterMode
	if opts.MasterName != "" || standalone {
		return redis.NewUniversalClient(&opts)
	}
	cluster := opts.Cluster()
	cluster.ClusterStateReloadInterval = redisTopologyMaxAge
	return redis.NewClusterClient(cluster)
}

// readPassword returns the first line of a file, or the environment variable env if path is empty.
func readPassword(key, path, env string) (string, error) {
	if path == "" {
		return os.Getenv(env), nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("%s: %w", key, err)
	}
	line, _, _ := strings.Cut(string(text), "\n")
	line = strings.TrimSuffix(line, "\r")
	return line, errorIf(line == "", "%s: the first line of %s is empty", key, path)
}

func (c ClientTLSConfig) load(key string) (conf *tls.Config, err error) {
	if !c.Enabled {
		return nil, nil
	}
	conf = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		if conf.RootCAs, err = auth.LoadCertPool(c.CA); err != nil {
			return nil, fmt.Errorf("%s.ca: %w", key, err)
		}
	}
	if c.Cert != "" {
		pair, err := tls.LoadX509KeyPair(c.Cert, c.Key)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}
