package commands

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

const clipSchema = `vertices:
- {name: user, metrics: [{name: total, derived: {sum: like, over: wrote}}]}
- {name: note, metrics: [{name: views}, {name: shares}]}
- {name: clip, ids: string}
edges:
- {name: like, from: user, to: [note, clip], inverse: liked_by}
- {name: wrote, from: user, to: [note, clip]}
`

// An endpoint runs commands against a node.
type endpoint struct {
	t    testing.TB
	addr string
}

// schemaNode is an in-process node that has a cluster.
type schemaNode struct {
	*node.Node
	endpoint
	t   *testing.T
	cfg node.Config
}

func clipSchemaFile(t *testing.T, oldNew ...string) string {
	path := filepath.Join(t.TempDir(), "schema.yaml")
	if err := os.WriteFile(path, []byte(strings.NewReplacer(oldNew...).Replace(clipSchema)), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func startSchemaNode(t *testing.T, configure func(*node.Config)) *schemaNode {
	n, cfg := startInProcess(t, configure)
	return &schemaNode{n, endpoint{t, n.Info().GRPCAddr}, t, cfg}
}

func inProcessConfig(t testing.TB, configure func(*node.Config)) node.Config {
	const anyPort = "127.0.0.1:0"
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.LogLevel = t.TempDir(), "error"
	cfg.Shards = 2            // Some edges must cross shards.
	cfg.Disk.ReserveBytes = 0 // Temporary file systems are often smaller than the default reserve.
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = anyPort, anyPort, anyPort, anyPort
	cfg.Host.Logger = node.NewLogger(cfg, t.Output())
	configure(&cfg)
	return cfg
}

func startInProcess(t testing.TB, configure func(*node.Config)) (*node.Node, node.Config) {
	cfg := inProcessConfig(t, configure)
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n, cfg
}

// startEmptyNode starts an in-process node that waits for a cluster. A restore that fails leaves it usable.
func startEmptyNode(t testing.TB, configure func(*node.Config)) endpoint {
	t.Helper()
	empty := make(chan node.Info, 1)
	cfg := inProcessConfig(t, configure)
	cfg.Cluster.AwaitInit = true
	cfg.Host.OnEmpty = func(info node.Info) { empty <- info }

	var n *node.Node
	var err error
	started := make(chan struct{})
	go func() {
		defer close(started)
		n, err = node.Start(t.Context(), cfg)
	}()
	t.Cleanup(func() {
		<-started
		if err == nil {
			_ = n.Close()
		} else if !errors.Is(err, context.Canceled) {
			t.Errorf("starting the node: %v", err)
		}
	})

	select {
	case info := <-empty:
		return endpoint{t, info.GRPCAddr}
	case <-started:
		t.Fatal("the node did not wait for a cluster")
		return endpoint{}
	}
}

// restoreNewNode runs "liana restore" with the given arguments against a new in-process node.
func restoreNewNode(t testing.TB, args string) endpoint {
	t.Helper()
	n := startEmptyNode(t, func(*node.Config) {})
	n.restore(args)
	return n
}

// startNode starts an in-process node with four shards, so that edges cross shards. The schema is YAML text. If it is
// empty, the node has the default schema.
func startNode(t testing.TB, schema string) endpoint {
	t.Helper()
	n, _ := startInProcess(t, func(cfg *node.Config) {
		cfg.Shards = 4
		if schema != "" {
			cfg.Schema = testenv.WriteFile(t, "schema.yaml", schema)
		}
	})
	return endpoint{t, n.Info().GRPCAddr}
}

// run runs a command line, which must succeed, and returns its output.
func (n endpoint) run(line string) string {
	n.t.Helper()
	return mustRun(n.t, strings.Fields("--addr "+n.addr+" "+line)...)
}

// restore runs "liana restore", which must succeed, and returns its output.
func (n endpoint) restore(args string) string {
	n.t.Helper()
	return mustRun(n.t, strings.Fields("restore --addr "+n.addr+" "+args)...)
}

// createForRestore leaves an empty node as a restore does that fails before its upload.
func (n endpoint) createForRestore() {
	n.t.Helper()
	cluster := lianav1.NewClusterClient(dialNode(n.t, n.addr))
	if _, err := cluster.InitCluster(n.t.Context(), &lianav1.InitClusterRequest{ForRestore: true}); err != nil {
		n.t.Fatal(err)
	}
}

func (n endpoint) try(command, pattern string) (string, bool) {
	r := liana(append([]string{"--addr", n.addr}, strings.Fields(command)...)...)
	if r.code != 0 {
		return r.stdout + r.stderr, strings.HasPrefix(pattern, "error:") &&
			regexp.MustCompile(pattern).MatchString("error: "+r.stderr)
	}
	return r.stdout, regexp.MustCompile(pattern).MatchString(r.stdout)
}

// want checks the output of a command. A pattern that starts with "error:" expects a failure.
func (n endpoint) want(command, pattern string) string {
	n.t.Helper()
	out, ok := n.try(command, pattern)
	if !ok {
		n.t.Errorf("liana %s: got %q, want %q", command, out, pattern)
	}
	return out
}

func (n endpoint) await(command, pattern string) {
	n.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if _, ok := n.try(command, pattern); ok {
			return
		}
	}
	n.want(command, pattern)
	n.t.FailNow()
}

func (n *schemaNode) addClipData() {
	for _, edge := range []string{
		"user:9 wrote note:1", "user:9 wrote clip:5", "user:1 like clip:5", "user:2 like clip:5", "user:1 like note:1",
	} {
		n.want("edge add "+edge, "")
	}
	n.want("counter incr note:1 views", "1")
	n.await("counter get user:9 total", `\b3\b`)
}

// firstEdgeChange returns the oldest retained change of an edge type.
func (n *schemaNode) firstEdgeChange(edgeType string) *lianav1.Edge {
	conn, err := client.Dial(client.Config{Addrs: []string{n.Info().GRPCAddr}})
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	stream, err := lianav1.NewChangesClient(conn).Watch(ctx,
		&lianav1.WatchRequest{Start: lianav1.WatchStart_WATCH_START_OLDEST, EdgeTypes: []string{edgeType}})
	for err == nil {
		var resp *lianav1.WatchResponse
		if resp, err = stream.Recv(); len(resp.GetChanges()) > 0 {
			return resp.GetChanges()[0].GetEdge()
		}
	}
	n.t.Fatal(err)
	return nil
}

func TestDropThroughGatewayAndUndoByRestore(t *testing.T) {
	t.Parallel()
	storage := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) })
	n := startSchemaNode(t, func(c *node.Config) {
		c.Shards, c.Cluster.Join, c.Cluster.Roles = 0, storage.Info().PeerAddr, node.RoleGateway
	})
	n.addClipData()
	backup, edges := t.TempDir(), n.want("export edges", "clip:5")
	// Any node can serve any call of a backup or restore, so the calls may be spread over both.
	both := " --addr " + n.Info().GRPCAddr + "," + storage.Info().GRPCAddr
	n.want("backup create "+backup+both, "")

	n.want("schema put "+clipSchemaFile(t, "{name: views}, ", ""), "error:.*note.views.*--yes")
	n.want("schema put "+clipSchemaFile(t, ", {name: shares}", ""), "- drop metric note.shares\nschema version 2")
	drop := "schema put " + clipSchemaFile(t, "[note, clip]", "note", "- {name: clip, ids: string}\n", "",
		"{name: views}, ", "")
	n.want(drop+" --dry-run", "(?s)- drop vertex type clip.*needs --yes.*still version 2")
	n.want(drop, "error:.*--yes")
	n.want(drop+" --yes --if-version 1", "error:.*if_version")
	n.want(drop+" --yes", "version 3")
	n.want("export edges --edge-type liked_by", `^src.*\nuser:1,like,note:1.*\n$`)
	n.await("counter get user:9 total", `\b1\b`)
	n.await("jobs", `^.*\n$`)
	if e := n.firstEdgeChange("liked_by"); e.GetDst().GetType() != "note" {
		t.Errorf("Watch returned %v, want the like of the note", e)
	}

	// Types with the old names start empty, and the derived counter covers an appended destination type.
	n.want("schema put "+clipSchemaFile(t, "[note, clip]}", "note}"), "version 4")
	n.await("edge count user:1 like", `^1\n`)
	n.await("counter get note:1 views", `\b0\b`)
	n.await("edge add user:3 like clip:5", "")
	n.want("schema put "+clipSchemaFile(t), "version 5")
	n.await("edge add user:9 wrote clip:5", "")
	n.await("counter get user:9 total", `\b2\b`)
	n.want("check --cluster", "clean")

	peer := freeport.Addr()
	empty := startEmptyNode(t, func(c *node.Config) { c.PeerAddr = peer })
	restored := startEmptyNode(t, func(c *node.Config) {
		c.Shards, c.Cluster.Join, c.Cluster.Roles = 0, peer, node.RoleGateway
	})
	empty.createForRestore()
	restored.await("key list", "error:.*serves nothing until") // The gateway has joined.

	restored.restore(backup + " --addr " + restored.addr + "," + empty.addr)
	restored.await("schema get", `version: 2\n`)
	restored.want("export edges", "^"+regexp.QuoteMeta(edges)+"$")
	restored.await("counter get user:9 total", `\b3\b`)
	restored.want("schema put "+clipSchemaFile(t), "unchanged")
	restored.want("check --cluster", "clean")
}

func TestBackupDuringDropRestoresIntoOtherSchema(t *testing.T) {
	t.Parallel()
	n := startSchemaNode(t, func(c *node.Config) { c.Schema, c.Storage.JobEdgesPerSecond = clipSchemaFile(t), 1 })
	n.addClipData()
	for i := range 60 { // The rate limit makes the drop take a minute.
		n.want("edge add user:1 like clip:c"+strconv.Itoa(i), "")
	}
	n.want("schema put --yes "+clipSchemaFile(t, "[note, clip]", "note", "- {name: clip, ids: string}\n", "",
		"{name: total, derived: {sum: like, over: wrote}}", ""), "")
	n.await("jobs", `vertex type clip +dropping +[1-9]`)
	n.want("check --cluster", "clean")
	backup := t.TempDir()
	n.want("backup create "+backup, "")

	other := restoreNewNode(t, backup)
	other.want("export edges", `^src.*\n(.*note:1.*\n){2}$`)
	other.await("jobs", `^.*\n$`)
	other.want("check --cluster", "clean")
}

func TestInverseNamesAndRenames(t *testing.T) {
	t.Parallel()
	n := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) })
	n.addClipData()
	n.want("edge count clip:5 liked_by", `^2\n`)
	n.want("edge count user:2 liked_by --in", `^1\n`)
	n.want("edge count note:1 liked_by --in", "error:.*opposite direction")
	n.want("vertex get note:1 --count liked_by:in", "error:.*opposite direction")
	n.want("edge list note:1 liked_by", `user:1 +like +note:1`)
	n.want("edge get clip:5 liked_by user:2", `user:2 +like +clip:5`)
	n.want("edge has clip:5 liked_by user:2", "yes")
	n.want("edge has clip:5 liked_by user:3 user:2", "(?s)no.*yes")
	n.want("query intersect clip:5 liked_by note:1 liked_by", `^.*\nuser:1 .*\n$`)
	n.want("query difference clip:5 liked_by note:1 like:in", `^.*\nuser:2 .*\n$`)
	n.want("query union user:2 liked_by:in user:3 like", `^.*\nclip:5 .*\n$`)
	n.want("query intersect note:1 liked_by clip:5 clip:6 liked_by", `clip:5 .*user:1`)
	n.want("query traverse user:9 wrote liked_by", `user:2 .*clip:5`)
	n.want("export edges --edge-type liked_by --file-format jsonl", `"type": ?"clip", ?"id": ?"5"`)
	n.want("edge add note:1 liked_by user:3", `error:.*inverse name.*use "like"`)

	resp, err := http.Post("http://"+n.Info().HTTPAddr+"/v1/schema", "application/json",
		strings.NewReader(`{"dry_run": true, "yaml": `+strconv.Quote(clipSchema)+`}`))
	if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("POST /v1/schema: got %v, %v", resp, err)
	}

	keyFlag := func(args string) string {
		path := filepath.Join(t.TempDir(), "key")
		secret := regexp.MustCompile(`liana_\w+`).FindString(n.want("key create "+args, "liana_"))
		if err := os.WriteFile(path, []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
		return " --key-file " + path
	}
	admin := keyFlag("ops --role admin")
	app := keyFlag("app --role read --edge-type like" + admin)
	rename := []string{"name: like", "name: love, renamed_from: like", "sum: like", "sum: love"}
	n.want("schema put "+clipSchemaFile(t, rename...)+admin, "~ rename edge type like")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = startSchemaNode(t, func(c *node.Config) { *c = n.cfg }) // Its schema file has the old name.
	n.want("schema put "+clipSchemaFile(t, append(rename, "edges:", "edges:\n- {name: like, from: user, to: note}")...)+
		admin, "version 3")
	n.want("edge count user:1 love"+app, `^2\n`)
	n.want("edge count note:1 liked_by"+app, `^1\n`)
	n.want("edge count user:1 like"+app, "error:.*limited to the edge types love")
}

func TestSwitchDefaultSchemaToStringIDs(t *testing.T) {
	t.Parallel()
	n := startSchemaNode(t, func(*node.Config) {})
	putStringIDs := func(name string) string {
		declaration := regexp.MustCompile(`(?m)^( *)- name: ` + name + `\n`)
		shown := n.want("schema get", "")
		return "schema put " + writeTempFile(t, declaration.ReplaceAllString(shown, "${0}${1}  ids: string\n"))
	}
	n.want("edge add user:1 like comment:1", "yes")
	n.want("edge add user:1 like note:abc", "error:.*ids: string.*schema put")
	put := putStringIDs("note")
	n.want(put, "(?s)add vertex type note: ids string.*drop vertex type note")
	n.want(put, "unchanged")
	n.await("edge add user:1 like note:abc", "yes")
	n.want("edge add user:9 published note:abc", "yes")
	n.await("edge count user:1 like", `^2\n`)
	n.await("counter get user:9 likes_received", `\b1\b`)
	n.want(putStringIDs("user"), "error:.*--yes")
	n.want(putStringIDs("user")+" --yes", "version 3")
	n.await("edge add user:ann like note:abc", "yes")
	n.want("export edges", `^src.*\nuser:ann,like,note:abc.*\n$`)
	n.want("check --cluster", "clean")
}

// startWatch returns a function that waits for the watch to fail.
func (n *schemaNode) startWatch(req *lianav1.WatchRequest) func() *client.Error {
	conn, err := client.Dial(client.Config{Addrs: []string{n.Info().GRPCAddr}})
	if err != nil {
		n.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	n.t.Cleanup(func() { cancel(); _ = conn.Close() })
	req.HeartbeatMs = 100
	stream, err := lianav1.NewChangesClient(conn).Watch(ctx, req)
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		n.t.Fatal(err)
	}
	return func() *client.Error {
		for err == nil {
			_, err = stream.Recv()
		}
		failure, _ := errors.AsType[*client.Error](err)
		return failure
	}
}

func TestWatchEndsAfterRenameOrDrop(t *testing.T) {
	t.Parallel()
	n := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) })
	unaffected := n.startWatch(&lianav1.WatchRequest{EdgeTypes: []string{"liked_by"}, VertexTypes: []string{"user"}})
	watches := map[string]func() *client.Error{
		"edge_types[1]":   n.startWatch(&lianav1.WatchRequest{EdgeTypes: []string{"wrote", "like"}}),
		"vertex_types[0]": n.startWatch(&lianav1.WatchRequest{VertexTypes: []string{"note"}}),
		"vertex.type":     n.startWatch(&lianav1.WatchRequest{Vertex: &lianav1.Vertex{Type: "note", Id: "1"}}),
	}
	n.want("schema put "+clipSchemaFile(t, "name: like", "name: love, renamed_from: like", "sum: like", "sum: love",
		"name: note", "name: note, ids: string"), "version 2")
	n.await("edge add user:1 love note:a", "yes")
	for field, wait := range watches {
		err := wait()
		if err.Metadata["field"] != field || !strings.Contains(err.Message, "renamed or dropped") {
			t.Fatalf("got %v, want an error for %s", err, field)
		}
		if field == "edge_types[1]" {
			n.await("watch --until-caught-up --edge-type love --resume-token "+err.Metadata["resume_token"],
				"user:1 love note:a")
		}
	}

	n.want("schema put "+clipSchemaFile(t, "name: like", "name: love", "sum: like", "sum: love",
		"name: note", "name: note, ids: string", "liked_by", "loved_by")+" --yes", "version 3")
	if err := unaffected(); err.Metadata["field"] != "edge_types[0]" || !strings.Contains(err.Message, "liked_by") {
		t.Errorf("got %v, want an error for liked_by, which only the last change renames", err)
	}
}
