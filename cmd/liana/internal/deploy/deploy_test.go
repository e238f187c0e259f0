package deploy

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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

	env := d.read(t, "hosts/db4/lianad.env")
	for _, want := range []string{"--join 10.0.0.2:7403,[fd00::3]:7403,db4:7403\n", "db4:7403 --zone b\n"} {
		if !strings.Contains(env, want) {
			t.Errorf("lianad.env lacks %q:\n%s", want, env)
		}
	}
}

func TestUpdateRejectsMistakes(t *testing.T) {
	d := create(t)
	s := d.Settings()
	s.BackupHost = "10.0.0.2"
	must(t, d.Update(s))

	s.Hosts = []string{"a", "b", "c"}
	wantError(t, d.Update(s), "second cluster")

	s.Hosts = []string{"a", "b", "fd00::3"}
	wantError(t, d.Update(s), "runs the backup service")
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

// recorder is a control that records its calls. A wait for the node named down fails.
type recorder struct {
	calls []string
	down  string
}

func (r *recorder) restart(_ context.Context, host, service string) error {
	r.calls = append(r.calls, "restart "+service+" "+host)
	return nil
}

func (r *recorder) waitForNodes(_ context.Context, hosts []string) error {
	r.calls = append(r.calls, "wait "+strings.Join(hosts, ""))
	if slices.Contains(hosts, r.down) {
		return context.Canceled
	}
	return nil
}

func (r *recorder) waitForBackups(context.Context, string) error {
	r.calls = append(r.calls, "wait backups")
	return nil
}

func TestNodeRestartsOnlyWhileTheOthersAreReady(t *testing.T) {
	s := Settings{Hosts: []string{"a", "b", "c"}, BackupHost: "v"}
	outdated := map[string][]string{nodeService: {"a", "b"}, backupService: {"v"}}

	for down, want := range map[string]string{
		"": "wait bc, restart lianad a, wait ac, restart lianad b, wait ab, " +
			"restart liana-backup v, wait backups",
		"c": "wait bc",
		"a": "wait bc, restart lianad a, wait ac",
	} {
		r := &recorder{down: down}
		err := s.rollOut(t.Context(), r, []string{"a", "b", "v"}, outdated)
		if got := strings.Join(r.calls, ", "); got != want || (err != nil) != (down != "") {
			t.Errorf("with %q down: got %q and %v, want %q", down, got, err, want)
		}
	}
}
