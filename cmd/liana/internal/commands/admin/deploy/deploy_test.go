package deploy

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func validSettings() Settings {
	return Settings{
		Hosts:          []string{"db1.example.com", "10.0.0.2", "fd00::3"},
		BackupHost:     "vault",
		BackupLocation: "/mnt/liana",
	}
}

func create(t *testing.T) *Deployment {
	t.Helper()
	d, err := Create(filepath.Join(t.TempDir(), "prod"), validSettings(), nil)
	must(t, err)
	return d
}

func (d *Deployment) read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(d.path(name))
	must(t, err)
	return string(text)
}

func TestInvalidSettingsCreateNothing(t *testing.T) {
	for _, c := range []struct{ hosts, location, want string }{
		{"a,b", "/mnt/x", "hosts: got 2"},
		{"a,b,a", "/mnt/x", "listed twice"},
		{"a,b,localhost", "/mnt/x", "cannot connect"},
		{"a,b,0.0.0.0", "/mnt/x", "cannot connect"},
		{"a,b,fd00:0::3", "/mnt/x", "as fd00::3"},
		{"a,b,c:7400", "/mnt/x", "without a user or a port"},
		{"a,b,-oProxyCommand=x", "/mnt/x", "host name"},
		{"a,b,10.0.0.300", "/mnt/x", "host name"},
		{"a,b,../c", "/mnt/x", "host name"},
		{"a,b,c", "backups", "absolute path"},
		{"a,b,c", "/mnt/$(x)", "only letters"},
		{"a,b,c", "/home/ann/backups", "no access to /home"},
		{"a,b,c", "/var/lib/liana/backups", "no access"},
		{"a,b,c", "s3://key:secret@bucket", "must not contain @"},
	} {
		dir := filepath.Join(t.TempDir(), "prod")
		s := Settings{Hosts: strings.Split(c.hosts, ","), BackupHost: "a", BackupLocation: c.location}
		_, err := Create(dir, s, nil)
		wantError(t, err, c.want)
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v: the directory was created", c)
		}
	}
}

func TestOnlyCertificatesAreReadable(t *testing.T) {
	must(t, filepath.Walk(create(t).dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().Perm()&0o077 != 0 && filepath.Ext(path) != ".pem" {
			t.Errorf("%s has the mode %v", path, info.Mode())
		}
		return err
	}))
}

// A node certificate grants full access to the peer port.
func TestBackupHostGetsNoCertificate(t *testing.T) {
	d := create(t)
	names, err := fs.Glob(os.DirFS(d.path("hosts", "vault")), "*")
	must(t, err)

	want := []string{
		"backup.env", "backup.key", "ca.pem", "host.env", "id", "install.sh", "liana-backup.service", "location.conf",
	}
	if !slices.Equal(names, want) {
		t.Errorf("got %v, want %v", names, want)
	}
}

func TestUpdateKeepsKeysAndCertificates(t *testing.T) {
	d := create(t)
	kept := []string{"ca.key", "admin.key", "hosts/10.0.0.2/node.pem", "hosts/10.0.0.2/id"}
	before := map[string]string{}
	for _, name := range kept {
		before[name] = d.read(t, name)
	}

	s := d.Settings()
	s.Hosts = []string{"10.0.0.2", "fd00::3", "db4"}
	s.Flags = map[string]string{"db4": "--zone b"}
	must(t, d.Update(s))

	d, err := Open(d.dir)
	must(t, err)
	must(t, d.Write())
	for _, name := range kept {
		if d.read(t, name) != before[name] {
			t.Errorf("%s has changed", name)
		}
	}

	env := d.read(t, "hosts/db4/join.env") + d.read(t, "hosts/db4/lianad.env")
	for _, want := range []string{"--join 10.0.0.2:7403,[fd00::3]:7403,db4:7403\n", "db4:7403 --zone b\n"} {
		if !strings.Contains(env, want) {
			t.Errorf("the flags lack %q:\n%s", want, env)
		}
	}
}

func TestBackupServiceLeavesADroppedNodeOnlyWithS3(t *testing.T) {
	d := create(t)
	s := d.Settings()
	s.BackupHost = "10.0.0.2"
	must(t, d.Update(s))

	s.Hosts = []string{"a", "b", "c"}
	wantError(t, d.Update(s), "runs the backup service")

	s.BackupLocation = "s3://backups"
	must(t, d.Update(s))
	if got := d.Settings().BackupHost; got != "c" {
		t.Errorf("the service runs on %s, want c", got)
	}
}

// verify checks a certificate chain as a node or an application does that trusts the authority in root.
func verify(t *testing.T, chain, root string) error {
	t.Helper()
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	o.Roots.AppendCertsFromPEM([]byte(root))
	o.Intermediates.AppendCertsFromPEM([]byte(chain))

	block, _ := pem.Decode([]byte(chain))
	leaf, err := x509.ParseCertificate(block.Bytes)
	must(t, err)
	_, err = leaf.Verify(o)
	return err
}

func TestNewAuthorityRefusesOldCertificatesButNotOldClients(t *testing.T) {
	const node = "hosts/10.0.0.2/node.pem"
	d := create(t)
	roots := []string{d.read(t, "ca.pem")}

	for range 2 {
		old := d.read(t, node)
		must(t, d.ReplaceAuthority())
		wantError(t, d.Write(), "liana deploy renew") // The command was interrupted here.

		_, err := d.Renew()
		must(t, err)
		must(t, verify(t, old, d.read(t, "hosts/10.0.0.2/ca.pem"))) // Other nodes still have old certificates.

		must(t, trustAuthority(d.dir))
		wantError(t, verify(t, old, d.read(t, "ca.pem")), "unknown authority")
		roots = append(roots, d.read(t, "ca.pem"))
		for _, root := range roots {
			must(t, verify(t, d.read(t, node), root))
		}
	}
}

func TestNewAuthorityShutsOutNoNodeByAccident(t *testing.T) {
	d := create(t)
	_, err := Issue(d.dir, "web1")
	must(t, err)
	must(t, d.ReplaceAuthority())

	_, err = d.checkReplacement()
	wantError(t, err, "would shut out web1")

	_, err = Issue(d.dir, "web1")
	must(t, err)
	if pending, err := d.checkReplacement(); !pending || err != nil {
		t.Errorf("got %t, %v, want a pending replacement", pending, err)
	}
}

func TestRenewReplacesAnUnusableCertificate(t *testing.T) {
	d := create(t)
	must(t, createAuthority(d.dir))
	wantError(t, d.Write(), "liana deploy renew")

	_, err := d.Renew()
	must(t, err)
}

func TestRenewKeepsFurtherNames(t *testing.T) {
	d := create(t)
	want := []string{"10.0.0.2", "liana.example.com", "10.0.0.99"}
	_, err := Issue(d.dir, want...)
	must(t, err)

	_, err = d.Renew()
	must(t, err)
	if got := d.certifiedNames(want[0]); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestInvalidNameCreatesNoAuthority(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "tls")
	_, err := EnsureAuthority(dir, "web1", "Web2")
	wantError(t, err, "lowercase host name")
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Error("the directory was created")
	}
}

func TestGitIgnoresTheSecrets(t *testing.T) {
	if got := create(t).read(t, ".gitignore"); got != "*\n" {
		t.Errorf(".gitignore: got %q, want a pattern for all files", got)
	}
}

func TestInitialKeysFollowTheKeyFiles(t *testing.T) {
	d := create(t)
	old := strings.TrimSpace(d.read(t, "app.key"))
	_, rotated := auth.GenerateKey(auth.Key{})
	must(t, fileSet{"app.key": rotated}.write(d.dir))
	must(t, os.Remove(d.path("metrics.key")))
	must(t, d.Write())

	a := auth.NewAuthenticator(false)
	must(t, a.UpdateKeys(1, []byte(d.read(t, "hosts/10.0.0.2/keys.json"))))
	if _, err := a.Authenticate(old, nil); err == nil {
		t.Error("a new cluster would accept the old key")
	}
	if c, err := a.Authenticate(rotated, nil); err != nil || c.Role() != auth.Write {
		t.Errorf("the new key: got %v, %v, want the role write", c, err)
	}

	must(t, fileSet{"app.key": ""}.write(d.dir))
	wantError(t, d.Write(), "app.key must contain a key")
}

func TestNodeRestartsOnlyIfThatCostsNoQuorum(t *testing.T) {
	// Each word is a replica on the node of that name, with a suffix if it is down, lags or is a learner.
	for replicas, want := range map[string]bool{
		"a b c":                true,
		"a b c-down":           false,
		"a b c-lags":           false,
		"a b c-down d-learner": false,
		"a b c d e-down":       true,
		"a b c d-down e-down":  false,
		"a-down b c-down":      true,
		"a a-down b":           false, // A new machine has the address of a lost one.
		"b c d-down":           true,
		"a":                    true,
	} {
		shard := &lianav1.ClusterShard{Leader: "b"}
		cluster := &lianav1.GetClusterResponse{Shards: []*lianav1.ClusterShard{shard}}
		for id := range strings.FieldsSeq(replicas) {
			addr, state, _ := strings.Cut(id, "-")
			r := &lianav1.ClusterReplica{Node: id, Voter: state != "learner"}
			switch state {
			case "down":
				r.Fault = "node is unreachable"
			case "lags":
				r.Lag = maxVoterLag + 1
			}
			cluster.Nodes = append(cluster.Nodes, &lianav1.ClusterNode{Id: id, PeerAddr: addr})
			shard.Replicas = append(shard.Replicas, r)
		}

		if err := checkSafeToStop(cluster, "a"); (err == nil) != want {
			t.Errorf("%s: got %v, want a restart: %t", replicas, err, want)
		}
	}
}
