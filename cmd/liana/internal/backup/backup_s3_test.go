package backup_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/s3test"
)

func TestLastBackupTimeSurvivesRestart(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	n.Want("backup create "+t.TempDir(), "")
	before := n.LastBackupMetric()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = clitest.StartNodeWith(t, func(c *node.Config) { c.DataDir = n.Config.DataDir })
	// The node may be ready before it has the latest cluster map.
	after := n.LastBackupMetric()
	for end := time.Now().Add(time.Minute); after != before && time.Now().Before(end); after = n.LastBackupMetric() {
		time.Sleep(20 * time.Millisecond)
	}
	if before == "0" || after != before {
		t.Errorf("the last backup time is %s before a restart and %s after it, want equal times that are not 0",
			before, after)
	}
}

// interruptBeforeManifest runs a backup that is interrupted after it has uploaded all blocks.
func interruptBeforeManifest(n *clitest.Node, s3 *minio.Client, location string) {
	ctx, interrupt := context.WithCancel(n.T.Context())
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
	code := commands.Run(ctx, args, commands.Config{Stdout: io.Discard, Stderr: &stderr})
	clitest.Result{Code: code, Stderr: stderr.String()}.Expect(n.T, clitest.ExitFailed, "interrupted")
}

func TestBackupAndRestoreWithS3(t *testing.T) {
	s3 := s3test.Start(t)
	const location = "s3://" + s3test.Bucket + "/liana"
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	n.Want("edge add user:1 like note:7", "")
	interruptBeforeManifest(n, s3, location)
	n.Want("-o json backup list "+location, `^\[\]\s*$`)
	n.Want("restore "+location, "error:.*no backups found")
	if got := n.LastBackupMetric(); got != "0" {
		t.Errorf("the last backup time is %s after an interrupted backup, want 0", got)
	}

	n.Want("edge add user:2 like note:7", "")
	n.Want("backup create "+location, "")
	// Only the interrupted backup has unused blocks.
	n.Want("-o json backup prune --keep 1 "+location, `"blocks": ?[1-9]`)
	n.Want("edge add user:3 like note:7", "")
	n.Want("backup create "+location, "")
	n.Want("backup prune --keep 1 "+location, `removed\s+1`)
	n.Want("backup verify --temp-dir "+t.TempDir()+" "+location, "clean")

	target := clitest.StartEmptyNode(t, func(c *node.Config) { c.Shards = 1 })
	target.Restore(location)
	target.Want("edge count note:7 like --in --linearizable", `(?m)\b3$`)

	n.Want("backup list s3://missing/liana", "error:.*NoSuchBucket")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "hunter2-hunter2")
	if out := n.Want("backup list "+location, "error:.*SignatureDoesNotMatch"); strings.Contains(out, "hunter2") {
		t.Errorf("the error contains the secret key: %s", out)
	}
}
