package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lianadb/liana/kv/localpath"
)

// validateLocations rejects URLs in paths and credentials in addresses. It runs before all
// other validation, whose errors quote the values.
func (c config) validateLocations() error {
	paths := map[string]string{
		"data_dir": c.DataDir, "schema": c.Schema, "audit_file": c.AuditFile, "auth.admin_key_file": c.Auth.AdminKeyFile,
		"tls.cert": c.TLS.Cert, "tls.key": c.TLS.Key, "tls.client_ca": c.TLS.ClientCA,
		"cluster.tls.cert": c.Cluster.TLS.Cert, "cluster.tls.key": c.Cluster.TLS.Key, "cluster.tls.ca": c.Cluster.TLS.CA,
	}
	for prefix, r := range map[string]redisConfig{"redis.": c.Redis, "sink.redis.": c.Sink.Redis} {
		paths[prefix+"password_file"], paths[prefix+"sentinel_password_file"] = r.PasswordFile, r.SentinelPasswordFile
		paths[prefix+"tls.cert"], paths[prefix+"tls.key"], paths[prefix+"tls.ca"] = r.TLS.Cert, r.TLS.Key, r.TLS.CA
	}
	addresses := map[string]string{
		"grpc_addr": c.GRPCAddr, "http_addr": c.HTTPAddr, "resp_addr": c.RESPAddr, "peer_addr": c.PeerAddr,
		"cluster.join": c.Cluster.Join, "tracing.endpoint": c.Tracing.Endpoint,
		"http.hosts": c.HTTP.Hosts, "http.cors_origins": c.HTTP.CORSOrigins,
	}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(paths)) {
		errs = append(errs, localpath.Check(key, paths[key]))
	}
	for _, key := range slices.Sorted(maps.Keys(addresses)) {
		if strings.Contains(addresses[key], "@") {
			errs = append(errs, fmt.Errorf("%s: an address must not contain a user name or password", key))
		}
	}
	return errors.Join(errs...)
}
