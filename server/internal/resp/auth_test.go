package resp

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/auth"
)

// setKeys generates and installs API keys, and returns their secrets.
func (s *testServer) setKeys(version uint64, keys ...auth.Key) []string {
	s.t.Helper()
	secrets := make([]string, len(keys))
	for i := range keys {
		keys[i], secrets[i] = auth.GenerateKey(keys[i])
	}
	text, err := auth.Encode(keys)
	if err != nil {
		s.t.Fatal(err)
	}
	if err := s.authenticator.UpdateKeys(version, text); err != nil {
		s.t.Fatal(err)
	}
	return secrets
}

func TestAuthentication(t *testing.T) {
	r := newTestServer(t, nil)
	before := r.dial()
	if got := before.doLine("INCR k"); got != ":1" {
		t.Fatal(got)
	}
	s := r.setKeys(1, auth.Key{Name: "admin", Role: auth.Admin}, auth.Key{Name: "writer", Role: auth.Write},
		auth.Key{
			Name: "reader", Role: auth.Read,
		}, auth.Key{Name: "likes", Role: auth.Write, Grants: []auth.Grant{{Identity: 1, Name: "like"}}})
	admin, writer, reader, likes := s[0], s[1], s[2], s[3]
	if got := before.doLine("INCR k"); got != "-"+errNoAuth {
		t.Errorf("connection opened before the first key: got %s, want NOAUTH", got)
	}
	c := r.dial()
	for _, step := range []struct{ line, want string }{
		{"GET k", "-" + errNoAuth}, {"PING", "-" + errNoAuth}, {"MULTI", "-" + errNoAuth}, {"NONSENSE", "-ERR unkno"},
		{"GET", "-ERR wrong"},
		{"HELLO 3", "-" + errHelloNoAuth}, {"HELLO 2 AUTH default wrong", "-" + errWrongPass},
		{"HELLO 2 AUTH me " + admin, "-" + errWrongPass},
		{"AUTH wrong", "-" + errWrongPass}, {"AUTH me " + admin, "-" + errWrongPass}, {"AUTH a b c", "-" + errSyntax},
		{"AUTH " + reader, "+OK"}, {"GET k", "$1"},
		{"INCR k", "-NOPERM this user has no permissions to run the 'incr' command"},
		{"AUTH wrong", "-" + errWrongPass}, {"GET k", "$1"}, // as in Redis, a failed AUTH keeps the previous identity
		{"AUTH default " + writer, "+OK"}, {"INCR k", ":2"}, {"CONFIG GET save", "-NOPERM"},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"}, {"EXEC", "[:3]"},
		{"RESET", "+RESET"}, {"GET k", "-" + errNoAuth}, {"HELLO 2 AUTH default " + admin, "[$server"},
		{"CONFIG GET save", "[$save $]"},
		{"AUTH " + likes, "+OK"}, {"INCR k", "-NOPERM"},
	} {
		if got := c.doLine(step.line); !strings.HasPrefix(got, step.want) {
			t.Errorf("%s: got %s, want %s", step.line, got, step.want)
		}
	}
	// Admin commands are audited without the arguments that may be secrets.
	c = r.dial()
	for _, line := range []string{"AUTH " + admin, "CONFIG SET requirepass secret"} {
		c.doLine(line)
	}
	want := []string{
		"writer (: config GET save -> NOPERM", "admin (: config GET save -> ",
		"admin (: config SET requirepass -> ERR CONFIG SET",
	}
	r.mu.Lock()
	for i, got := range r.auditLog {
		name, what, _ := strings.Cut(got, ")")
		got = name[:strings.IndexByte(name, '(')+1] + what
		if i >= len(want) || !strings.HasPrefix(got, want[i]) || strings.Contains(got, "secret") {
			t.Errorf("unexpected audit record %d: %s", i, got)
		}
	}
	if len(r.auditLog) != len(want) {
		t.Errorf("got %d audit records, want %d", len(r.auditLog), len(want))
	}
	r.mu.Unlock()
	// In a pipeline, AUTH applies to the commands after it only if it succeeds.
	c = r.dial()
	c.send(encodeCommand("AUTH", "wrong") + encodeCommand("INCR", "k") + encodeCommand("AUTH",
		writer) + encodeCommand("INCR", "k"))
	for _, want := range []string{"-" + errWrongPass, "-" + errNoAuth, "+OK", ":4"} {
		if got := c.reply(); got != want {
			t.Errorf("pipeline: got %s, want %s", got, want)
		}
	}
	if n := r.authFailures.Load(); n != 6 {
		t.Errorf("got %d authentication failures, want 6", n)
	}
	r.setKeys(2, auth.Key{Name: "another", Role: auth.Admin})
	if got := c.doLine("GET k"); got != "-"+errNoAuth {
		t.Errorf("revoked key: got %s, want NOAUTH", got)
	}
}

// After a rejected EXEC or DISCARD, later commands must be executed, not queued.
func TestRejectedExecEndsTransaction(t *testing.T) {
	r := newTestServer(t, nil)
	old := r.setKeys(1, auth.Key{Name: "old", Role: auth.Write})[0]
	c := r.dial()
	for _, end := range []string{"EXEC", "DISCARD"} {
		for _, line := range []string{"AUTH " + old, "MULTI", "INCR a"} {
			c.doLine(line)
		}
		next := r.setKeys(uint64(2+len(end)), auth.Key{Name: "next", Role: auth.Write})[0]
		for _, step := range []struct{ line, want string }{
			{end, "-" + errNoAuth}, {"AUTH " + next, "+OK"}, {"SET b 1", "+OK"}, {"GET a", "nil"},
		} {
			if got := c.doLine(step.line); got != step.want {
				t.Errorf("after %s: %s: got %s, want %s", end, step.line, got, step.want)
			}
		}
		old = next
	}
}

// Small batches limit the replies buffered for an unauthenticated client that does not read.
func TestPreAuthBatchesAreSmall(t *testing.T) {
	r := newTestServer(t, nil)
	r.setKeys(1, auth.Key{Name: "admin", Role: auth.Admin})
	serverSide, clientSide := net.Pipe()
	defer serverSide.Close()
	defer clientSide.Close()
	c := r.newConn(serverSide)
	c.clearCaller()
	c.batch = r.getBatch(r.backend.Schema())
	c.in.buf = []byte(strings.Repeat("X\r\n", 1000))
	args, ok, err := c.in.next()
	if !ok || err != nil {
		t.Fatal(ok, err)
	}
	if err := c.planBatch(args, 0); err != nil || len(c.batch.replies) != preAuthMaxArgs {
		t.Errorf("got a batch of %d commands and error %v, want preAuthMaxArgs commands", len(c.batch.replies), err)
	}
}

func TestResetDoesNotExtendAuthTimeout(t *testing.T) {
	r := newTestServer(t, nil)
	r.setKeys(1, auth.Key{Name: "admin", Role: auth.Admin})
	serverSide, clientSide := net.Pipe()
	defer serverSide.Close()
	defer clientSide.Close()
	c := r.newConn(serverSide)
	since := time.Now().Add(-preAuthTimeout / 2)
	c.preAuthSince = since
	c.clearCaller()
	if c.preAuthSince != since {
		t.Error("clearCaller restarted the authentication timeout")
	}
}
