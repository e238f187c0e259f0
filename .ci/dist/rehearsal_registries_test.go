package main

import (
	"encoding/base64"
	"encoding/pem"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const password = "rehearsal-secret"

// registries are the servers that receive a release. The registries of OCI, Python and npm are real
// implementations. Maven Central and GitHub have none that runs locally, so the test imitates their APIs.
type registries struct {
	ociHost, pypiURL, npmURL string
	mavenDir                 string
	publisherEnv             []string // the endpoints and the credentials for .ci/release

	publicWrites atomic.Int64
	afterWrite   atomic.Pointer[func(write string)]
}

// The network namespace is private, so these ports are free.
const (
	ociConfig = `
version: 0.1
storage: {filesystem: {rootdirectory: oci}}
http: {addr: "127.0.0.1:5001", relativeurls: true}
`
	npmConfig = `
listen: 127.0.0.1:5003
storage: npm
web: {enable: false}
auth: {htpasswd: {file: htpasswd}}
packages: {"**": {access: $all, publish: $authenticated}}
`
)

func startRegistries(t *testing.T, work string) *registries {
	r := &registries{mavenDir: t.TempDir()}
	serve := func(name string, handler http.Handler) string {
		server := httptest.NewServer(r.observe(name, handler))
		t.Cleanup(server.Close)
		return server.URL
	}

	writeFile(t, filepath.Join(work, "oci.yaml"), ociConfig)
	oci := startProgram(t, work, "127.0.0.1:5001", "docker-registry", "serve", "oci.yaml")
	ociServer := httptest.NewTLSServer(r.observe("oci", authenticate("Basic "+encodeLogin("owner"), oci)))
	t.Cleanup(ociServer.Close)
	r.ociHost = ociServer.Listener.Addr().String()
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ociServer.Certificate().Raw})
	writeFile(t, filepath.Join(work, "ca.pem"), string(certificate))
	t.Setenv("SSL_CERT_FILE", filepath.Join(work, "ca.pem"))

	index := startProgram(t, work, "127.0.0.1:5002", "venv/bin/pypi-server", "run", "--host=127.0.0.1", "--port=5002",
		"--authenticate=.", "--passwords=.", "--disable-fallback", t.TempDir())
	pypi := http.NewServeMux()
	pypi.Handle("GET /", index)
	pypi.Handle("POST /", authenticate("Basic "+encodeLogin("__token__"), index))
	r.pypiURL = serve("pypi", pypi)

	writeFile(t, filepath.Join(work, "npm.yaml"), npmConfig)
	npm := startProgram(t, work, "127.0.0.1:5003", "verdaccio/node_modules/.bin/verdaccio", "--config", "npm.yaml")
	r.npmURL = serve("npm", npm) + "/"
	npmToken := shell(t, work, `curl -sS --fail -X PUT --json '{"name": "owner", "password": "`+password+`"}' \
		http://127.0.0.1:5003/-/user/org.couchdb.user:owner | jq -r .token`)

	key, keyring := generateKey(t)
	central := serve("central", authenticate("Bearer "+encodeLogin("owner"), newCentral(t, r.mavenDir, keyring)))

	socket, err := net.Listen("unix", "/run/github.sock")
	must(t, err)
	github := httptest.NewUnstartedServer(r.observe("github", authenticate("token "+password, newGitHub())))
	github.Listener = socket
	github.Start()
	t.Cleanup(github.Close)
	t.Setenv("GH_REPO", "lianadb/liana")
	t.Setenv("GH_TOKEN", password)
	shell(t, work, "gh config set http_unix_socket /run/github.sock")

	r.publisherEnv = []string{
		"OCI_REGISTRY=" + r.ociHost, "GITHUB_ACTOR=owner",
		"MAVEN_CENTRAL_URL=" + central, "MAVEN_CENTRAL_TOKEN=owner:" + password,
		"GPG_KEY=" + key, "GPG_PASSPHRASE=" + password,
		"NPM_REGISTRY_URL=" + r.npmURL, "NPM_TOKEN=" + npmToken,
		"UV_PUBLISH_URL=" + r.pypiURL, "PYPI_TOKEN=" + password,
		"UV_PUBLISH_CHECK_URL=" + r.pypiURL + "/simple/",
	}
	return r
}

// startProgram starts a server, and returns a proxy for it once it listens on addr.
func startProgram(t *testing.T, dir, addr string, command ...string) http.Handler {
	log, err := os.CreateTemp(dir, "log")
	must(t, err)
	defer log.Close()

	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Stdout, cmd.Stderr = log, log
	must(t, cmd.Start())
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // The end of the test kills the server.
		close(exited)
	}()
	t.Cleanup(func() { <-exited })

	for {
		if conn, err := net.Dial("tcp", addr); err == nil {
			must(t, conn.Close())
			return httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
		}
		select {
		case <-exited:
			t.Fatalf("%s has exited:\n%s", command[0], readFile(t, log.Name()))
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// observe reports each accepted write as "NAME METHOD PATH", before the client gets the response.
func (r *registries) observe(name string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodGet || req.Method == http.MethodHead {
			next.ServeHTTP(w, req)
			return
		}

		req.Header.Del("Expect") // The recorder would take an interim response for the final one.
		response := httptest.NewRecorder()
		next.ServeHTTP(response, req)
		if response.Code < 300 {
			write := name + " " + req.Method + " " + req.URL.Path
			if name != "central" || strings.Contains(write, "POST /api/v1/publisher/deployment/") {
				r.publicWrites.Add(1)
			}
			if f := r.afterWrite.Load(); f != nil {
				(*f)(write)
			}
		}

		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w) // The client may have been killed.
	})
}

func encodeLogin(user string) string {
	return base64.StdEncoding.EncodeToString([]byte(user + ":" + password))
}

func authenticate(authorization string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Authorization") != authorization {
			w.Header().Set("WWW-Authenticate", `Basic realm="rehearsal"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, req)
	})
}

// generateKey returns a new private key, and a home directory of GnuPG that can verify its signatures.
func generateKey(t *testing.T) (key, keyring string) {
	keyring, err := os.MkdirTemp("/run", "gnupg") // The path of the agent's socket must be short.
	must(t, err)
	gpg := "gpg --homedir " + keyring + " --batch --pinentry-mode loopback --passphrase " + password
	shell(t, "", gpg+" --quick-generate-key test@example.com ed25519")
	return shell(t, "", gpg+" --armor --export-secret-keys"), keyring
}
