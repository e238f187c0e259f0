package rpcerr

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/internal/capacity"
)

// expectedErrors lists how clients see each exported error of the storage packages.
var expectedErrors = map[string]struct {
	err       error
	code      codes.Code
	reason    string
	retryable bool
}{
	"graph.ErrInversePending":      {graph.ErrInversePending, codes.Aborted, "INVERSE_PENDING", false},
	"graph.ErrBacklogged":          {graph.ErrBacklogged, codes.ResourceExhausted, "OVERLOADED", true},
	"graph.ErrWrongCluster":        {graph.ErrWrongCluster, codes.FailedPrecondition, "WRONG_CLUSTER", false},
	"graph.ErrDiverged":            {graph.ErrDiverged, codes.FailedPrecondition, "WRONG_CLUSTER", false},
	"graph.ErrTrimmed":             {graph.ErrTrimmed, codes.OutOfRange, "CHANGES_TRIMMED", false},
	"graph.ErrNotFresh":            {graph.ErrNotFresh, codes.Unavailable, "TOKEN_NOT_REACHED", true},
	"graph.ErrUnreachable":         {graph.ErrUnreachable, codes.Unavailable, "UNREACHABLE", true},
	"graph.ErrShardDown":           {graph.ErrShardDown, codes.Unavailable, "SHARD_DOWN", true},
	"graph.ErrShardStopped":        {graph.ErrShardStopped, codes.Unavailable, "SHARD_STOPPED", false},
	"graph.ErrPrimaryUnreachable":  {graph.ErrPrimaryUnreachable, codes.Unavailable, "NO_LEADER", true},
	"graph.ErrConnectionLost":      {graph.ErrConnectionLost, codes.Unavailable, "CONNECTION_LOST", true},
	"graph.ErrNoEdge":              {graph.ErrNoEdge, codes.NotFound, "EDGE_NOT_FOUND", false},
	"graph.ErrSumOverflowed":       {graph.ErrSumOverflowed, codes.OutOfRange, "OVERFLOW", false},
	"graph.ErrOverflow":            {graph.ErrOverflow, codes.OutOfRange, "OVERFLOW", false},
	"graph.ErrDerived":             {graph.ErrDerived, codes.FailedPrecondition, "DERIVED_METRIC", false},
	"graph.ErrRequestIDReused":     {graph.ErrRequestIDReused, codes.FailedPrecondition, "REQUEST_ID_REUSED", false},
	"graph.ErrIDTooOld":            {graph.ErrIDTooOld, codes.FailedPrecondition, "REQUEST_ID_TOO_OLD", false},
	"graph.ErrCallExpired":         {graph.ErrCallExpired, codes.Unknown, "OUTCOME_UNKNOWN", false},
	"graph.ErrDiskFull":            {graph.ErrDiskFull, codes.ResourceExhausted, "DISK_FULL", true},
	"graph.ErrDeleting":            {graph.ErrDeleting, codes.FailedPrecondition, "VERTEX_DELETING", false},
	"graph.ErrQuotaExceeded":       {graph.ErrQuotaExceeded, codes.FailedPrecondition, "QUOTA_EXCEEDED", false},
	"graph.ErrDegreeLimit":         {graph.ErrDegreeLimit, codes.FailedPrecondition, "DEGREE_LIMIT_EXCEEDED", false},
	"graph.ErrHidden":              {graph.ErrHidden, codes.FailedPrecondition, "VERTEX_HIDDEN", false},
	"graph.ErrLabelLimit":          {graph.ErrLabelLimit, codes.FailedPrecondition, "LABEL_LIMIT_EXCEEDED", false},
	"graph.ErrConditionFailed":     {graph.ErrConditionFailed, codes.FailedPrecondition, "CONDITION_FAILED", false},
	"graph.ErrWriteTooOld":         {graph.ErrWriteTooOld, codes.FailedPrecondition, "WRITE_TOO_OLD", false},
	"graph.ErrVertexBusy":          {graph.ErrVertexBusy, codes.FailedPrecondition, "VERTEX_BUSY", false},
	"graph.ErrTooManyJobs":         {graph.ErrTooManyJobs, codes.ResourceExhausted, "TOO_MANY_JOBS", true},
	"graph.ErrSnapshotUnavailable": {graph.ErrSnapshotUnavailable, codes.Unavailable, "BACKUP_UNAVAILABLE", true},
	"graph.ErrSnapshotExpired": {
		graph.ErrSnapshotExpired, codes.FailedPrecondition, "BACKUP_SNAPSHOT_EXPIRED", false,
	},
	"graph.ErrRestore":          {graph.ErrRestore, codes.FailedPrecondition, "RESTORE_REJECTED", false},
	"graph.ErrLoadRejected":     {graph.ErrLoadRejected, codes.FailedPrecondition, "BULK_LOAD_REJECTED", false},
	"graph.ErrRankingNotReady":  {graph.ErrRankingNotReady, codes.Unavailable, "RANKING_NOT_READY", true},
	"graph.ErrTotalsNotReady":   {graph.ErrTotalsNotReady, codes.Unavailable, "TOTALS_NOT_READY", true},
	"graph.ErrCounterNotReady":  {graph.ErrCounterNotReady, codes.Unavailable, "COUNTER_NOT_READY", true},
	"graph.ErrLoading":          {graph.ErrLoading, codes.Unavailable, "BULK_LOAD_IN_PROGRESS", true},
	"graph.ErrSplitRejected":    {graph.ErrSplitRejected, codes.FailedPrecondition, "SPLIT_REJECTED", false},
	"graph.ErrUnconfirmed":      {graph.ErrUnconfirmed, codes.FailedPrecondition, "CONFIRMATION_REQUIRED", false},
	"graph.ErrSchemaChanged":    {graph.ErrSchemaChanged, codes.Unavailable, "SCHEMA_CHANGED", true},
	"graph.ErrSchema":           {graph.ErrSchema, codes.InvalidArgument, "INVALID_SCHEMA", false},
	"edgelist.ErrCorrupt":       {edgelist.ErrCorrupt, codes.DataLoss, "CORRUPTION", false},
	"edgelist.ErrPropsTooLarge": {edgelist.ErrPropsTooLarge, codes.InvalidArgument, "INVALID_FIELD", false},
	"edgelist.ErrFull":          {edgelist.ErrFull, codes.ResourceExhausted, "LIST_FULL", false},
	"edgelist.ErrBudget":        {edgelist.ErrBudget, codes.Internal, "INTERNAL", false}, // The store replaces it.
	"kv.ErrNotFound":            {kv.ErrNotFound, codes.Internal, "INTERNAL", false},
	"kv.ErrClosed":              {kv.ErrClosed, codes.Unavailable, "STOPPING", true},
	"kv.ErrLocked":              {kv.ErrLocked, codes.Internal, "INTERNAL", false},
	"kv.ErrCorruption":          {kv.ErrCorruption, codes.DataLoss, "CORRUPTION", false},
	"kv.ErrTooLarge":            {kv.ErrTooLarge, codes.Internal, "INTERNAL", false},
	"kv.ErrReplacementKey":      {kv.ErrReplacementKey, codes.Internal, "INTERNAL", false},
	"kv.ErrCommitted":           {kv.ErrCommitted, codes.Internal, "INTERNAL", false},
	"kv.ErrEmptyKey":            {kv.ErrEmptyKey, codes.Internal, "INTERNAL", false},
	"kv.ErrNotOperand":          {kv.ErrNotOperand, codes.Internal, "INTERNAL", false},
	"kv.ErrNotLeader":           {kv.ErrNotLeader, codes.Unavailable, "NO_LEADER", true},
	"kv/shard.ErrBusy":          {shard.ErrBusy, codes.ResourceExhausted, "OVERLOADED", true},
	"kv/shard.ErrTooLarge":      {shard.ErrTooLarge, codes.InvalidArgument, "COMMAND_TOO_LARGE", false},
	"graph.ErrInvalid":          {graph.ErrInvalid, codes.InvalidArgument, "INVALID_FIELD", false},
	"graph.ErrReplicaBehind":    {graph.ErrReplicaBehind, codes.Unavailable, "REPLICA_BEHIND", true},
	"kv.ErrStopped":             {kv.ErrStopped, codes.Unavailable, "STOPPING", true},
	"kv.ErrReplicaFailed":       {kv.ErrReplicaFailed, codes.Unavailable, "SHARD_FAILED", true},
	"kv.ErrOutcomeUnknown":      {kv.ErrOutcomeUnknown, codes.Unknown, "OUTCOME_UNKNOWN", false},
	"kv/shard.ErrRunning":       {shard.ErrRunning, codes.Internal, "INTERNAL", false},
	"kv/shard.ErrStableCorrupt": {shard.ErrStableCorrupt, codes.Internal, "INTERNAL", false},
	"kv/shard.ErrForeignStore":  {shard.ErrForeignStore, codes.Internal, "INTERNAL", false},
	"kv/shard.ErrNoReplica":     {shard.ErrNoReplica, codes.Internal, "INTERNAL", false},
	"kv/shard.ErrLagging":       {shard.ErrLagging, codes.Internal, "INTERNAL", false},
	"kv/shard.ErrNoQuorum":      {shard.ErrNoQuorum, codes.Internal, "INTERNAL", false},
	"kv/shard.ErrDiverged":      {shard.ErrDiverged, codes.Internal, "INTERNAL", false}, // ErrReplicaFailed wraps it.
	"kv/shard.ErrLogLost":       {shard.ErrLogLost, codes.DataLoss, "LOG_LOST", false},
}

func TestEveryExportedErrorIsClassified(t *testing.T) {
	found := map[string]bool{}
	for _, pkg := range []string{"graph", "edgelist", "kv", "kv/shard"} {
		for _, name := range exportedErrors(t, filepath.Join("../../..", filepath.FromSlash(pkg))) {
			found[pkg+"."+name] = true
		}
	}
	for name := range found {
		if _, ok := expectedErrors[name]; !ok {
			t.Errorf("%s is not classified: add it to rules and expectedErrors", name)
		}
	}
	for name := range expectedErrors {
		if !found[name] {
			t.Errorf("%s no longer exists: remove it from rules and expectedErrors", name)
		}
	}
}

// exportedErrors returns the package-level variables in dir whose names start with Err.
func exportedErrors(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".go") || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, e.Name()), nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			gen, ok := d.(*ast.GenDecl)
			if !ok || gen.Tok != token.VAR {
				continue
			}
			for _, spec := range gen.Specs {
				for _, id := range spec.(*ast.ValueSpec).Names {
					if strings.HasPrefix(id.Name, "Err") {
						names = append(names, id.Name)
					}
				}
			}
		}
	}
	if len(names) == 0 {
		t.Fatalf("no errors in %s", dir)
	}
	return names
}

func TestClassify(t *testing.T) {
	const secret = "/var/lib/liana/state/000012.sst"
	for name, row := range expectedErrors {
		for _, err := range []error{row.err, fmt.Errorf("shard 3: user:42: %w", row.err)} {
			v := Classify(err)
			if v.Code != row.code || v.Reason != row.reason || (v.retryAfter > 0) != row.retryable {
				t.Errorf("%s: %v %s retryable=%v, want %v %s %v",
					name, v.Code, v.Reason, v.retryAfter > 0, row.code, row.reason, row.retryable)
			}
			if v.Message == "" {
				t.Errorf("%s: no message", name)
			}
		}
		if strings.HasPrefix(name, "graph.") {
			continue // Errors from package graph contain no file paths.
		}
		if v := Classify(fmt.Errorf("%w: open %s", row.err, secret)); strings.Contains(v.Message, secret) {
			t.Errorf("%s leaks a file path: %q", name, v.Message)
		}
	}
}

func TestWriteOutcomeTakesPrecedenceOverCause(t *testing.T) {
	cases := []struct {
		err    error
		code   codes.Code
		reason string
	}{
		{fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, context.DeadlineExceeded), codes.Unknown, "OUTCOME_UNKNOWN"},
		{fmt.Errorf("%w: %w", graph.ErrInversePending, context.DeadlineExceeded), codes.Aborted, "INVERSE_PENDING"},
		{fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, kv.ErrClosed), codes.Unknown, "OUTCOME_UNKNOWN"},
		{fmt.Errorf("%w: %w", kv.ErrReplicaFailed, kv.ErrCorruption), codes.Unavailable, "SHARD_FAILED"},
		{fmt.Errorf("%w: %w", graph.ErrNotFresh, context.DeadlineExceeded), codes.Unavailable, "TOKEN_NOT_REACHED"},
		{context.DeadlineExceeded, codes.DeadlineExceeded, "DEADLINE_EXCEEDED"},
		{context.Canceled, codes.Canceled, "CANCELED"},
		{errors.New("injected"), codes.Internal, "INTERNAL"},
	}
	for _, c := range cases {
		if v := Classify(c.err); v.Code != c.code || v.Reason != c.reason {
			t.Errorf("%v: %v %s, want %v %s", c.err, v.Code, v.Reason, c.code, c.reason)
		}
	}
}

func TestMessagesAreBounded(t *testing.T) {
	err := &graph.InvalidError{Field: "f", Limit: "l", Msg: strings.Repeat("é", 1000)}
	v := Classify(err)
	if len(v.Message) > short || !utf8.ValidString(v.Message) {
		t.Errorf("the message has %d bytes (valid UTF-8: %v), want it truncated and valid",
			len(v.Message), utf8.ValidString(v.Message))
	}
	if st := status.Convert(v.Status()); len(st.Details()) != 1 {
		t.Errorf("details = %v, want one ErrorInfo", st.Details())
	}
}

func TestNoLeaderMessageExplainsQuorum(t *testing.T) {
	e := Classify(fmt.Errorf("shard 3: %w", kv.ErrNotLeader))
	for _, got := range []string{status.Convert(e.Status()).Message(), e.RESP()} {
		if !strings.Contains(got, "no quorum") {
			t.Errorf("got %q, want a message that mentions the missing quorum", got)
		}
	}
}

// A watch that has caught up ends without an error, and its handler passes that result to WithMetadata.
func TestWithMetadataPreservesNil(t *testing.T) {
	if err := WithMetadata(nil, "resume_token", "t"); err != nil {
		t.Errorf("WithMetadata(nil) returned a %T, want nil", err)
	}
}

// A forwarded error must match the same rules as the original, whichever errors it combines.
func TestForwardedErrorsMatchTheSameRules(t *testing.T) {
	for _, a := range rules {
		for _, b := range rules {
			sent := fmt.Errorf("shard 3: %w: %w", a.target, b.target)
			received := Decode(Encode(sent))
			for _, r := range rules {
				if got, want := errors.Is(received, r.target), errors.Is(sent, r.target); got != want {
					t.Fatalf("%s with %s: matches %s: got %v, want %v", a.id, b.id, r.id, got, want)
				}
			}
		}
	}
	if err := Decode(Encode(errors.New("injected"))); err != nil {
		t.Errorf("an unclassified error was decoded as %v", err)
	}
}

func TestOverloadHasOneReason(t *testing.T) {
	for cause, err := range map[string]error{
		"calls": capacity.ErrExhausted, "admission": admission.ErrOverloaded, "backlog": graph.ErrBacklogged,
		"shard_queue": shard.ErrBusy,
	} {
		info := status.Convert(Classify(err).Status()).Details()[0].(*errdetails.ErrorInfo)
		if info.Reason != "OVERLOADED" || info.Metadata["cause"] != cause || info.Metadata["retryable"] != "true" {
			t.Errorf("%v: got %v, want a retryable OVERLOADED with the cause %s", err, info, cause)
		}
	}
}
