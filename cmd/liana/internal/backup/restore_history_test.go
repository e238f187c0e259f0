package backup_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/node"
)

// startAgain starts a node with the settings of n and the given data directory.
func startAgain(n *clitest.Node, dataDir string) *clitest.Node {
	return clitest.StartNodeWith(n.T, func(c *node.Config) {
		*c = n.Config
		c.DataDir = dataDir
	})
}

// stopAndCopy stops n and returns a copy of its data directory.
func stopAndCopy(n *clitest.Node) string {
	n.T.Helper()
	if err := n.Close(); err != nil {
		n.T.Fatal(err)
	}

	dir := n.T.TempDir()
	if err := os.CopyFS(dir, os.DirFS(n.Config.DataDir)); err != nil {
		n.T.Fatal(err)
	}
	return dir
}

func likeNote(n *clitest.Node, note, users int) {
	for user := range users {
		n.Want(fmt.Sprintf("edge add user:%d like note:%d", user, note), "")
	}
}

// awaitProblem waits until the cluster's status matches a pattern, whatever its exit code is.
func awaitProblem(n *clitest.Node, pattern string) {
	n.T.Helper()
	poll := polltest.Poller{Interval: 50 * time.Millisecond, Timeout: time.Minute}
	poll.Until(n.T, "the status matches "+pattern, func() bool {
		status, _ := n.Try("cluster status", "")
		return regexp.MustCompile(pattern).MatchString(status)
	})
}

func countLikesOf(note int) string {
	return fmt.Sprintf("edge count note:%d like --in --linearizable", note)
}

func TestDiskSnapshotStopsEveryConsumer(t *testing.T) {
	t.Parallel()
	for name, laterLikes := range map[string]int{"behind": 0, "caught up": 30} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			location := t.TempDir()
			watch := "watch --until-caught-up --progress-file " + filepath.Join(t.TempDir(), "progress")
			redis := clitest.StartCacheRedis(t)
			n := clitest.StartNodeWith(t, func(c *node.Config) { c.Sink.Redis.Addrs = redis.Addr })
			likeNote(n, 1, 4)
			archiveOnce(t, n.Addr, location)
			n.Want(watch, "")

			// An ordinary restart raises no alarm.
			snapshot := stopAndCopy(n)
			n = startAgain(n, n.Config.DataDir)
			likeNote(n, 2, 10)
			beforeLoss := time.Now().UTC().Format(time.RFC3339Nano)
			archiveOnce(t, n.Addr, location)
			n.Want(watch, "EDGE_ADDED")
			n.Await("sink resume --all", "") // The new generation starts after the likes.
			n.Await("sink status", `(?s)publishing.*publishing`)
			stopAndCopy(n)

			n = startAgain(n, snapshot)
			likeNote(n, 3, laterLikes)
			const choices = "has lost changes.*`liana restore`.*new location"
			n.Want("backup create "+location, "error:(?s).*"+choices)
			n.Want("backup run --once "+location, "error:(?s).*"+choices)
			n.Want(watch, "error:(?s).*has lost changes")
			awaitProblem(n, choices)
			awaitProblem(n, "the sink has stopped: the shard has lost changes")

			// The first choice returns exactly the archived history.
			for _, args := range []string{location, location + " --to-time " + beforeLoss} {
				restored := clitest.RestoreNewNode(t, args)
				restored.Want(countLikesOf(2), `^10\n`)
				restored.Want(countLikesOf(3), `^0\n`)
			}

			// The second choice keeps the new history.
			archiveOnce(t, n.Addr, t.TempDir())
			n.Await("sink resume", "")
			n.Await("cluster status", `\bhealthy`)
		})
	}
}

func TestDiskSnapshotChangesNoRightsSilently(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	_, admin := n.CreateKey("admin --role admin")
	revoked, _ := n.CreateKey("revoked" + admin)
	revoke := "key revoke " + auth.KeyID(revoked)
	archive := "backup run --once " + location + admin

	snapshot := stopAndCopy(n)
	n = startAgain(n, n.Config.DataDir)
	n.Want(revoke+admin, "")
	n.Want(archive, "")
	stopAndCopy(n)

	n = startAgain(n, snapshot)
	n.Want(archive, "error:.*accepts the revoked API key.*"+revoke)
	n.Want(revoke+admin, "")

	snapshot = stopAndCopy(n)
	n = startAgain(n, n.Config.DataDir)
	n.Want("edge add user:1 like note:1"+admin, "")
	n.Want(archive, "")
	stopAndCopy(n)

	// A refused backup must not add its keys to the other history.
	n = startAgain(n, snapshot)
	_, late := n.CreateKey("late" + admin)
	n.Want("backup create "+location+admin, "error:.*has lost changes")
	clitest.RestoreNewNode(t, location+admin).Want(countLikesOf(1)+late, "error:(?s).*API_KEY_INVALID")
}

// Two copies of a cluster can each pass the check of a location before the other has written to it.
func TestRestoreDoesNotChooseBetweenHistories(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	archiveOnce(t, n.Addr, location)

	otherLocation := t.TempDir()
	copyMissingFiles(t, location, otherLocation)
	other := startAgain(n, stopAndCopy(n))
	n = startAgain(n, n.Config.DataDir)

	likeNote(n, 1, 5)
	n.Want("backup create "+location, "")
	likeNote(other, 2, 20)
	archiveOnce(t, other.Addr, otherLocation)
	likeNote(n, 1, 6)
	archiveOnce(t, n.Addr, location)
	backups := listBackups(t, location)
	copyMissingFiles(t, otherLocation, location)

	target := clitest.StartEmptyNode(t, func(*node.Config) {})
	target.Want("restore "+location, "error:.*two histories")
	target.Want("restore "+location+" "+backups[0].Name+" --to-time latest", "error:.*two histories")
	target.Want("backup list "+location, backups[1].Name)

	target.Restore(location + " " + backups[1].Name + " --to-time latest")
	target.Want(countLikesOf(1), `^6\n`)
	target.Want(countLikesOf(2), `^0\n`)
}

func copyMissingFiles(t *testing.T, from, to string) {
	t.Helper()
	err := filepath.WalkDir(from, func(path string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}

		target := filepath.Join(to, path[len(from):])
		if entry.IsDir() {
			return os.MkdirAll(target, 0o700)
		}
		if _, err := os.Stat(target); err == nil {
			return nil
		}

		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, content, 0o600)
	})
	if err != nil {
		t.Fatal(err)
	}
}
