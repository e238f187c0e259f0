package data_test

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

func TestInverseNamesAndRenames(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) })
	n.AddClipData()
	n.Want("edge count clip:5 liked_by", `^2\n`)
	n.Want("edge count clip:5 liked_by --in", `^2\n`)
	n.Want("edge count user:2 liked_by --in", `error:.*opposite direction, and the name "like" instead of "liked_by"`)
	n.Want("vertex get clip:5 --count liked_by:in", `clip:5 +2\n`)
	n.Want("edge list note:1 liked_by --in", `user:1 +like +note:1`)
	n.Want("query traverse user:9 wrote liked_by:in", `user:2 .*clip:5`)
	n.Want("export vertices --vertex-type clip --count liked_by:in", `\n5,2\n`)
	n.Want("edge list note:1 liked_by", `user:1 +like +note:1`)
	n.Want("edge get clip:5 liked_by user:2", `user:2 +like +clip:5`)
	n.Want("edge has clip:5 liked_by user:2", "yes")
	n.Want("edge has clip:5 liked_by user:3 user:2", "(?s)no.*yes")
	n.Want("query intersect clip:5 liked_by note:1 liked_by", `^.*\nuser:1 .*\n$`)
	n.Want("query difference clip:5 liked_by note:1 like:in", `^.*\nuser:2 .*\n$`)
	n.Want("query difference clip:5 liked_by:in note:1 liked_by:in", `^.*\nuser:2 .*\n$`)
	n.Want("query intersect note:1 liked_by clip:5 clip:6 liked_by", `clip:5 .*user:1`)
	n.Want("query traverse user:9 wrote liked_by", `user:2 .*clip:5`)
	n.Want("export edges --edge-type liked_by --file-format jsonl", `"type": ?"clip", ?"id": ?"5"`)
	n.Want("edge add note:1 liked_by user:3", `error:.*inverse name.*use "like"`)

	resp, err := http.Post("http://"+n.Info().HTTPAddr+"/v1/schema", "application/json",
		strings.NewReader(`{"dry_run": true, "yaml": `+strconv.Quote(clitest.ClipSchema)+`}`))
	if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("POST /v1/schema: got %v, %v", resp, err)
	}

	keyFlag := func(args string) string {
		path := filepath.Join(t.TempDir(), "key")
		secret := regexp.MustCompile(`liana_\w+`).FindString(n.Want("key create "+args, "liana_"))
		if err := os.WriteFile(path, []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
		return " --key-file " + path
	}
	admin := keyFlag("ops --role admin")
	app := keyFlag("app --role read --edge-type like" + admin)
	rename := []string{"name: like", "name: love, renamed_from: like", "sum: like", "sum: love"}
	n.Want("schema put "+clitest.ClipSchemaFile(t, rename...)+admin, "~ rename edge type like")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = clitest.StartNodeWith(t, func(c *node.Config) { *c = n.Config }) // Its schema file has the old name.
	n.Want("schema put "+clitest.ClipSchemaFile(t,
		append(rename, "edges:", "edges:\n- {name: like, from: user, to: note}")...)+
		admin, "version 3")
	n.Want("edge count user:1 love"+app, `^2\n`)
	n.Want("edge count note:1 liked_by"+app, `^1\n`)
	n.Want("edge count user:1 like"+app, "error:.*limited to the edge types love")
}

func TestSwitchDefaultSchemaToStringIDs(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	putStringIDs := func(name string) string {
		declaration := regexp.MustCompile(`(?m)^( *)- name: ` + name + `\n`)
		shown := n.Want("schema get", "")
		return "schema put " + clitest.WriteTempFile(t, declaration.ReplaceAllString(shown, "${0}${1}  ids: string\n"))
	}
	n.Want("edge add user:1 like comment:1", "yes")
	n.Want("edge add user:1 like note:abc", "error:.*ids: string.*schema put")
	put := putStringIDs("note")
	n.Want(put, "(?s)add vertex type note: ids string.*drop vertex type note")
	n.Want(put, "unchanged")
	n.Await("edge add user:1 like note:abc", "yes")
	n.Want("edge add user:9 published note:abc", "yes")
	n.Await("edge count user:1 like", `^2\n`)
	n.Await("counter get user:9 likes_received", `\b1\b`)
	n.Want(putStringIDs("user"), "error:.*--yes")
	n.Want(putStringIDs("user")+" --yes", "version 3")
	n.Await("edge add user:ann like note:abc", "yes")
	n.Want("export edges", `^src.*\nuser:ann,like,note:abc.*\n$`)
	n.Want("check --cluster", "clean")
}

func TestWatchEndsAfterRenameOrDrop(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) })
	unaffected := n.StartWatch(&lianav1.WatchRequest{EdgeTypes: []string{"liked_by"}, VertexTypes: []string{"user"}})
	watches := map[string]func() *client.Error{
		"edge_types[1]":   n.StartWatch(&lianav1.WatchRequest{EdgeTypes: []string{"wrote", "like"}}),
		"vertex_types[0]": n.StartWatch(&lianav1.WatchRequest{VertexTypes: []string{"note"}}),
		"vertex.type":     n.StartWatch(&lianav1.WatchRequest{Vertex: &lianav1.Vertex{Type: "note", Id: "1"}}),
	}
	n.Want("schema put "+clitest.ClipSchemaFile(t, "name: like", "name: love, renamed_from: like", "sum: like",
		"sum: love", "name: note", "name: note, ids: string"), "applied")
	n.Await("edge add user:1 love note:a", "yes")
	for field, wait := range watches {
		err := wait()
		if err.Metadata["field"] != field || !strings.Contains(err.Message, "renamed or dropped") {
			t.Fatalf("got %v, want an error for %s", err, field)
		}
		if field == "edge_types[1]" {
			n.Await("watch --until-caught-up --edge-type love --resume-token "+err.Metadata["resume_token"],
				"user:1 love note:a")
		}
	}

	n.Want("schema put "+clitest.ClipSchemaFile(t, "name: like", "name: love", "sum: like", "sum: love",
		"name: note", "name: note, ids: string", "liked_by", "loved_by")+" --yes", "applied")
	if err := unaffected(); err.Metadata["field"] != "edge_types[0]" || !strings.Contains(err.Message, "liked_by") {
		t.Errorf("got %v, want an error for liked_by, which only the last change renames", err)
	}
}
