package resp

import (
	"bufio"
	"context"
	"fmt"
	"math/rand"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/proto/clocktest"
)

// runWithFrozenClock runs a test on an in-memory connection. Time does not pass between commands,
// so TTL replies are exact.
func runWithFrozenClock(t *testing.T, test func(*testing.T, *testServer, *client)) {
	r := newTestServer(t, nil)
	r.ctx.Done() // creates the Done channel outside the synctest bubble
	clocktest.Run(t, func(t *testing.T) {
		clientSide, serverSide := net.Pipe()
		defer clientSide.Close()
		c := r.newConn(loopbackConn{serverSide})
		r.conns[c] = struct{}{}
		go c.serve()
		test(t, r, &client{t: t, net: clientSide, in: bufio.NewReader(clientSide)})
	})
}

func TestCommands(t *testing.T) { runWithFrozenClock(t, testCommands) }

func testCommands(t *testing.T, _ *testServer, c *client) {
	for _, s := range []struct{ line, want string }{
		{"PING", "+PONG"}, {"ping hello", "$hello"}, {"PING a b", "-ERR wrong number of arguments for 'ping' command"},
		{"ECHO x", "$x"}, {"SELECT 0", "+OK"}, {"SELECT 1", "-ERR DB index is out of range"},
		{"SELECT x", "-" + errInteger},
		{"INCR n", ":1"}, {"incrBY n 41", ":42"}, {"DECR n", ":41"}, {"DECRBY n 1", ":40"}, {"GET n", "$40"},
		{"GET none", "nil"},
		{"INCRBY n 1.0", "-" + errInteger}, {"INCRBY n +5", "-" + errInteger}, {"INCRBY n 007", "-" + errInteger},
		{"INCRBY n -0", "-" + errInteger},
		{"DECRBY n -9223372036854775808", "-ERR decrement would overflow"},
		{"INCRBY n 9223372036854775807", "-" + errOverflow}, {"GET n", "$40"},
		{"SET n 5", "+OK"}, {"SET n 6 NX", "nil"}, {"SET n 6 XX GET", "$5"}, {"SET m 7 XX", "nil"},
		{"SET m 1 GET", "nil"}, {"GET m", "$1"},
		{"SET n x", "-" + errInteger}, {"SET n 1 NX XX", "-" + errSyntax}, {"SET n 1 EX", "-" + errSyntax},
		{"SET n 1 EX 0", "-ERR invalid expire time in 'set' command"},
		{"SET n 1 EX 10 KEEPTTL", "-" + errSyntax}, {"SETEX n 0 1", "-ERR invalid expire time in 'setex' command"},
		{"SETNX n 1", ":0"}, {"SETNX o 1", ":1"}, {"GETSET o 2", "$1"}, {"GETDEL o", "$2"}, {"GETDEL o", "nil"},
		{"MSET a 1 b 2 c", "-ERR wrong number of arguments for 'mset' command"}, {"MSET a 1 b 2", "+OK"},
		{"MGET a zz b note:7", "[$1 nil $2 nil]"},
		{"EXISTS a a zz b", ":3"}, {"DEL a a zz", ":1"}, {"UNLINK b", ":1"}, {"TYPE n", "+string"},
		{"TYPE zz", "+none"},
		{"TTL n", ":-1"}, {"TTL zz", ":-2"}, {"EXPIRE n 100", ":1"}, {"TTL n", ":100"}, {"EXPIRE n 50 GT", ":0"},
		{"EXPIRE n 50 LT", ":1"}, {"EXPIRE n 70 NX", ":0"},
		{"EXPIRE n 70 NX XX", "-ERR NX and XX, GT or LT options at the same time are not compatible"},
		{"EXPIRE n 70 GT LT", "-ERR GT and LT options at the same time are not compatible"},
		{"EXPIRE n 70 ZZ", "-ERR Unsupported option ZZ"},
		{"INCR n", ":7"}, {"TTL n", ":50"}, {"SET n 8 KEEPTTL", "+OK"}, {"TTL n", ":50"}, {"PERSIST n", ":1"},
		{"PERSIST n", ":0"}, {"TTL n", ":-1"},
		{"EXPIREAT n 33177117420", ":1"}, {"EXPIRETIME n", ":33177117420"}, {"PEXPIREAT n 33177117420123", ":1"},
		{"PEXPIRETIME n", ":33177117420123"},
		{"SET n 8", "+OK"}, {"EXPIRETIME n", ":-1"},
		{
			"EXPIRE n 9223372036854775807",
			"-ERR invalid expire time in 'expire' command: the time is after the year 9999; check its unit",
		},
		{
			"EXPIREAT n 1900000000000",
			"-ERR invalid expire time in 'expireat' command: the time is after the year 9999; check its unit",
		},
		{
			"PEXPIREAT n 1900000000",
			"-ERR invalid expire time in 'pexpireat' command: the time is in 1970; check its unit, " +
				"or use DEL to delete the key",
		},
		{
			"SET n 9 EXAT 3600",
			"-ERR invalid expire time in 'set' command: the time is in 1970; check its unit, " +
				"or use DEL to delete the key",
		},
		{"GET n", "$8"},
		{"GETEX n EX 100", "$8"}, {"TTL n", ":100"}, {"GETEX n PERSIST", "$8"}, {"TTL n", ":-1"}, {"GETEX n", "$8"},
		{"GETEX n KEEP", "-" + errSyntax},
		{"EXPIRE n -1", ":1"}, {"EXISTS n", ":0"}, {"EXPIRE n 10", ":0"},
		{"HINCRBY note:7 views 3", ":3"}, {"HGET note:7 views", "$3"}, {"HGET note:7 shares", "nil"},
		{"HGET note:7 nosuch", "nil"},
		{"HINCRBY note:7 nosuch 1", "-ERR unknown metric for vertex type note"}, {"HSET note:7 views 5 shares 1", ":1"},
		{"HSET note:7 views", "-ERR wrong number of arguments for 'hset' command"},
		{"HMGET note:7 views nosuch replies shares", "[$5 nil nil $1]"},
		{"HGETALL note:7", "[$views $5 $shares $1]"}, {"HKEYS note:7", "[$views $shares]"}, {"HVALS note:7", "[$5 $1]"},
		{"HLEN note:7", ":2"},
		{"HEXISTS note:7 views", ":1"}, {"HEXISTS note:7 replies", ":0"}, {"HSETNX note:7 views 9", ":0"},
		{"HMSET note:7 replies 2", "+OK"},
		{"HDEL note:7 replies nosuch", ":1"}, {"HDEL note:7 replies", ":0"}, {"TYPE note:7", "+hash"},
		{"EXISTS note:7 note:8", ":1"}, {"TTL note:7", ":-1"}, {"TTL note:8", ":-2"},
		{"HINCRBY note:7 views 9223372036854775807", "-" + errOverflow},
		{"HINCRBY user:1 likes_received 1", "-ERR likes_received is derived from edges and cannot be written"},
		{"HGET user:1 likes_received", "nil"},
		{"DEL note:7 note:8", ":1"}, {"HGETALL note:7", "[]"}, {"TYPE note:7", "+none"},
		{"GET note:7", "nil"}, {"INCR note:7", ":1"}, {"SET note:7 1", "+OK"},
		{"INCR note:07", ":1"}, {"INCR note:x", ":1"}, {"INCR nosuch:7", ":1"}, {"INCR note:0", ":1"},
		{"INCR note:18446744073709551615", ":1"},
		{"HINCRBY note:0 views 2", ":2"}, {"HGET note:0 views", "$2"}, {"HSET note:00 views 1", "-" + errNoVertex},
		{"HGET note:07 views", "-" + errWrongType}, {"HSET plain views 1", "-" + errNoVertex},
		{"HGET plain views", "nil"}, {"HGETALL plain", "[]"}, {"HLEN plain", ":0"},
		{"HMGET plain a b", "[nil nil]"}, {"HDEL plain a", ":0"},
		{"NOSUCH a b", "-ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' "},
		{"GET", "-ERR wrong number of arguments for 'get' command"},
		{"AUTH x", "-" + errNoPassword}, {"AUTH default x", "+OK"}, {"AUTH someone x", "-" + errWrongPass},
		{"DBSIZE", "-ERR DBSIZE is not supported: Liana does not count its keys"},
		{"EVAL s 0", "-ERR EVAL is not supported: Liana does not run scripts"},
		{"eval_ro s 0", "-ERR EVAL_RO is not supported: Liana does not run scripts"},
		{"EVALSHA s 0", "-ERR EVALSHA is not supported: Liana does not run scripts"},
		{"EVALSHA_RO s 0", "-ERR EVALSHA_RO is not supported: Liana does not run scripts"},
		{"SCRIPT LOAD s", "-ERR SCRIPT is not supported: Liana does not run scripts"},
		{"CONFIG GET save", "[$save $]"}, {"CONFIG GET append*", "[$appendfsync $always $appendonly $yes]"},
		{"CONFIG SET save x", "-ERR CONFIG SET is not supported: change the lianad configuration instead"},
		{"CONFIG NO", "-ERR unknown subcommand 'NO'. Try CONFIG HELP."},
		{"CLIENT NO", "-ERR unknown subcommand 'NO'. Try CLIENT HELP."},
		{"CLIENT GETNAME", "nil"}, {"CLIENT SETNAME me", "+OK"}, {"CLIENT GETNAME", "$me"},
		{"CLIENT SETINFO LIB-NAME x", "+OK"}, {"CLIENT ID", ":1"},
		{"CLIENT ID x", "-ERR wrong number of arguments for 'client|id' command"},
		{"CLIENT SETNAME " + strings.Repeat("x", 513), "-ERR Client names cannot be longer than 512 bytes"},
		{"HELLO 2 SETNAME " + strings.Repeat("x", 513), "-ERR Client names cannot be longer than 512 bytes"},
		{"CLIENT GETNAME", "$me"},
		{"COMMAND COUNT", fmt.Sprintf(":%d", len(commandSpecs()))},
		{"COMMAND INFO get nosuch", "[[$get :2 [+readonly +fast] :1 :1 :1 [] [] [] []] nil]"},
		{"RESET", "+RESET"}, {"CLIENT GETNAME", "nil"},
	} {
		if got := c.doLine(s.line); got != s.want {
			t.Errorf("%s: got %s, want %s", s.line, got, s.want)
		}
	}
	if got := c.do("INFO"); !strings.Contains(got, "redis_version:7.0.0\r\n") ||
		!strings.Contains(got, "cmdstat_incr:calls=") {
		t.Errorf("INFO: %s", got)
	}
	if got := c.do("INFO", "replication"); got != "$# Replication\r\nrole:master\r\nconnected_slaves:0\r\n" {
		t.Errorf("INFO replication: %q", got)
	}
	if got := c.do("CLIENT", "LIST"); !strings.Contains(got, "id=1 ") {
		t.Errorf("CLIENT LIST: %s", got)
	}
	for _, key := range []string{"", strings.Repeat("k", graph.MaxCounterKey+1)} {
		if got := c.do("INCR", key); got != "-"+errKey {
			t.Errorf("key of %d bytes: got %s, want an invalid key error", len(key), got)
		}
	}
	if got := c.do("QUIT"); got != "+OK" {
		t.Errorf("QUIT: %s", got)
	}
	c.expectClosed()
}

// After HELLO 3, replies use RESP3 maps, nulls and verbatim strings.
func TestHello(t *testing.T) {
	r := newTestServer(t, nil)
	c := r.dial()
	hello := "$server $redis $version $7.0.0 $proto :%d $id :1 $mode $standalone $role $master $modules []"
	for _, s := range []struct{ line, want string }{
		{"HELLO", "[" + fmt.Sprintf(hello, 2) + "]"},
		{"HELLO 4", "-NOPROTO unsupported protocol version"},
		{"HELLO x", "-ERR Protocol version is not an integer or out of range"},
		{"HELLO 3 AUTH bad x", "-" + errWrongPass}, {"HELLO 3 WHAT", "-ERR Syntax error in HELLO option 'WHAT'"},
		{"HELLO 3 AUTH default x SETNAME me", "{" + fmt.Sprintf(hello, 3) + "}"}, {"CLIENT GETNAME", "$me"},
		{"HSET note:1 views 2", ":1"}, {"HGETALL note:1", "{$views $2}"}, {"GET none", "nil"},
		{"CONFIG GET save", "{$save $}"}, {"INFO cluster", "=txt:# Cluster\r\ncluster_enabled:0\r\n"},
		{"HELLO 2", "[" + fmt.Sprintf(hello, 2) + "]"}, {"HGETALL note:1", "[$views $2]"},
	} {
		if got := c.doLine(s.line); got != s.want {
			t.Errorf("%s: got %s, want %s", s.line, got, s.want)
		}
	}
	c.send(encodeCommand("HELLO", "3") + encodeCommand("GET", "none"))
	c.reply()
	if b, _ := c.in.Peek(3); string(b) != "_\r\n" {
		t.Errorf("missing key: got %q, want a RESP3 null", b)
	}
}

func TestPipelineBatchesWrites(t *testing.T) {
	r := newTestServer(t, nil)
	c := r.dial()
	c.do("SET", "k", "10")
	r.backend.withLock(func() { r.backend.calls, r.backend.reads, r.backend.tokens = nil, 0, nil })
	c.send(encodeCommand("GET", "k") + encodeCommand("GET", "x") + encodeCommand("INCR", "k") + encodeCommand("GET",
		"k") + encodeCommand("INCR", "x") + encodeCommand("MGET", "k", "x") +
		encodeCommand("DEL", "x") + encodeCommand("GET", "x") + encodeCommand("GET", "k"))
	var got []string
	for range 9 {
		got = append(got, c.reply())
	}
	if want := "$10 nil :11 $11 :1 [$11 $1] :1 nil $11"; strings.Join(got, " ") != want {
		t.Errorf("replies %q, want %q", got, want)
	}
	// The leading and trailing reads use Lookup. Reads between writes use EditCounters.
	if len(r.backend.calls) != 1 || len(r.backend.calls[0]) != 6 || r.backend.reads != 2 {
		t.Errorf("got %d write calls and %d read calls, want 1 (with 6 edits) and 2: %v",
			len(r.backend.calls), r.backend.reads, r.backend.calls)
	}
	// The trailing read carries a token that covers the pipeline's writes.
	if first, last := r.backend.tokens[0], r.backend.tokens[1]; first == "" || last == "" || first == last {
		t.Errorf("got tokens %q, want two different non-empty tokens", r.backend.tokens)
	}
	tok, err := graph.ParseToken(r.backend.tokens[1])
	if err != nil || len(tok.Seen) != 2 {
		t.Errorf("got token %+v, %v; want 2 slots", tok, err)
	}
}

// The test pipelines 10,000 INCR commands, both inline and as arrays, in fragments of 1 to 7 bytes.
func TestFragmentedPipeline(t *testing.T) {
	const n = 10_000
	rnd := rand.New(rand.NewSource(34))
	var all strings.Builder
	for range n {
		switch rnd.Intn(4) {
		case 0:
			all.WriteString("INCR {case}34\r\n")
		case 1:
			all.WriteString("\r\n  incr \"{case}\\x334\"\n")
		case 2:
			all.WriteString("*0\r\n*-1\r\n" + encodeCommand("iNcR", "{case}34"))
		default:
			all.WriteString(encodeCommand("INCR", "{case}34"))
		}
	}
	r := newTestServer(t, nil)
	c := r.dial()
	go func() {
		for rest := all.String(); rest != ""; {
			k := min(len(rest), 1+rnd.Intn(7))
			if _, err := c.net.Write([]byte(rest[:k])); err != nil {
				return
			}
			rest = rest[k:]
		}
	}()
	for i := range n {
		if got := c.reply(); got != fmt.Sprintf(":%d", i+1) {
			t.Fatalf("reply %d: %s", i+1, got)
		}
	}
	for _, key := range []string{
		"a\r\nb", "\x00\xff", "{x}", "\u00e9", "e\u0301", "user1", "user10", strings.Repeat("\n", 500),
	} {
		if got := c.do("INCR", key); got != ":1" {
			t.Errorf("key %q: %s", key, got)
		}
		if got := c.do("GET", key); got != "$1" {
			t.Errorf("key %q: %s", key, got)
		}
	}
}

func TestTransactions(t *testing.T) { runWithFrozenClock(t, testTransactions) }

func testTransactions(t *testing.T, r *testServer, c *client) {
	for _, s := range []struct{ line, want string }{
		{"EXEC", "-ERR EXEC without MULTI"}, {"DISCARD", "-ERR DISCARD without MULTI"},
		{"WATCH a", "-ERR WATCH is not supported: use SET NX or XX, or a transaction on one key"}, {"UNWATCH", "+OK"},
		{"MULTI", "+OK"}, {"MULTI", "-ERR MULTI calls can not be nested"}, {"INCR k", "+QUEUED"},
		{"EXPIRE k 100", "+QUEUED"}, {"GET k", "+QUEUED"}, {"PING", "+QUEUED"},
		{"EXEC", "[:1 :1 $1 +PONG]"}, {"TTL k", ":100"},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"},
		{"NOSUCH", "-ERR unknown command 'NOSUCH', with args beginning with: "}, {"EXEC", "-" + errExecAbort},
		{"GET k", "$1"},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"}, {"INCR k x", "-ERR wrong number of arguments for 'incr' command"},
		{"EXEC", "-" + errExecAbort},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"}, {"DISCARD", "+OK"}, {"GET k", "$1"},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"}, {"INCR k2", "+QUEUED"}, {"EXEC", "-" + errCrossSlot},
		{"MGET k k2", "[$1 nil]"},
		{"MULTI", "+OK"}, {"INCR k", "+QUEUED"}, {"SET k x", "+QUEUED"}, {"INCR k", "+QUEUED"},
		{"EXEC", "[:2 -" + errInteger + " :3]"},
		{"MULTI", "+OK"}, {"WATCH k", "-ERR WATCH inside MULTI is not allowed"}, {"EXEC", "[]"},
		{"MULTI", "+OK"}, {"RESET", "+RESET"}, {"EXEC", "-ERR EXEC without MULTI"},
	} {
		if got := c.doLine(s.line); got != s.want {
			t.Errorf("%s: got %s, want %s", s.line, got, s.want)
		}
	}
	r.backend.withLock(func() { r.backend.calls = nil })
	c.send(encodeCommand("INCR", "other") + encodeCommand("MULTI") + encodeCommand("GET",
		"k") + encodeCommand("EXEC") + encodeCommand("GET", "k"))
	for range 5 {
		c.reply()
	}
	if len(r.backend.calls) != 1 || len(r.backend.calls[0]) != 2 {
		t.Errorf("got write calls %v, want one that includes the read-only transaction", r.backend.calls)
	}
}

func TestWriteErrors(t *testing.T) {
	r := newTestServer(t, nil)
	c := r.dial()
	r.backend.withLock(func() {
		r.backend.onEdit = func(es []graph.CounterEdit) ([]graph.EditResult, error) {
			out := make([]graph.EditResult, len(es))
			for i, e := range es {
				switch e.Counter.Key {
				case "unknown":
					out[i].Err = errInjected
				case "refused":
					return nil, graph.ErrUnreachable
				case "unreachable":
					out[i].Err = graph.ErrUnreachable
				case "capped":
					out[i].Outcome = counter.Capped
				default:
					out[i].EditResult = counter.EditResult{Value: 1, Outcome: counter.Applied, Changed: true}
				}
			}
			return out, nil
		}
	})
	// If several keys fail, an unknown outcome takes precedence.
	for line, want := range map[string]string{
		"INCR unknown": "-UNKNOWNOUTCOME injected", "MSET a 1 unreachable 2 unknown 3 b 4": "-UNKNOWNOUTCOME injected",
		"DEL a unreachable": "-REFUSED " + graph.ErrUnreachable.Error(),
		"INCR refused":      "-TRYAGAIN " + graph.ErrUnreachable.Error(),
		"INCR capped":       "-" + errBounds, "INCR fine": ":1",
	} {
		if got := c.doLine(line); got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
	c.send(encodeCommand("INCR", "a") + encodeCommand("INCR", "unknown") + encodeCommand("INCR", "b"))
	got := []string{c.reply(), c.reply(), c.reply()}
	if !slices.Equal(got, []string{":1", "-UNKNOWNOUTCOME injected", ":1"}) {
		t.Errorf("unexpected pipeline replies: %q", got)
	}
}

// Clients resend a whole pipeline if its first reply is TRYAGAIN.
func TestPartlyRejectedPipelineIsNotRetryable(t *testing.T) {
	r := newTestServer(t, nil)
	applied := map[string]int64{}
	r.backend.withLock(func() {
		r.backend.onEdit = func(es []graph.CounterEdit) ([]graph.EditResult, error) {
			out := make([]graph.EditResult, len(es))
			for i := range es {
				if key := es[i].Counter.Key; key == "unreachable" {
					out[i].Err = graph.ErrUnreachable
				} else {
					applied[key]++
					out[i].EditResult = counter.EditResult{Value: applied[key], Outcome: counter.Applied, Changed: true}
				}
			}
			return out, nil
		}
	})
	c := r.dial()
	c.send("INCR unreachable\r\nINCR here\r\n")
	if got := c.reply(); !strings.HasPrefix(got, "-REFUSED ") {
		t.Errorf("rejected command in a pipeline: got %s, want REFUSED", got)
	}
	if got := c.reply(); got != ":1" {
		t.Errorf("second command: got %s, want :1", got)
	}
	if got := c.doLine("INCR unreachable"); !strings.HasPrefix(got, "-TRYAGAIN ") {
		t.Errorf("single rejected command: got %s, want TRYAGAIN", got)
	}
}

// An unknown outcome must not use an error prefix that clients retry automatically.
func TestUnknownOutcomeIsNotRetryable(t *testing.T) {
	for _, p := range []string{
		"LOADING", "READONLY", "CLUSTERDOWN", "TRYAGAIN", "MASTERDOWN", "MOVED", "ASK", "BUSY", "ERR", "NOREPLICAS",
	} {
		if strings.HasPrefix(UnknownOutcome, p) {
			t.Errorf("%s begins with %s", UnknownOutcome, p)
		}
	}
}

func TestConsistencyToken(t *testing.T) {
	r := newTestServer(t, nil)
	a, b := r.dial(), r.dial()
	a.do("INCR", "k")
	token := strings.TrimPrefix(a.do("LIANA.TOKEN"), "$")
	if got := b.do("LIANA.TOKEN", token); got != "+OK" {
		t.Fatal(got)
	}
	r.backend.withLock(func() { r.backend.tokens = nil })
	b.do("GET", "k")
	b.do("GET", "elsewhere")
	own, _ := graph.ParseToken(token)
	seen, err := graph.ParseToken(r.backend.tokens[0])
	if err != nil || fmt.Sprint(seen.Seen) != fmt.Sprint(own.Seen) || r.backend.tokens[1] != "" {
		t.Errorf("reads used tokens %q, want %v and an empty one", r.backend.tokens, own.Seen)
	}
	if got := b.do("LIANA.TOKEN", token+"x"); !strings.HasPrefix(got, "-ERR") {
		t.Error(got)
	}

	// The positions of another cluster may never be reached here.
	other := graph.Token{Cluster: own.Cluster + 1, Seen: []graph.SlotPosition{{Slot: own.Seen[0].Slot, Position: 99}}}
	if got := b.do("LIANA.TOKEN", other.Encode()); got != "+OK" {
		t.Errorf("token from another cluster: got %s, want +OK", got)
	}
	if got := b.do("LIANA.TOKEN"); got != "$"+token {
		t.Errorf("the session has the token %s, want %s as before", got, token)
	}
}

func TestStartingServerReturnsLoading(t *testing.T) {
	r := newTestServer(t, nil)
	r.starting = true
	c := r.dial()
	if got := c.do("INCR", "k"); got != "-LOADING Liana is loading the dataset in memory" {
		t.Fatal(got)
	}
	r.starting = false
	if got := c.do("INCR", "k"); got != ":1" {
		t.Fatal(got)
	}
}

func TestPanicClosesOnlyItsConnection(t *testing.T) {
	r := newTestServer(t, nil)
	c, other := r.dial(), r.dial()
	r.backend.withLock(func() {
		r.backend.onEdit = func([]graph.CounterEdit) ([]graph.EditResult, error) { panic("injected") }
	})
	c.send(encodeCommand("INCR", "k"))
	c.expectClosed()
	r.backend.withLock(func() { r.backend.onEdit = nil })
	if got := other.do("INCR", "k"); got != ":1" {
		t.Fatal(got)
	}
	if f := r.Stats(); f.Panics != 1 {
		t.Errorf("unexpected stats: %+v", f)
	}
}

// Stop must reply to running commands, because a client that only sees a disconnect may retry them.
func TestStopWaitsForRunningCommands(t *testing.T) {
	r := newTestServer(t, nil)
	c, idle := r.dial(), r.dial()
	idle.do("PING")
	entered, release := make(chan struct{}), make(chan struct{})
	r.backend.withLock(func() {
		r.backend.onEdit = func(es []graph.CounterEdit) ([]graph.EditResult, error) {
			close(entered)
			<-release
			return []graph.EditResult{{EditResult: counter.EditResult{Value: 5, Outcome: counter.Applied}}}, nil
		}
	})
	c.send(encodeCommand("INCR", "k"))
	<-entered
	stopped := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		stopped <- r.Stop(ctx)
	}()
	idle.expectClosed()
	close(release)
	if got := c.reply(); got != ":5" {
		t.Fatal(got)
	}
	c.expectClosed()
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if _, err := net.Dial("tcp", r.Addr()); err == nil {
		t.Error("the server accepts connections after Stop")
	}
}

func TestValidateNamesInvalidField(t *testing.T) {
	for field, change := range map[string]func(*Config){
		"resp.max_connections":   func(c *Config) { c.MaxConnections = 0 },
		"resp.max_command_bytes": func(c *Config) { c.MaxCommandBytes = 1 },
		"resp.max_buffer_bytes":  func(c *Config) { c.MaxBufferBytes = 1 },
		"resp.idle_timeout":      func(c *Config) { c.IdleTimeout = -1 },
		"resp.request_timeout":   func(c *Config) { c.RequestTimeout = 0 },
	} {
		cfg := Defaults()
		change(&cfg)
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("error %v does not name %s", err, field)
		}
	}
}

func TestCommandsAreDocumented(t *testing.T) {
	b, err := os.ReadFile("../../../docs/resp.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range commandSpecs() {
		if len(r.name) > maxCommandNameLen {
			t.Errorf("%s is longer than maxCommandNameLen", r.name)
		}
		if !strings.Contains(string(b), "`"+strings.ToUpper(r.name)+"`") {
			t.Errorf("docs/resp.md does not mention `%s`", strings.ToUpper(r.name))
		}
	}
}
