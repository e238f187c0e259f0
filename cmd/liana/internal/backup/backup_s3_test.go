package commands

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// lastBackupMetric returns the value of the metric for the time of the last backup.
func (n *schemaNode) lastBackupMetric() string {
	n.t.Helper()
	return n.metric("liana_backup_last_success_timestamp_seconds")
}

// metric returns the value of a metric that has no labels.
func (n *schemaNode) metric(name string) string {
	n.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + n.Info().HTTPAddr + "/metrics")
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	match := regexp.MustCompile(`(?m)^` + name + ` (.+)$`).FindSubmatch(text)
	if err != nil || match == nil {
		n.t.Fatalf("the metric %s is missing: %v", name, err)
	}
	return string(match[1])
}

func TestLastBackupTimeSurvivesRestart(t *testing.T) {
	t.Parallel()
	n := startSchemaNode(t, func(*node.Config) {})
	n.want("backup create "+t.TempDir(), "")
	before := n.lastBackupMetric()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = startSchemaNode(t, func(c *node.Config) { c.DataDir = n.cfg.DataDir })
	// The node may be ready before it has the latest cluster map.
	after := n.lastBackupMetric()
	for end := time.Now().Add(time.Minute); after != before && time.Now().Before(end); after = n.lastBackupMetric() {
		time.Sleep(20 * time.Millisecond)
	}
	if before == "0" || after != before {
		t.Errorf("the last backup time is %s before a restart and %s after it, want equal times that are not 0",
			before, after)
	}
}

// interruptBeforeManifest runs a backup that is interrupted after it has uploaded all blocks.
func interruptBeforeManifest(n *schemaNode, s3 *minio.Client, location string) {
	ctx, interrupt := context.WithCancel(n.t.Context())
	defer interrupt()
	proxy := httputil.NewSingleHostReverseProxy(s3.EndpointURL())
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isManifest, _ := path.Match("*-*-*T*Z", path.Base(r.URL.Path)); isManifest && r.Method == http.MethodPut {
			interrupt()
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer server.Close()
	args := []string{"--addr", n.Info().GRPCAddr, "backup", "create", location, "--s3-endpoint", server.URL}
	var stderr strings.Builder
	code := Run(ctx, args, Config{Stdout: io.Discard, Stderr: &stderr})
	result{code: code, stderr: stderr.String()}.expect(n.t, exitFailed, "interrupted")
}

func TestBackupAndRestoreWithS3(t *testing.T) {
	s3 := s3test.Start(t)
	const location = "s3://" + s3test.Bucket + "/liana"
	n := startSchemaNode(t, func(*node.Config) {})
	n.want("edge add user:1 like note:7", "")
	interruptBeforeManifest(n, s3, location)
	n.want("-o json backup list "+location, `^\[\]\s*$`)
	n.want("restore "+location, "error:.*no backups found")
	if got := n.lastBackupMetric(); got != "0" {
		t.Errorf("the last backup time is %s after an interrupted backup, want 0", got)
	}

	n.want("edge add user:2 like note:7", "")
	n.want("backup create "+location, "")
	// Only the interrupted backup has unused blocks.
	n.want("-o json backup prune --keep 1 "+location, `"blocks": ?[1-9]`)
	n.want("edge add user:3 like note:7", "")
	n.want("backup create "+location, "")
	n.want("backup prune --keep 1 "+location, `removed\s+1`)
	n.want("backup verify --temp-dir "+t.TempDir()+" "+location, "clean")

	target := startEmptyNode(t, func(c *node.Config) { c.Shards = 1 })
	target.restore(location)
	target.want("edge count note:7 like --in --linearizable", `(?m)\b3$`)

	n.want("backup list s3://missing/liana", "error:.*NoSuchBucket")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "hunter2-hunter2")
	if out := n.want("backup list "+location, "error:.*SignatureDoesNotMatch"); strings.Contains(out, "hunter2") {
		t.Errorf("the error contains the secret key: %s", out)
	}
}
