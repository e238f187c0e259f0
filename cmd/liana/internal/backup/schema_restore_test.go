package backup_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/freeport"
)

func TestRestoreKeepsLimitsDespiteSchemaFile(t *testing.T) {
	t.Parallel()
	source := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Schema = clitest.WriteTempFile(t, `{vertices: [{name: user}, {name: note, metrics: [{name: views, min: 0}]}],
			edges: [{name: like, from: user, to: note, max_out_degree: 1, inverse: fans}]}`)
	})
	source.Want("edge add user:1 like note:1", "yes")
	backup := t.TempDir()
	source.Want("backup create "+backup, "")

	n := clitest.StartProcess(t, "--await-init", "--schema", clitest.ClipSchemaFile(t))
	n.Restore(backup)
	n.Restart(t) // The node reads its schema file again.
	n.Want("counter set note:1 views -- -1", "error:.*out of range")
	n.Want("edge add user:1 like note:2", "error:.*max_out_degree of 1")
	n.Want("edge count note:1 fans", `^1\n`)
	n.Want("schema put --dry-run "+source.Config.Schema, "unchanged")
}

func TestAuditNamesDroppedTypes(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "audit")
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.AuditFile = path })
	n.Want("schema put --yes "+clitest.WriteTempFile(t, "vertices: [{name: a}]\nedges: [{name: b, from: a, to: a}]"),
		"")
	if text, err := os.ReadFile(path); !strings.Contains(string(text), "published") {
		t.Errorf("got the error %v and no dropped type in: %s", err, text)
	}
}

// firstEdgeChange returns the oldest retained change of an edge type.
func firstEdgeChange(n *clitest.Node, edgeType string) *lianav1.Edge {
	conn, err := client.Dial(client.Config{Addrs: []string{n.Info().GRPCAddr}})
	if err != nil {
		n.T.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(n.T.Context(), time.Minute)
	defer cancel()
	stream, err := lianav1.NewChangesClient(conn).Watch(ctx,
		&lianav1.WatchRequest{Start: lianav1.WatchStart_WATCH_START_OLDEST, EdgeTypes: []string{edgeType}})
	for err == nil {
		var resp *lianav1.WatchResponse
		if resp, err = stream.Recv(); len(resp.GetChanges()) > 0 {
			return resp.GetChanges()[0].GetEdge()
		}
	}
	n.T.Fatal(err)
	return nil
}

func TestDropThroughGatewayAndUndoByRestore(t *testing.T) {
	t.Parallel()
	storage := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) })
	n := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Shards, c.Cluster.Join, c.Cluster.Roles = 0, storage.Info().PeerAddr, node.RoleGateway
	})
	n.AddClipData()
	backup, edges := t.TempDir(), n.Want("export edges", "clip:5")
	// Any node can serve any call of a backup or restore, so the calls may be spread over both.
	both := " --addr " + n.Info().GRPCAddr + "," + storage.Info().GRPCAddr
	n.Want("backup create "+backup+both, "")

	n.Want("schema put "+clitest.ClipSchemaFile(t, "{name: views}, ", ""), "error:.*note.views.*--yes")
	n.Want("schema put "+clitest.ClipSchemaFile(t, ", {name: shares}", ""),
		"- drop metric note.shares\nschema version 2")
	drop := "schema put " + clitest.ClipSchemaFile(t, "[note, clip]", "note", "- {name: clip, ids: string}\n", "",
		"{name: views}, ", "")
	n.Want(drop+" --dry-run", "(?s)- drop vertex type clip.*needs --yes.*still version 2")
	n.Want(drop, "error:.*--yes")
	n.Want(drop+" --yes --if-version 1", "error:.*if_version")
	n.Want(drop+" --yes", "version [34] applied") // Version 4 completes the derived counter.
	n.Want("export edges --edge-type liked_by", `^src.*\nuser:1,like,note:1.*\n$`)
	n.Await("counter get user:9 total", `\b1\b`)
	n.Await("jobs", `^.*\n$`)
	if e := firstEdgeChange(n, "liked_by"); e.GetDst().GetType() != "note" {
		t.Errorf("Watch returned %v, want the like of the note", e)
	}

	// Types with the old names start empty, and the derived counter covers an appended destination type.
	n.Want("schema put "+clitest.ClipSchemaFile(t, "[note, clip]}", "note}"), "version 5")
	n.Await("edge count user:1 like", `^1\n`)
	n.Await("counter get note:1 views", `\b0\b`)
	n.Await("edge add user:3 like clip:5", "")
	n.Want("schema put "+clitest.ClipSchemaFile(t), "version 6")
	n.Await("edge add user:9 wrote clip:5", "")
	n.Await("counter get user:9 total", `\b2\b`)
	n.Want("check --cluster", "clean")

	peer := freeport.Addr()
	empty := clitest.StartEmptyNode(t, func(c *node.Config) { c.PeerAddr = peer })
	restored := clitest.StartEmptyNode(t, func(c *node.Config) {
		c.Shards, c.Cluster.Join, c.Cluster.Roles = 0, peer, node.RoleGateway
	})
	empty.CreateForRestore()
	restored.Await("key list", "error:.*serves nothing until") // The gateway has joined.

	restored.Restore(backup + " --addr " + restored.Addr + "," + empty.Addr)
	restored.Await("schema get", `version: 2\n`)
	restored.Want("export edges", "^"+regexp.QuoteMeta(edges)+"$")
	restored.Await("counter get user:9 total", `\b3\b`)
	restored.Want("schema put "+clitest.ClipSchemaFile(t), "unchanged")
	restored.Want("check --cluster", "clean")
}

func TestBackupDuringDropRestoresIntoOtherSchema(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t,
		func(c *node.Config) { c.Schema, c.Storage.JobEdgesPerSecond = clitest.ClipSchemaFile(t), 1 })
	n.AddClipData()
	for i := range 60 { // The rate limit makes the drop take a minute.
		n.Want("edge add user:1 like clip:c"+strconv.Itoa(i), "")
	}
	n.Want("schema put --yes "+clitest.ClipSchemaFile(t, "[note, clip]", "note", "- {name: clip, ids: string}\n", "",
		"{name: total, derived: {sum: like, over: wrote}}", ""), "")
	n.Await("jobs", `vertex type clip +dropping +[1-9]`)
	n.Want("check --cluster", "clean")
	backup := t.TempDir()
	n.Want("backup create "+backup, "")

	other := clitest.RestoreNewNode(t, backup)
	other.Want("export edges", `^src.*\n(.*note:1.*\n){2}$`)
	other.Await("jobs", `^.*\n$`)
	other.Want("check --cluster", "clean")
}
