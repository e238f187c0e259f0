package data_test

import (
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

// promotedChanges acts like a cluster that is promoted after each token that it issues.
type promotedChanges struct {
	lianav1.UnimplementedChangesServer
	tokens atomic.Int64
}

func (c *promotedChanges) Watch(r *lianav1.WatchRequest, s grpc.ServerStreamingServer[lianav1.WatchResponse]) error {
	if r.GetResumeToken() == "" {
		return s.Send(&lianav1.WatchResponse{ResumeToken: strconv.FormatInt(c.tokens.Add(1), 10)})
	}

	st, err := status.New(codes.OutOfRange, "the shard was recovered").WithDetails(&errdetails.ErrorInfo{
		Domain: cli.ErrorDomain, Reason: "CHANGES_TRIMMED", Metadata: map[string]string{"recovered": "true"},
	})
	if err != nil {
		return err
	}
	return st.Err()
}

func TestLostJobIsNotReportedAsFinished(t *testing.T) {
	f, _ := clitest.StartFake(t)
	f.Changes = new(promotedChanges)
	addr := f.Serve(t)

	for _, line := range []string{
		"vertex delete user:1 --wait", "vertex delete user:1 user:2 --wait", "edge clear user:1 like --wait",
	} {
		r := clitest.Run(strings.Fields(line + " --addr " + addr)...)
		r.Expect(t, clitest.ExitFailed, "may have lost writes")
		if r.Stdout != "" {
			t.Errorf("liana %s printed %q", line, r.Stdout)
		}
	}
}

func TestClearWaitsWithRestrictedKey(t *testing.T) {
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	n.Run("edge add user:1 like note:2")
	_, admin := n.CreateKey("admin --role admin")
	_, restricted := n.CreateKey("likes --role write --edge-type like " + admin)
	n.Want("edge clear user:1 like --wait "+restricted, "cleared")
}
