package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/node"
)

// startAgain starts a node with the settings of n and the given data directory.
func (n *schemaNode) startAgain(dataDir string) *schemaNode {
	return startSchemaNode(n.t, func(c *node.Config) {
		*c = n.cfg
		c.DataDir = dataDir
	})
}

// stopAndCopy stops n and returns a copy of its data directory.
func (n *schemaNode) stopAndCopy() string {
	n.t.Helper()
	if err := n.Close(); err != nil {
		n.t.Fatal(err)
	}

	dir := n.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(n.cfg.DataDir)); err != nil {
		n.t.Fatal(err)
	}
	return dir
}

func (n *schemaNode) likeNote(note, users int) {
	for user := range users {
		n.want(fmt.Sprintf("edge add user:%d like note:%d", user, note), "")
	}
}

// awaitProblem waits until the cluster's status matches a pattern, whatever its exit code is.
func (n *schemaNode) awaitProblem(pattern string) {
	n.t.Helper()
	poll := polltest.Poller{Interval: 50 * time.Millisecond, Timeout: time.Minute}
	poll.Until(n.t, "the status matches "+pattern, func() bool {
		status, _ := n.try("cluster status", "")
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
			redis := startCacheRedis(t)
			n := startSchemaNode(t, func(c *node.Config) { c.Sink.Redis.Addrs = redis.addr })
			n.likeNote(1, 4)
			archiveOnce(t, n.addr, location)
			n.want(watch, "")

			// An ordinary restart raises no alarm.
			snapshot := n.stopAndCopy()
			n = n.startAgain(n.cfg.DataDir)
			n.likeNote(2, 10)
			beforeLoss := time.Now().UTC().Format(time.RFC3339Nano)
			archiveOnce(t, n.addr, location)
			n.want(watch, "EDGE_ADDED")
			n.await("sink resume --all", "") // The new generation starts after the likes.
			n.await("sink status", `(?s)publishing.*publishing`)
			n.stopAndCopy()

			n = n.startAgain(snapshot)
			n.likeNote(3, laterLikes)
			const choices = "has lost changes.*`liana restore`.*new location"
			n.want("backup create "+location, "error:(?s).*"+choices)
			n.want("backup run --once "+location, "error:(?s).*"+choices)
			n.want(watch, "error:(?s).*has lost changes")
			n.awaitProblem(choices)
			n.awaitProblem("the sink has stopped: the shard has lost changes")

			// The first choice returns exactly the archived history.
			for _, args := range []string{location, location + " --to-time " + beforeLoss} {
				restored := restoreNewNode(t, args)
				restored.want(countLikesOf(2), `^10\n`)
				restored.want(countLikesOf(3), `^0\n`)
			}

			// The second choice keeps the new history.
			archiveOnce(t, n.addr, t.TempDir())
			n.await("sink resume", "")
			n.await("cluster status", `\bhealthy`)
		})
	}
}

func TestDiskSnapshotChangesNoRightsSilently(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	n := startSchemaNode(t, func(*node.Config) {})
	_, admin := n.createKey("admin --role admin")
	revoked, _ := n.createKey("revoked" + admin)
	revoke := "key revoke " + auth.KeyID(revoked)
	archive := "backup run --once " + location + admin

	snapshot := n.stopAndCopy()
	n = n.startAgain(n.cfg.DataDir)
	n.want(revoke+admin, "")
	n.want(archive, "")
	n.stopAndCopy()

	n = n.startAgain(snapshot)
	n.want(archive, "error:.*accepts the revoked API key.*"+revoke)
	n.want(revoke+admin, "")

	snapshot = n.stopAndCopy()
	n = n.startAgain(n.cfg.DataDir)
	n.want("edge add user:1 like note:1"+admin, "")
	n.want(archive, "")
	n.stopAndCopy()

	// A refused backup must not add its keys to the other history.
	n = n.startAgain(snapshot)
	_, late := n.createKey("late" + admin)
	n.want("backup create "+location+admin, "error:.*has lost changes")
	restoreNewNode(t, location+admin).want(countLikesOf(1)+late, "error:(?s).*API_KEY_INVALID")
}

// Two copies of a cluster can each pass the check of a location before the other has written to it.
func TestRestoreDoesNotChooseBetweenHistories(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	n := startSchemaNode(t, func(*node.Config) {})
	archiveOnce(t, n.addr, location)

	otherLocation := t.TempDir()
	copyMissingFiles(t, location, otherLocation)
	other := n.startAgain(n.stopAndCopy())
	n = n.startAgain(n.cfg.DataDir)

	n.likeNote(1, 5)
	n.want("backup create "+location, "")
	other.likeNote(2, 20)
	archiveOnce(t, other.addr, otherLocation)
	n.likeNote(1, 6)
	archiveOnce(t, n.addr, location)
	backups := listBackups(t, location)
	copyMissingFiles(t, otherLocation, location)

	target := startEmptyNode(t, func(*node.Config) {})
	target.want("restore "+location, "error:.*two histories")
	target.want("restore "+location+" "+backups[0].Name+" --to-time latest", "error:.*two histories")
	target.want("backup list "+location, backups[1].Name)

	target.restore(location + " " + backups[1].Name + " --to-time latest")
	target.want(countLikesOf(1), `^6\n`)
	target.want(countLikesOf(2), `^0\n`)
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
