package resp

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/auth"
)

// adopt gives the port's guard the keys of some callers, and returns their secrets.
func (r *rig) adopt(version uint64, keys ...auth.Key) []string {
	r.t.Helper()
	secrets := make([]string, len(keys))
	for i := range keys {
		keys[i], secrets[i] = auth.GenerateKey(keys[i])
	}
	text, err := auth.Encode(keys)
	if err != nil {
		r.t.Fatal(err)
	}
	if err := r.guard.UpdateKeys(version, text); err != nil {
		r.t.Fatal(err)
	}
	return secrets
}

func TestKeysAreThePasswordsOfTheDefaultUser(t *testing.T) {
	r := newRig(t, nil)
	before := r.dial()
	if got := before.words("INCR k"); got != ":1" {
		t.Fatal(got)
	}
	s := r.adopt(1, auth.Key{Name: "admin", Role: auth.Admin}, auth.Key{Name: "writer", Role: auth.Write},
		auth.Key{Name: "reader", Role: auth.Read}, auth.Key{Name: "likes", Role: auth.Write, Types: []string{"like"}})
	admin, writer, reader, likes := s[0], s[1], s[2], s[3]
	if got := before.words("INCR k"); got != "-"+errNoAuth {
		t.Errorf("a connection from before the first key: %s", got)
	}
	c := r.dial()
	for _, step := range []struct{ line, want string }{
		{"GET k", "-" + errNoAuth}, {"PING", "-" + errNoAuth}, {"MULTI", "-" + errNoAuth}, {"NONSENSE", "-ERR unkno"}, {"GET", "-ERR wrong"},
		{"HELLO 3", "-" + errNoHello}, {"HELLO 2 AUTH default wrong", "-" + errWrongPass}, {"HELLO 2 AUTH me " + admin, "-" + errWrongPass},
		{"AUTH wrong", "-" + errWrongPass}, {"AUTH me " + admin, "-" + errWrongPass}, {"AUTH a b c", "-" + errSyntax},
		{"AUTH " + reader, "+OK"}, {"GET k", "$1"}, {"INCR k", "-NOPERM this user has no permissions to run the 'incr' command"},
		{"AUTH wrong", "-" + errWrongPass}, {"GET k", "$1"}, // as Redis: one is who one was
		{"AUTH default " + writer, "+OK"}, {"INCR k", ":2"}, {"CONFIG GET save", "-NOPERM"},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"}, {"EXEC", "[:3]"},
		{"RESET", "+RESET"}, {"GET k", "-" + errNoAuth}, {"HELLO 2 AUTH default " + admin, "[$server"}, {"CONFIG GET save", "[$save $]"},
		{"AUTH " + likes, "+OK"}, {"INCR k", "-NOPERM"},
	} {
		if got := c.words(step.line); !strings.HasPrefix(got, step.want) {
			t.Errorf("%s: %s, want %s", step.line, got, step.want)
		}
	}
	// What takes the role admin is told of, but for what may be a secret.
	c = r.dial()
	for _, line := range []string{"AUTH " + admin, "CONFIG SET requirepass secret"} {
		c.words(line)
	}
	want := []string{"writer (: config GET save -> NOPERM", "admin (: config GET save -> ", "admin (: config SET requirepass -> ERR CONFIG SET"}
	r.mu.Lock()
	for i, got := range r.seen {
		name, what, _ := strings.Cut(got, ")")
		if got = name[:strings.IndexByte(name, '(')+1] + what; i >= len(want) || !strings.HasPrefix(got, want[i]) || strings.Contains(got, "secret") {
			t.Errorf("told %d: %s", i, got)
		}
	}
	if len(r.seen) != len(want) {
		t.Errorf("%d commands were told of, want %d", len(r.seen), len(want))
	}
	r.mu.Unlock()
	// What follows AUTH in a pipeline is the new caller's, and what follows a wrong one nobody's.
	c = r.dial()
	c.send(array("AUTH", "wrong") + array("INCR", "k") + array("AUTH", writer) + array("INCR", "k"))
	for _, want := range []string{"-" + errWrongPass, "-" + errNoAuth, "+OK", ":4"} {
		if got := c.reply(); got != want {
			t.Errorf("in a pipeline: %s, want %s", got, want)
		}
	}
	if n := r.strangers.Load(); n != 6 {
		t.Errorf("%d wrong passwords were told of", n)
	}
	r.adopt(2, auth.Key{Name: "another", Role: auth.Admin})
	if got := c.words("GET k"); got != "-"+errNoAuth {
		t.Errorf("with a key that was revoked: %s", got)
	}
}

// A transaction whose EXEC is refused is over: what comes next is done, not queued for ever.
func TestATransactionEndsWithARefusedExec(t *testing.T) {
	r := newRig(t, nil)
	old := r.adopt(1, auth.Key{Name: "old", Role: auth.Write})[0]
	c := r.dial()
	for _, end := range []string{"EXEC", "DISCARD"} {
		for _, line := range []string{"AUTH " + old, "MULTI", "INCR a"} {
			c.words(line)
		}
		next := r.adopt(uint64(2+len(end)), auth.Key{Name: "next", Role: auth.Write})[0]
		for _, step := range []struct{ line, want string }{{end, "-" + errNoAuth}, {"AUTH " + next, "+OK"}, {"SET b 1", "+OK"}, {"GET a", "nil"}} {
			if got := c.words(step.line); got != step.want {
				t.Errorf("after %s: %s: %s, want %s", end, step.line, got, step.want)
			}
		}
		old = next
	}
}

// What a stranger asks for at once is answered in small parts: it may read none of them.
func TestStrangersAreAnsweredInParts(t *testing.T) {
	r := newRig(t, nil)
	r.adopt(1, auth.Key{Name: "admin", Role: auth.Admin})
	near, far := net.Pipe()
	defer near.Close()
	defer far.Close()
	c := r.newConn(near)
	c.forget()
	c.b = r.takeBatch(r.store.Schema())
	c.in.buf = []byte(strings.Repeat("X\r\n", 1000))
	args, ok, err := c.in.next()
	if !ok || err != nil {
		t.Fatal(ok, err)
	}
	if err := c.gather(args); err != nil || len(c.b.steps) != strangerArgs {
		t.Errorf("%d commands at once, %v", len(c.b.steps), err)
	}
}

// A stranger has its time once, whatever it sends.
func TestResetGivesAStrangerNoMoreTime(t *testing.T) {
	r := newRig(t, nil)
	r.adopt(1, auth.Key{Name: "admin", Role: auth.Admin})
	near, far := net.Pipe()
	defer near.Close()
	defer far.Close()
	c := r.newConn(near)
	since := time.Now().Add(-strangerTime / 2)
	c.strange = since
	c.forget()
	if c.strange != since {
		t.Error("a stranger that is forgotten begins anew")
	}
}
