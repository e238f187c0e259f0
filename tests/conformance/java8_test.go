package conformance

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// TestJava8Example compiles examples/java8 for Java 8, and checks that it does what docs/limits.md says: it fails
// over, applies a retried write once, and sends its token with a read.
func TestJava8Example(t *testing.T) {
	javac, java := testenv.Program(t, "javac"), testenv.Program(t, "java")
	classes := t.TempDir()
	if err := testenv.Run("../../examples/java8", javac, "--release", "8", "-d", classes, "Likes.java"); err != nil {
		t.Fatal(err)
	}

	key := rand.Text() + rand.Text()
	config := fmt.Sprintf("auth: {admin_key_file: %q}", testenv.WriteFile(t, "admin.key", key))
	node := clustertest.StartNode(t, "--config", testenv.WriteFile(t, "liana.yaml", config))
	node.WaitReady(t)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.HTTPAddr})

	// This server applies a request, but the connection breaks in the middle of the response.
	var lostWrites atomic.Int64
	broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		forward.ServeHTTP(response, r)
		if r.Method == http.MethodPost && response.Code == http.StatusOK {
			lostWrites.Add(1)
		}

		w.Header().Set("Content-Length", strconv.Itoa(response.Body.Len()))
		_, _ = w.Write(response.Body.Next(1))
	}))
	defer broken.Close()

	// A single node would return the new like even without a token, so this server looks for the token.
	healthy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.Query().Get("consistency.token") == "" {
			t.Errorf("the read %s has no token", r.URL)
		}
		forward.ServeHTTP(w, r)
	}))
	defer healthy.Close()

	dead := "http://" + freeport.Addr()
	cmd := exec.Command(java, "-cp", classes, "Likes", dead, broken.URL, healthy.URL)
	cmd.Env = append(os.Environ(), "LIANA_KEY="+key)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}

	if want := "views: 1\nchanged: true\nlikes: 1\n"; string(out) != want {
		t.Errorf("got the output %q, want %q", out, want)
	}
	if lostWrites.Load() == 0 {
		t.Error("no write lost its response, so the test did not check the retry")
	}
}
