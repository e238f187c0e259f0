package main

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

// container runs the programs of an unpacked image. If the test runs as root, they run as the
// image's user and see only the image's files. Otherwise, they run as the test's user.
type container struct {
	t      *testing.T
	root   string
	config v1.Config
	user   syscall.Credential
}

func isRoot() bool { return os.Geteuid() == 0 }

func checkImage(t *testing.T, dist string) {
	if runtime.GOOS != "linux" {
		t.Skip("the image runs only on Linux")
	}
	c := unpackImage(t, loadImage(t, filepath.Join(dist, hostPrefix+".oci.tar")))
	if c.user.Uid == 0 || c.user.Gid == 0 {
		t.Fatalf("the image runs as %s", c.config.User)
	}
	if got := c.config.Labels["org.opencontainers.image.version"]; got != testVersion {
		t.Errorf("the version label is %q, want %q", got, testVersion)
	}

	addr, stop := c.start()
	requireText(t, "status", c.liana("--addr", addr, "status"), testTag)
	c.liana("--addr", addr, "edge", "add", "user:42", "like", "note:7")
	c.liana("--addr", addr, "backup", "create", c.path(c.config.WorkingDir+"/backups"))
	c.liana("backup", "verify", c.path(c.config.WorkingDir+"/backups")) // This needs /tmp.
	stop()
	addr, stop = c.start()
	requireText(t, "edge list", c.liana("--addr", addr, "edge", "list", "note:7", "like", "--in", "--linearizable"),
		"user:42")
	stop()
	c.checkRootCertificates()
}

// loadImage validates an archive as an OCI layout and as the input of "docker load".
func loadImage(t *testing.T, archive string) v1.Image {
	index, err := layout.ImageIndexFromPath(unpack(t, archive))
	must(t, err)
	manifest, err := index.IndexManifest()
	must(t, err)
	if got := manifest.Manifests[0].Annotations["org.opencontainers.image.ref.name"]; got != testVersion {
		t.Errorf("the image has the tag %q, want %q", got, testVersion)
	}
	image, err := index.Image(manifest.Manifests[0].Digest)
	must(t, err)
	must(t, validate.Image(image))

	docker, err := tarball.ImageFromPath(archive, nil)
	must(t, err)
	must(t, validate.Image(docker, validate.Fast))
	return image
}

func unpackImage(t *testing.T, image v1.Image) *container {
	file, err := image.ConfigFile()
	must(t, err)
	c := &container{t: t, root: t.TempDir(), config: file.Config}
	_, err = fmt.Sscanf(c.config.User, "%d:%d", &c.user.Uid, &c.user.Gid)
	must(t, err)
	must(t, os.Chmod(c.root, 0o755))
	files := mutate.Extract(image)
	defer files.Close()
	for archive := tar.NewReader(files); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return c
		}
		must(t, err)
		path := filepath.Join(c.root, header.Name)
		if header.Typeflag == tar.TypeDir {
			must(t, os.Mkdir(path, 0o700))
		} else {
			data, err := io.ReadAll(archive)
			must(t, err)
			must(t, os.WriteFile(path, data, 0o600))
		}
		must(t, os.Chmod(path, header.FileInfo().Mode()))
		if isRoot() {
			must(t, os.Chown(path, header.Uid, header.Gid))
		}
	}
}

// path returns the name under which the container's programs see a path of the image.
func (c *container) path(name string) string {
	if isRoot() || !strings.HasPrefix(name, "/") {
		return name
	}
	return filepath.Join(c.root, name)
}

func (c *container) command(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	c.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, c.path(args[0]), args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = c.path(c.config.WorkingDir), slices.Clone(c.config.Env), c.t.Output()
	if isRoot() {
		cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: c.root, Credential: &c.user}
	} else {
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+c.path(certificateFile))
	}
	return cmd
}

func (c *container) liana(args ...string) string {
	c.t.Helper()
	out, err := c.command(append([]string{"/bin/liana"}, args...)...).Output()
	if err != nil {
		c.t.Fatalf("liana %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// start runs the image's default command.
func (c *container) start() (addr string, stop func()) {
	args := slices.Clone(c.config.Entrypoint)
	for _, arg := range c.config.Cmd {
		args = append(args, c.path(arg))
	}
	return startServer(c.t, c.command(args...))
}

// startServer starts lianad on free ports and waits until it is ready.
func startServer(t *testing.T, cmd *exec.Cmd) (addr string, stop func()) {
	for _, listener := range []string{"grpc", "http", "resp", "peer"} {
		cmd.Args = append(cmd.Args, "--"+listener+"-addr", "127.0.0.1:0")
	}
	return waitUntilReady(t, cmd)
}

// waitUntilReady starts a lianad command and returns its gRPC address. stop requires a clean exit.
func waitUntilReady(t *testing.T, cmd *exec.Cmd) (addr string, stop func()) {
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // If the test fails before stop, the command's context kills it.
	for lines := bufio.NewScanner(stdout); addr == "" && lines.Scan(); {
		if m := regexp.MustCompile(`\bgrpc=(\S+)`).FindStringSubmatch(lines.Text()); m != nil {
			addr = m[1]
		}
	}
	if addr == "" {
		t.Fatal("lianad exited before it was ready")
	}
	return addr, func() {
		must(t, cmd.Process.Signal(syscall.SIGTERM))
		must(t, cmd.Wait())
	}
}

const certificateFile = "/etc/ssl/certs/ca-certificates.crt"

// checkRootCertificates checks that the image trusts Amazon's root. It then adds a test certificate
// to the same file, to show that the programs read that file.
func (c *container) checkRootCertificates() {
	roots := []byte(readFile(c.t, c.root, certificateFile))
	var subjects string
	for block, rest := pem.Decode(roots); block != nil; block, rest = pem.Decode(rest) {
		subjects += string(block.Bytes)
	}
	for _, name := range []string{"Amazon Root CA 1", "ISRG Root X1"} {
		if !strings.Contains(subjects, name) {
			c.t.Errorf("%s does not contain %s", certificateFile, name)
		}
	}

	var reached atomic.Bool
	s3 := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		reached.Store(true)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer s3.Close()
	roots = append(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s3.Certificate().Raw})...)
	must(c.t, os.WriteFile(filepath.Join(c.root, certificateFile), roots, 0o644))
	cmd := c.command("/bin/liana", "backup", "list", "s3://backups/liana")
	cmd.Env = append(cmd.Env, "AWS_ENDPOINT_URL="+s3.URL, "AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=test",
		"AWS_SECRET_ACCESS_KEY=test")
	err := cmd.Run()
	if !reached.Load() {
		c.t.Errorf("liana backup list did not complete a TLS handshake: %v", err)
	}
}
