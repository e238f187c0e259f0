package commands

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

// createKey runs "liana key create". It returns the new key, and the flag that makes a command use it.
func (n *schemaNode) createKey(args string) (secret, flag string) {
	secret = strings.TrimSpace(n.want("key create "+args, "."))
	return secret, " --key-file " + writeTempFile(n.t, secret)
}

// openWatches opens up to limit idle watches. It returns their number, the error that rejected the next
// one, and a function that closes them.
func (n *schemaNode) openWatches(secret string, limit int) (opened int, stop func(), err error) {
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		n.t.Fatal(err)
	}
	stop = func() { _ = conn.Close() }
	n.t.Cleanup(stop)

	ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+secret)
	for ; opened < limit; opened++ {
		watch, err := lianav1.NewChangesClient(conn).Watch(ctx, &lianav1.WatchRequest{})
		if err == nil {
			_, err = watch.Recv()
		}
		if err != nil {
			return opened, stop, err
		}
	}
	return opened, stop, nil
}

func TestIdleWatchesDoNotLockOutOperators(t *testing.T) {
	t.Parallel()
	for name, withKeys := range map[string]bool{"keys": true, "no keys": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startSchemaNode(t, func(*node.Config) {})
			n.want("edge add user:1 like note:1", "")

			var asAdmin, asBackup, greedy, other string
			holder := "anonymous"
			if withKeys {
				_, asAdmin = n.createKey("ops --role admin")
				_, asBackup = n.createKey("backups --role backup" + asAdmin)
				greedy, _ = n.createKey("greedy --role read" + asAdmin)
				other, _ = n.createKey("other --role read" + asAdmin)
				holder = "greedy"
			}

			opened, closeWatches, err := n.openWatches(greedy, 1000)
			usage := regexp.MustCompile(`of 256 streams are in use \(see limits.max_streams\), 200 by ` + holder)
			if opened != 200 || err == nil || !usage.MatchString(err.Error()) {
				t.Fatalf("opened %d watches: %v", opened, err)
			}

			closeOthers := func() {}
			if withKeys {
				if opened, closeOthers, err = n.openWatches(other, 1000); opened != 22 {
					t.Errorf("another key opened %d watches: %v", opened, err)
				}
			}

			status := liana(strings.Fields("--addr " + n.Info().GRPCAddr + " status" + asAdmin)...)
			if status.code != exitDegraded || !strings.Contains(status.stdout, "limit_exhausted") ||
				!usage.MatchString(status.stdout) {
				t.Errorf("liana status: exit code %d\n%s%s", status.code, status.stdout, status.stderr)
			}
			if !withKeys {
				if got := n.metric(`liana_limit_held{caller="anonymous",limit="streams"}`); got != "200" {
					t.Errorf("the metric shows %q streams, want 200", got)
				}
			}

			n.want("check"+asAdmin, "clean")
			n.want("export edges"+asAdmin, "like")
			n.want("cluster split 0"+asAdmin, "")
			n.want("backup run --once "+t.TempDir()+asBackup, "recoverable")

			closeWatches()
			closeOthers()
			n.await("status"+asAdmin, `health +healthy`)
		})
	}
}

func TestBackupRoleBacksUpButChangesNothing(t *testing.T) {
	t.Parallel()
	n, location := startSchemaNode(t, func(*node.Config) {}), filepath.Join(t.TempDir(), "backups")
	n.want("edge add user:1 like note:1", "")
	_, asAdmin := n.createKey("ops --role admin")
	_, asBackup := n.createKey("backups --role backup" + asAdmin)
	n.want("key create some --role backup --edge-type like"+asAdmin, "error:(?s).*cannot be limited")

	n.want("backup create "+location+asBackup, "")
	n.want("backup run --once "+location+asBackup, "recoverable")
	n.want("backup verify "+location+asBackup, "clean")
	n.await("status"+asBackup, `backups +recoverable from`)

	for _, command := range []string{
		"restore " + location,
		"edge delete user:1 like note:1",
		"key create more --role admin",
		"check --repair",
	} {
		n.want(command+asBackup, "error:(?s).*has the role backup")
	}
	n.want("edge has user:1 like note:1"+asBackup, "yes")
}
