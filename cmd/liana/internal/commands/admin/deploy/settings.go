package deploy

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/s3storage"
	"github.com/lianadb/liana/server/auth"
)

// The ports of every node.
const (
	grpcPort = "7400"
	httpPort = "7401"
	respPort = "7402"
	peerPort = "7403"
)

// replication is the replication factor of a deployment with more than one node.
const replication = 3

// Settings describes where a cluster and its backup service run.
type Settings struct {
	// ID is random. It keeps a deployment from taking over the hosts of another.
	ID string `yaml:"id"`
	// CreateCluster is true until the first installation. No later one creates a cluster, because empty nodes
	// then mean that the data was lost.
	CreateCluster bool `yaml:"create_cluster,omitempty"`
	// Hosts holds the names or IP addresses of the storage nodes.
	Hosts []string `yaml:"hosts"`
	// BackupHost runs the backup service. It does not have to be in Hosts.
	BackupHost string `yaml:"backup_host"`
	// BackupLocation is an S3 URL, or an absolute path on BackupHost.
	BackupLocation string `yaml:"backup_location"`
	// Flags holds further flags of lianad by host, such as "--zone a".
	Flags map[string]string `yaml:"flags"`
}

var (
	hostName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$`)
	// plainText matches text that needs no escaping in a unit, an environment file or a quoted shell word.
	plainText = regexp.MustCompile(`^[\w ./:,=+@-]*$`)
)

// unusableDirs lists the directories that the backup service cannot see, or that Liana uses otherwise.
var unusableDirs = []string{"/home", "/root", "/run", "/tmp", "/var/tmp", "/var/lib/liana"}

func (s Settings) validate() error {
	if s.ID == "" {
		return errors.New("id: must not be empty")
	}
	if n := len(s.Hosts); n != 1 && n < replication {
		return fmt.Errorf("hosts: got %d (allowed: 3 or more, or 1 for a node without redundancy)", n)
	}

	for i, host := range s.Hosts {
		if err := checkHost(host); err != nil {
			return fmt.Errorf("hosts: %w", err)
		}
		if slices.Contains(s.Hosts[:i], host) {
			return fmt.Errorf("hosts: %s is listed twice", host)
		}
	}
	if err := checkHost(s.BackupHost); err != nil {
		return fmt.Errorf("backup host: %w", err)
	}

	for host, flags := range s.Flags {
		if !s.isNode(host) {
			return fmt.Errorf("flags: %s is not one of the hosts", host)
		}
		if !plainText.MatchString(flags) {
			return fmt.Errorf("flags: those of %s may contain only letters, digits, spaces and _./:,=+@-", host)
		}
	}

	if err := checkLocation(s.BackupLocation); err != nil {
		return fmt.Errorf("backup location: %w", err)
	}
	return nil
}

// checkName accepts what a certificate can name.
func checkName(name string) error {
	if net.ParseIP(name) != nil {
		return nil
	}

	// A name of digits and dots is a mistyped address.
	if !hostName.MatchString(name) || strings.Trim(name, "0123456789.") == "" {
		return fmt.Errorf("want a lowercase host name or an IP address, without a user or a port, got %q", name)
	}
	return nil
}

func checkHost(host string) error {
	if err := checkName(host); err != nil {
		return err
	}

	ip, _ := netip.ParseAddr(host) // A name yields the zero value.
	if auth.IsLoopback(host) || ip.IsUnspecified() {
		return fmt.Errorf("other machines cannot connect to %s; use the host's name or its address", host)
	}
	if ip.IsValid() && ip.String() != host {
		return fmt.Errorf("write %s as %s, which is how the cluster names it", host, ip)
	}
	return nil
}

func checkLocation(location string) error {
	if s3storage.IsURL(location) {
		if _, err := s3storage.ParseLocation(location, ""); err != nil {
			return err
		}
	} else if !path.IsAbs(location) || path.Clean(location) == "/" {
		return errors.New("want s3://BUCKET/PREFIX, or the absolute path of a directory on the backup host")
	}

	if !plainText.MatchString(location) || strings.Contains(location, " ") {
		return errors.New("it may contain only letters, digits and _./:,=+@-")
	}

	for _, dir := range unusableDirs {
		if strings.HasPrefix(path.Clean(location)+"/", dir+"/") {
			return fmt.Errorf("the backup service has no access to %s; use a directory such as /mnt/backups/liana", dir)
		}
	}
	return nil
}

func (s Settings) isNode(host string) bool { return slices.Contains(s.Hosts, host) }

// AllHosts returns the hosts of the nodes and of the backup service. That of the service is last, because a new
// release of the service may need the same release on the nodes.
func (s Settings) AllHosts() []string {
	others := slices.DeleteFunc(slices.Clone(s.Hosts), func(host string) bool { return host == s.BackupHost })
	return append(others, s.BackupHost)
}

// BackupDir returns the backup location if it is a directory, and otherwise "".
func (s Settings) BackupDir() string {
	if s3storage.IsURL(s.BackupLocation) {
		return ""
	}
	return path.Clean(s.BackupLocation)
}

// addrs returns the addresses of all nodes with the given port.
func (s Settings) addrs(port string) []string {
	var addrs []string
	for _, host := range s.Hosts {
		addrs = append(addrs, net.JoinHostPort(host, port))
	}
	return addrs
}

// clientAddrs returns the value of --addr.
func (s Settings) clientAddrs() string { return strings.Join(s.addrs(grpcPort), ",") }
