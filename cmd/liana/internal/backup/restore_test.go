package backup_test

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
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// redisReply sends a command to the node's RESP port and returns the first line of the reply.
func redisReply(p *clitest.Process, command string) string {
	p.T.Helper()
	conn, err := net.Dial("tcp", p.WaitListening(p.T).Fields["resp"])
	if err != nil {
		p.T.Fatal(err)
	}
	defer conn.Close()

	if _, err := io.WriteString(conn, command+"\r\n"); err != nil {
		p.T.Fatal(err)
	}
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		p.T.Fatal(err)
	}
	return reply
}

// wantUnfinishedRestore checks that the node serves no data by any protocol, and says why.
func wantUnfinishedRestore(p *clitest.Process) {
	p.T.Helper()
	const reason = "serves nothing until `liana restore` has finished"
	clitest.Poll.UntilSuccess(p.T, "the status names the restore", func() error {
		if r := clitest.Run("status", "--addr", p.Addr); r.Code != clitest.ExitFailed ||
			!strings.Contains(r.Stdout, reason) {
			return fmt.Errorf("got %+v", r)
		}
		return nil
	})

	ctx, conn := p.T.Context(), p.Dial()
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
			p.T.Errorf("gRPC call %d returned %v", i, err)
		}
	}

	code, text := p.Request(http.MethodGet, "/v1/vertices/user/1/edges/like:count", "")
	if code != http.StatusServiceUnavailable || !strings.Contains(text, reason) {
		p.T.Errorf("a JSON read returned %d %q", code, text)
	}

	clitest.Poll.Until(p.T, "/readyz names the restore", func() bool {
		code, text := p.Request(http.MethodGet, "/readyz", "")
		if code != http.StatusServiceUnavailable {
			p.T.Fatalf("/readyz returned %d %q", code, text)
		}
		return strings.Contains(text, "restore")
	})

	for _, command := range []string{"GET visits", "INCR visits"} {
		if reply := redisReply(p, command); !strings.HasPrefix(reply, "-LOADING") {
			p.T.Errorf("%s returned %q", command, reply)
		}
	}
}

// stagedParts returns the number of parts that the shards have received in the last restore.
func stagedParts(p *clitest.Process) (parts uint64) {
	p.T.Helper()
	env := cli.Env{Conn: cli.Conn{Addr: p.Addr, Timeout: time.Minute}}
	defer env.Conn.Close()

	req := &toolsv1.GetUploadRequest{Kind: toolsv1.UploadKind_UPLOAD_RESTORE}
	resp, err := env.Uploads().GetUpload(p.T.Context(), req)
	if err != nil {
		p.T.Fatal(err)
	}
	for _, shard := range resp.GetShards() {
		parts += shard.GetParts()
	}
	return parts
}

func TestRestoreRefusesExistingCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	keys, own, foreign := clitest.NewInitialKeys(t), t.TempDir(), t.TempDir()
	asAdmin := keys.As["ops"]

	other := clitest.StartProcess(t, "--config", keys.Config)
	other.Run("key revoke " + keys.ID["app"] + asAdmin)
	other.Run("backup create " + foreign + asAdmin)
	other.Kill()

	// A cluster without data may have clients that have yet to write.
	const refused = "error:(?s).*a cluster exists already.*nothing was changed.*--await-init"
	s := clitest.StartProcess(t, "--config", keys.Config)
	s.Run("backup create " + own + asAdmin)
	s.Want("restore "+foreign+asAdmin, refused)

	s.Want("edge add user:1 like note:1"+keys.As["app"], "yes")
	s.Want("restore "+own+asAdmin, refused)
	s.Want("edge has user:1 like note:1 --linearizable"+keys.As["app"], "yes")
}

func TestKilledRestoreServesNothingAndCanBeRepeated(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()

	// The schemas have the same numeric IDs, so a row that remains of the first backup would be visible.
	first := clitest.StartNodeWith(t, func(*node.Config) {})
	var rows strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&rows, "%d,%d,%s\n", i%100, i, strings.Repeat(rand.Text(), 10))
	}
	first.RunOn("like", "import edges --columns src,dst,prop:p "+clitest.WriteTempFile(t, rows.String())).Expect(t, 0)
	first.Want("counter set --key visits 7", "")
	firstLocation, secondLocation := t.TempDir(), t.TempDir()
	firstBackup := parseBackupInfo(t, clitest.Run("--addr", first.Addr, "-o", "json", "backup", "create",
		firstLocation))

	second := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) })
	second.AddClipData()
	second.Want("backup create "+secondLocation, "")

	// The proxy lets two of the four shards get their rows, but not all.
	s := clitest.StartProcess(t, "--await-init")
	proxy, closeProxy := startStallingProxy(t, s.Addr, int64(firstBackup.Bytes*3/4), math.MaxInt64)
	kill := startCommand(t, "restore", firstLocation, "--addr", proxy, "--timeout", "10m", "--temp-dir", t.TempDir())
	s.WaitJoined(t)
	clitest.Poll.Until(t, "two shards have rows", func() bool { return stagedParts(s) >= 2 })
	kill()
	closeProxy()
	wantUnfinishedRestore(s)

	s.Kill()
	s.Launch(t)
	s.WaitJoined(t)
	wantUnfinishedRestore(s)
	s.Want("cluster init", "error:.*unfinished restore")
	s.Want("cluster init --if-not-exists", "exists already.*unfinished restore")

	s.Restore(secondLocation)
	s.WaitReady(t)
	for _, command := range []string{"export edges", "export counters", "check"} {
		got := slices.Sorted(strings.Lines(s.Run(command)))
		want := slices.Sorted(strings.Lines(second.Want(command, "")))
		if !slices.Equal(got, want) {
			t.Errorf("liana %s printed %.1000q, want %q", command, strings.Join(got, ""), want)
		}
	}
	s.Want("schema put --dry-run "+second.Config.Schema, "unchanged")
	s.Want("restore "+firstLocation, "error:.*a cluster exists already")
}

func TestRestoreKeepsKeysRevoked(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, command := range []string{"backup run --once", "backup create"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			keys, location := clitest.NewInitialKeys(t), t.TempDir()
			asAdmin := keys.As["ops"]

			s := clitest.StartProcess(t, "--config", keys.Config)
			s.Run(command + " " + location + asAdmin)
			earliest := location + " " + listBackups(t, location)[0].Name
			s.Run("edge add user:1 like note:1" + keys.As["former"])
			s.Run("key revoke " + keys.ID["former"] + asAdmin)
			s.Run(command + " " + location + asAdmin)

			s.Flags = append(s.Flags, "--await-init")
			for args, likes := range map[string]string{location: `^1\n`, earliest: `^0\n`} {
				replaceWithEmptyNode(s)
				s.Want("restore "+args+keys.As["former"], "error:.*was revoked.*nothing was changed")
				s.WantEmpty()

				s.Restore(args + asAdmin)
				s.Want("edge count user:1 like"+keys.As["former"], "error:(?s).*API_KEY_INVALID")
				s.Want("edge count user:1 like"+keys.As["app"], likes)
			}

			// The restored cluster passes the revocation on to another location.
			next := t.TempDir()
			s.Run(command + " " + next + asAdmin)
			s.Want("restore "+next+keys.As["former"], "error:.*was revoked")
		})
	}
}

// replaceWithEmptyNode restarts a node that has the flag --await-init without its data.
func replaceWithEmptyNode(p *clitest.Process) {
	p.T.Helper()
	p.LoseData()
	p.Launch(p.T)
	p.WaitListening(p.T)
}

const needsName = "error:(?s).*has data of 2 clusters, so nothing was changed"

func TestBackupServiceOutlivesCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	s, location := clitest.StartProcess(t, "--await-init"), t.TempDir()
	startArchiver(t, s.Addr, location)

	// like returns a time that has the new edge, once the service has made that recoverable.
	like := func(user int) int64 {
		t.Helper()
		s.Run(fmt.Sprintf("edge add user:%d like note:1", user))
		at := commitTime(t, s.Dial())
		awaitArchived(t, location, at)
		s.Await("status", `health +healthy\nbackups +recoverable`)
		return at
	}
	wantUsers := func(pattern string) {
		t.Helper()
		s.Want("edge list note:1 like --in --by-id --linearizable", `^.*\n`+pattern+`$`)
	}

	s.Want("cluster init", "was created")
	s.Await("status", "backups +recoverable") // The range must start before the like.
	beforeMistake := like(1)
	s.Run(clitest.ImportSampleLikes(t, 1, 100)) // The service's positions get ahead of those of the restored cluster.
	like(2)

	replaceWithEmptyNode(s)
	s.Restore(fmt.Sprint(location, " --to-time ", beforeMistake))
	like(3)

	replaceWithEmptyNode(s)
	s.Restore(location)
	wantUsers(`user:1 .*\nuser:3 .*\n`)
	like(4)
	backups := listBackups(t, location)

	// An operator creates an empty cluster by mistake.
	replaceWithEmptyNode(s)
	s.Want("cluster init", "was created")
	s.Want("backup run --once "+location, "error:.*the location belongs to another cluster")
	s.Run("backup create " + location)
	like(5)

	replaceWithEmptyNode(s)
	name := backups[len(backups)-1].Name
	s.Want("restore "+location, needsName+".*"+name)
	s.Want("restore "+location+" --to-time latest", needsName)
	s.WantEmpty()

	s.Restore(location + " " + name + " --to-time latest")
	wantUsers(`user:1 .*\nuser:3 .*\nuser:4 .*\n`)
}

func TestRestoreRequiresNameAfterRehearsal(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	original, location := clitest.StartProcess(t), t.TempDir()
	original.Run("backup run --once " + location)
	name := listBackups(t, location)[0].Name

	rehearsal := clitest.StartProcess(t, "--await-init")
	rehearsal.Restore(location)
	rehearsal.Run("backup run --once " + location)

	// The newest backup is that of the rehearsal, and only the archive shows that the original went on.
	original.Run("edge add user:1 like note:1")
	archiveOnce(t, original.Addr, location)

	replaceWithEmptyNode(rehearsal)
	rehearsal.Want("restore "+location, needsName+".*"+name)
	rehearsal.Restore(location + " " + name + " --to-time latest")
	rehearsal.Want("edge has user:1 like note:1", "yes")
}

func TestOlderBackupFormatIsNotReportedAsDamage(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	source, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	source.Want("backup run --once "+location, "recoverable")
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

	s := clitest.StartProcess(t, "--await-init")
	const older = `.*unsupported backup format \d+, written by an older version`
	for _, command := range []string{
		"restore " + location,
		"restore " + location + " " + info.Name,
		"restore " + location + " --to-time " + info.RecoverableTo.Format(time.RFC3339Nano),
		"backup verify " + location,
		"backup verify --quick " + location,
	} {
		if out := s.Want(command, "error:"+older); strings.Contains(out, "corrupt") || strings.Contains(out, "damage") {
			t.Errorf("liana %s reported damage: %s", command, out)
		}
	}
	s.Want("backup list "+location, info.Name+older)
	s.WantEmpty()
}

func TestUndoInRestoredCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	old, location := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) }),
		t.TempDir()
	old.AddClipData()
	old.Want("edge add user:1 like note:2", "yes")
	old.Want("counter set note:1 shares 5", "")
	archiveOnce(t, old.Addr, location)

	start := fmt.Sprint(time.Now().UnixMicro())
	withoutShares := []string{", {name: shares}", ""}
	old.Want("vertex delete note:2 --wait", "")
	old.Want("schema put --yes "+clitest.ClipSchemaFile(t, withoutShares...), "version 2")
	archiveOnce(t, old.Addr, location)

	s := clitest.StartProcess(t, "--await-init")
	s.Restore(location)
	wantRefusals := func() {
		t.Helper()
		for _, args := range []string{
			"vertex LOCATION note:2",
			"vertex LOCATION --after " + start,
			"drop LOCATION note.shares",
			"deletes LOCATION like --after " + start + " --through -1ms",
		} {
			s.Want("undo "+strings.Replace(args, "LOCATION", location, 1)+" --yes",
				"error:.*cannot reach a mistake from before the restore")
		}
	}
	wantRefusals()
	archiveOnce(t, s.Addr, location)
	wantRefusals()

	// The lost data comes from the restored backup, including a string ID.
	before := s.SortedEdges()
	s.Run("vertex delete clip:5 --wait")
	s.Run("undo vertex --yes " + location + " clip:5")

	s.Run("schema put --yes " + clitest.ClipSchemaFile(t, append(withoutShares,
		"{name: views}", "", "- {name: like, from: user, to: [note, clip], inverse: liked_by}\n", "",
		"{name: total, derived: {sum: like, over: wrote}}", "")...))
	s.Run("undo drop --yes " + location + " like")

	if after := s.SortedEdges(); after != before {
		t.Errorf("after the undos, the edges are\n%s, want\n%s", after, before)
	}
	s.Want("counter get note:1 views --linearizable", `\s1\s`)
	s.Want("check --cluster", "clean")
}
