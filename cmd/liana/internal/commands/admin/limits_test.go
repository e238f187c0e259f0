package admin_test

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

// openWatches opens up to limit idle watches. It returns their number, the error that rejected the next
// one, and a function that closes them.
func openWatches(n *clitest.Node, secret string, limit int) (opened int, stop func(), err error) {
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		n.T.Fatal(err)
	}
	stop = func() { _ = conn.Close() }
	n.T.Cleanup(stop)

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
			n := clitest.StartNodeWith(t, func(*node.Config) {})
			n.Want("edge add user:1 like note:1", "")

			var asAdmin, asBackup, greedy, other string
			holder := "anonymous"
			if withKeys {
				_, asAdmin = n.CreateKey("ops --role admin")
				_, asBackup = n.CreateKey("backups --role backup" + asAdmin)
				greedy, _ = n.CreateKey("greedy --role read" + asAdmin)
				other, _ = n.CreateKey("other --role read" + asAdmin)
				holder = "greedy"
			}

			opened, closeWatches, err := openWatches(n, greedy, 1000)
			usage := regexp.MustCompile(`of 256 streams are in use \(see limits.max_streams\), 200 by ` + holder)
			if opened != 200 || err == nil || !usage.MatchString(err.Error()) {
				t.Fatalf("opened %d watches: %v", opened, err)
			}

			closeOthers := func() {}
			if withKeys {
				if opened, closeOthers, err = openWatches(n, other, 1000); opened != 22 {
					t.Errorf("another key opened %d watches: %v", opened, err)
				}
			}

			status := clitest.Run(strings.Fields("--addr " + n.Info().GRPCAddr + " status" + asAdmin)...)
			if status.Code != clitest.ExitDegraded || !strings.Contains(status.Stdout, "limit_exhausted") ||
				!usage.MatchString(status.Stdout) {
				t.Errorf("liana status: exit code %d\n%s%s", status.Code, status.Stdout, status.Stderr)
			}
			if !withKeys {
				if got := n.Metric(`liana_limit_held{caller="anonymous",limit="streams"}`); got != "200" {
					t.Errorf("the metric shows %q streams, want 200", got)
				}
			}

			n.Want("check"+asAdmin, "clean")
			n.Want("export edges"+asAdmin, "like")
			n.Want("cluster split 0"+asAdmin, "")
			n.Want("backup run --once "+t.TempDir()+asBackup, "recoverable")

			closeWatches()
			closeOthers()
			n.Await("status"+asAdmin, `health +healthy`)
		})
	}
}

func TestBackupRoleBacksUpButChangesNothing(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), filepath.Join(t.TempDir(), "backups")
	n.Want("edge add user:1 like note:1", "")
	_, asAdmin := n.CreateKey("ops --role admin")
	_, asBackup := n.CreateKey("backups --role backup" + asAdmin)
	n.Want("key create some --role backup --edge-type like"+asAdmin, "error:(?s).*cannot be limited")

	n.Want("backup create "+location+asBackup, "")
	n.Want("backup run --once "+location+asBackup, "recoverable")
	n.Want("backup verify "+location+asBackup, "clean")
	n.Await("status"+asBackup, `backups +recoverable from`)

	for _, command := range []string{
		"restore " + location,
		"edge delete user:1 like note:1",
		"key create more --role admin",
		"check --repair",
	} {
		n.Want(command+asBackup, "error:(?s).*has the role backup")
	}
	n.Want("edge has user:1 like note:1"+asBackup, "yes")
}
