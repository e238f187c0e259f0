package commands

import (
	"bufio"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// request sends an HTTP request to the node and returns the status code and the body.
func (p *lianadProcess) request(method, path, body string) (int, string) {
	p.t.Helper()
	req, err := http.NewRequest(method, "http://"+p.HTTPAddr+path, strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Close = true

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// redisReply sends a command to the node's RESP port and returns the first line of the reply.
func (p *lianadProcess) redisReply(command string) string {
	p.t.Helper()
	conn, err := net.Dial("tcp", p.WaitListening(p.t).Fields["resp"])
	if err != nil {
		p.t.Fatal(err)
	}
	defer conn.Close()

	if _, err := io.WriteString(conn, command+"\r\n"); err != nil {
		p.t.Fatal(err)
	}
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		p.t.Fatal(err)
	}
	return reply
}

// wantEmpty checks that the node still waits for a cluster.
func (p *lianadProcess) wantEmpty() {
	p.t.Helper()
	code, text := p.request(http.MethodGet, "/readyz", "")
	if code != http.StatusServiceUnavailable || !strings.Contains(text, "this node is empty") {
		p.t.Errorf("/readyz returned %d %q, want an empty node", code, text)
	}
}

// wantUnfinishedRestore checks that the node serves no data by any protocol, and says why.
func (p *lianadProcess) wantUnfinishedRestore() {
	p.t.Helper()
	const reason = "serves nothing until `liana restore` has finished"
	poll.UntilSuccess(p.t, "the status names the restore", func() error {
		if r := liana("status", "--addr", p.Addr); r.code != exitFailed || !strings.Contains(r.stdout, reason) {
			return fmt.Errorf("got %+v", r)
		}
		return nil
	})

	ctx, conn := p.t.Context(), p.dial()
	edge := &lianav1.Edge{
		Src: &lianav1.Vertex{Type: "user", Id: "1"}, Type: "like", Dst: &lianav1.Vertex{Type: "note", Id: "1"},
	}
	client := lianav1.NewGraphClient(conn)
	_, readErr := client.CountEdges(ctx, &lianav1.CountEdgesRequest{Vertex: edge.Src, Type: "like"})
	_, writeErr := client.AddEdge(ctx, &lianav1.AddEdgeRequest{Edge: edge})
	_, backupErr := toolsv1.NewBackupClient(conn).BeginBackup(ctx, new(toolsv1.BeginBackupRequest))
	_, keyErr := lianav1.NewAuthClient(conn).CreateKey(ctx, &lianav1.CreateKeyRequest{Name: "ops", Role: "admin"})
	exportErr := cli.Receive(ctx, time.Minute, lianav1.NewAdminClient(conn).ExportEdges,
		new(lianav1.ExportEdgesRequest), func(*lianav1.ExportEdgesResponse) error { return nil })
	for i, err := range []error{readErr, writeErr, backupErr, keyErr, exportErr} {
		if err == nil || !strings.Contains(err.Error(), reason) {
			p.t.Errorf("gRPC call %d returned %v", i, err)
		}
	}

	code, text := p.request(http.MethodGet, "/v1/vertices/user/1/edges/like:count", "")
	if code != http.StatusServiceUnavailable || !strings.Contains(text, reason) {
		p.t.Errorf("a JSON read returned %d %q", code, text)
	}

	poll.Until(p.t, "/readyz names the restore", func() bool {
		code, text := p.request(http.MethodGet, "/readyz", "")
		if code != http.StatusServiceUnavailable {
			p.t.Fatalf("/readyz returned %d %q", code, text)
		}
		return strings.Contains(text, "restore")
	})

	for _, command := range []string{"GET visits", "INCR visits"} {
		if reply := p.redisReply(command); !strings.HasPrefix(reply, "-LOADING") {
			p.t.Errorf("%s returned %q", command, reply)
		}
	}
}

// stagedParts returns the number of parts that the shards have received in the last restore.
func (p *lianadProcess) stagedParts() (parts uint64) {
	p.t.Helper()
	env := cli.Env{Conn: cli.Conn{Addr: p.Addr, Timeout: time.Minute}}
	defer env.Conn.Close()

	req := &toolsv1.GetUploadRequest{Kind: toolsv1.UploadKind_UPLOAD_RESTORE}
	resp, err := env.Uploads().GetUpload(p.t.Context(), req)
	if err != nil {
		p.t.Fatal(err)
	}
	for _, shard := range resp.GetShards() {
		parts += shard.GetParts()
	}
	return parts
}

func TestRestoreRefusesExistingCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	keys, own, foreign := newInitialKeys(t), t.TempDir(), t.TempDir()
	asAdmin := keys.as["ops"]

	other := startLianad(t, "--config", keys.config)
	other.run("key revoke " + keys.id["app"] + asAdmin)
	other.run("backup create " + foreign + asAdmin)
	other.Kill()

	// A cluster without data may have clients that have yet to write.
	const refused = "error:(?s).*a cluster exists already.*nothing was changed.*--await-init"
	s := startLianad(t, "--config", keys.config)
	s.run("backup create " + own + asAdmin)
	s.want("restore "+foreign+asAdmin, refused)

	s.want("edge add user:1 like note:1"+keys.as["app"], "yes")
	s.want("restore "+own+asAdmin, refused)
	s.want("edge has user:1 like note:1 --linearizable"+keys.as["app"], "yes")
}

func TestKilledRestoreServesNothingAndCanBeRepeated(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()

	// The schemas have the same numeric IDs, so a row that remains of the first backup would be visible.
	first := startSchemaNode(t, func(*node.Config) {})
	var rows strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&rows, "%d,%d,%s\n", i%100, i, strings.Repeat(rand.Text(), 10))
	}
	first.runOn("like", "import edges --columns src,dst,prop:p "+writeTempFile(t, rows.String())).expect(t, 0)
	first.want("counter set --key visits 7", "")
	firstLocation, secondLocation := t.TempDir(), t.TempDir()
	firstBackup := parseBackupInfo(t, liana("--addr", first.addr, "-o", "json", "backup", "create", firstLocation))

	second := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) })
	second.addClipData()
	second.want("backup create "+secondLocation, "")

	// The proxy lets two of the four shards get their rows, but not all.
	s := startLianad(t, "--await-init")
	proxy, closeProxy := startStallingProxy(t, s.Addr, int64(firstBackup.Bytes*3/4), math.MaxInt64)
	kill := startCommand(t, "restore", firstLocation, "--addr", proxy, "--timeout", "10m", "--temp-dir", t.TempDir())
	s.WaitJoined(t)
	poll.Until(t, "two shards have rows", func() bool { return s.stagedParts() >= 2 })
	kill()
	closeProxy()
	s.wantUnfinishedRestore()

	s.Kill()
	s.Launch(t)
	s.WaitJoined(t)
	s.wantUnfinishedRestore()
	s.want("cluster init", "error:.*unfinished restore")
	s.want("cluster init --if-not-exists", "exists already.*unfinished restore")

	s.restore(secondLocation)
	s.WaitReady(t)
	for _, command := range []string{"export edges", "export counters", "check"} {
		got := slices.Sorted(strings.Lines(s.run(command)))
		want := slices.Sorted(strings.Lines(second.want(command, "")))
		if !slices.Equal(got, want) {
			t.Errorf("liana %s printed %.1000q, want %q", command, strings.Join(got, ""), want)
		}
	}
	s.want("schema put --dry-run "+second.cfg.Schema, "unchanged")
	s.want("restore "+firstLocation, "error:.*a cluster exists already")
}

func TestRestoreKeepsKeysRevoked(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, command := range []string{"backup run --once", "backup create"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			keys, location := newInitialKeys(t), t.TempDir()
			asAdmin := keys.as["ops"]

			s := startLianad(t, "--config", keys.config)
			s.run(command + " " + location + asAdmin)
			earliest := location + " " + listBackups(t, location)[0].Name
			s.run("edge add user:1 like note:1" + keys.as["former"])
			s.run("key revoke " + keys.id["former"] + asAdmin)
			s.run(command + " " + location + asAdmin)

			s.Flags = append(s.Flags, "--await-init")
			for args, likes := range map[string]string{location: `^1\n`, earliest: `^0\n`} {
				s.replaceWithEmptyNode()
				s.want("restore "+args+keys.as["former"], "error:.*was revoked.*nothing was changed")
				s.wantEmpty()

				s.restore(args + asAdmin)
				s.want("edge count user:1 like"+keys.as["former"], "error:(?s).*API_KEY_INVALID")
				s.want("edge count user:1 like"+keys.as["app"], likes)
			}

			// The restored cluster passes the revocation on to another location.
			next := t.TempDir()
			s.run(command + " " + next + asAdmin)
			s.want("restore "+next+keys.as["former"], "error:.*was revoked")
		})
	}
}

// replaceWithEmptyNode restarts a node that has the flag --await-init without its data.
func (p *lianadProcess) replaceWithEmptyNode() {
	p.t.Helper()
	p.loseData()
	p.Launch(p.t)
	p.WaitListening(p.t)
}

const needsName = "error:(?s).*has data of 2 clusters, so nothing was changed"

func TestBackupServiceOutlivesCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	s, location := startLianad(t, "--await-init"), t.TempDir()
	startArchiver(t, s.Addr, location)

	// like returns a time that has the new edge, once the service has made that recoverable.
	like := func(user int) int64 {
		t.Helper()
		s.run(fmt.Sprintf("edge add user:%d like note:1", user))
		at := commitTime(t, s.dial())
		awaitArchived(t, location, at)
		s.await("status", `health +healthy\nbackups +recoverable`)
		return at
	}
	wantUsers := func(pattern string) {
		t.Helper()
		s.want("edge list note:1 like --in --by-id --linearizable", `^.*\n`+pattern+`$`)
	}

	s.want("cluster init", "was created")
	s.await("status", "backups +recoverable") // The range must start before the like.
	beforeMistake := like(1)
	s.run("demo --likes 100") // The service's positions get ahead of those of the restored cluster.
	like(2)

	s.replaceWithEmptyNode()
	s.restore(fmt.Sprint(location, " --to-time ", beforeMistake))
	like(3)

	s.replaceWithEmptyNode()
	s.restore(location)
	wantUsers(`user:1 .*\nuser:3 .*\n`)
	like(4)
	backups := listBackups(t, location)

	// An operator creates an empty cluster by mistake.
	s.replaceWithEmptyNode()
	s.want("cluster init", "was created")
	s.want("backup run --once "+location, "error:.*the location belongs to another cluster")
	s.run("backup create " + location)
	like(5)

	s.replaceWithEmptyNode()
	name := backups[len(backups)-1].Name
	s.want("restore "+location, needsName+".*"+name)
	s.want("restore "+location+" --to-time latest", needsName)
	s.wantEmpty()

	s.restore(location + " " + name + " --to-time latest")
	wantUsers(`user:1 .*\nuser:3 .*\nuser:4 .*\n`)
}

func TestRestoreRequiresNameAfterRehearsal(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	original, location := startLianad(t), t.TempDir()
	original.run("backup run --once " + location)
	name := listBackups(t, location)[0].Name

	rehearsal := startLianad(t, "--await-init")
	rehearsal.restore(location)
	rehearsal.run("backup run --once " + location)

	// The newest backup is that of the rehearsal, and only the archive shows that the original went on.
	original.run("edge add user:1 like note:1")
	archiveOnce(t, original.Addr, location)

	rehearsal.replaceWithEmptyNode()
	rehearsal.want("restore "+location, needsName+".*"+name)
	rehearsal.restore(location + " " + name + " --to-time latest")
	rehearsal.want("edge has user:1 like note:1", "yes")
}

func TestOlderBackupFormatIsNotReportedAsDamage(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	source, location := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	source.want("backup run --once "+location, "recoverable")
	info := listBackups(t, location)[0]

	// The format follows the magic string of a manifest, and the checksum ends it.
	path := filepath.Join(location, info.Name)
	manifest, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	manifest = manifest[:len(manifest)-sha256.Size]
	manifest[len("LIANABAK")]--
	sum := sha256.Sum256(manifest)
	if err := os.WriteFile(path, append(manifest, sum[:]...), 0o600); err != nil {
		t.Fatal(err)
	}

	s := startLianad(t, "--await-init")
	const older = `.*unsupported backup format \d+, written by an older version`
	for _, command := range []string{
		"restore " + location,
		"restore " + location + " " + info.Name,
		"restore " + location + " --to-time " + info.RecoverableTo.Format(time.RFC3339Nano),
		"backup verify " + location,
		"backup verify --quick " + location,
	} {
		if out := s.want(command, "error:"+older); strings.Contains(out, "corrupt") || strings.Contains(out, "damage") {
			t.Errorf("liana %s reported damage: %s", command, out)
		}
	}
	s.want("backup list "+location, info.Name+older)
	s.wantEmpty()
}

func TestUndoInRestoredCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	old, location := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) }), t.TempDir()
	old.addClipData()
	old.want("edge add user:1 like note:2", "yes")
	old.want("counter set note:1 shares 5", "")
	archiveOnce(t, old.addr, location)

	start := fmt.Sprint(time.Now().UnixMicro())
	withoutShares := []string{", {name: shares}", ""}
	old.want("vertex delete note:2 --wait", "")
	old.want("schema put --yes "+clipSchemaFile(t, withoutShares...), "version 2")
	archiveOnce(t, old.addr, location)

	s := startLianad(t, "--await-init")
	s.restore(location)
	wantRefusals := func() {
		t.Helper()
		for _, args := range []string{
			"vertex LOCATION note:2",
			"vertex LOCATION --after " + start,
			"drop LOCATION note.shares",
			"deletes LOCATION like --after " + start + " --through -1ms",
		} {
			s.want("undo "+strings.Replace(args, "LOCATION", location, 1)+" --yes",
				"error:.*cannot reach a mistake from before the restore")
		}
	}
	wantRefusals()
	archiveOnce(t, s.Addr, location)
	wantRefusals()

	// The lost data comes from the restored backup, including a string ID.
	before := s.sortedEdges()
	s.run("vertex delete clip:5 --wait")
	s.run("undo vertex --yes " + location + " clip:5")

	s.run("schema put --yes " + clipSchemaFile(t, append(withoutShares,
		"{name: views}", "", "- {name: like, from: user, to: [note, clip], inverse: liked_by}\n", "",
		"{name: total, derived: {sum: like, over: wrote}}", "")...))
	s.run("undo drop --yes " + location + " like")

	if after := s.sortedEdges(); after != before {
		t.Errorf("after the undos, the edges are\n%s, want\n%s", after, before)
	}
	s.want("counter get note:1 views --linearizable", `\s1\s`)
	s.want("check --cluster", "clean")
}
