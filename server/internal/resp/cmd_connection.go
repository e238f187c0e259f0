package resp

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
)

// redisVersion is the Redis version that the server emulates.
const redisVersion = "7.0.0"

func planPing(p *planner, args [][]byte) {
	switch len(args) {
	case 1:
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.simple("PONG") })
	case 2:
		planEcho(p, args)
	default:
		p.fail(arityError("ping"))
	}
}

func planEcho(p *planner, args [][]byte) { p.addReply(replyArg).args = slices.Clone(args[1:]) }

func replyArg(c *conn, s *pendingReply, _ []graph.EditResult) { c.w.bulk(s.args[0]) }

func (c *conn) writeHello() {
	c.w.mapHeader(7)
	c.w.bulkString("server")
	c.w.bulkString("redis")
	c.w.bulkString("version")
	c.w.bulkString(redisVersion)
	c.w.bulkString("proto")
	c.w.int(c.proto())
	c.w.bulkString("id")
	c.w.int(int64(c.id))
	c.w.bulkString("mode")
	c.w.bulkString("standalone")
	c.w.bulkString("role")
	c.w.bulkString("master")
	c.w.bulkString("modules")
	c.w.arrayHeader(0)
}

func (c *conn) proto() int64 {
	if c.w.resp3 {
		return 3
	}
	return 2
}

func planSelect(p *planner, args [][]byte) {
	n, ok := parseInt64(args[1])
	switch {
	case !ok:
		p.fail(errInteger)
	case n != 0:
		p.fail("ERR DB index is out of range")
	default:
		p.addReply(replyOK)
	}
}

func planDBSize(p *planner, _ [][]byte) {
	p.fail("ERR DBSIZE is not supported: Liana does not count its keys")
}

func planQuit(p *planner, _ [][]byte) {
	p.quit = true
	p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) {
		c.w.ok()
		c.quit = true
	})
}

func planReset(p *planner, _ [][]byte) {
	p.conn.tx = transaction{}
	p.setMaxStaleness(0)
	p.conn.clearCaller()
	_ = p.conn.checkAuthenticated() // succeeds if no API key is required
	p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) {
		c.w.resp3 = false
		empty := ""
		c.name.Store(&empty)
		c.w.simple("RESET")
	})
}

// planToken handles LIANA.TOKEN [token]. It returns the connection's consistency token, or merges
// the given token into it.
func planToken(p *planner, args [][]byte) {
	switch len(args) {
	case 1:
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) {
			t := c.session.Token()
			c.server.host.Issuer().Stamp(t, c.batch.schema)
			c.w.bulkString(t.Encode())
		})

	case 2:
		// Merge the token before the batch is executed, so that it applies to later reads in the batch.
		if err := p.joinToken(string(args[1])); err != nil {
			p.fail(p.conn.server.host.FormatError(err))
			return
		}
		p.addReply(replyOK)

	default:
		p.fail(arityError("liana.token"))
	}
}

// planMaxStaleness handles LIANA.STALENESS milliseconds. A limit other than 0 lets caches and followers serve reads.
// See graph.ReadOptions.MaxStaleness.
func planMaxStaleness(p *planner, args [][]byte) {
	millis, err := strconv.ParseInt(string(args[1]), 10, 64)
	if err != nil {
		p.fail(errInteger)
		return
	}

	limit, err := graph.ParseMaxStaleness("milliseconds", millis)
	if err != nil {
		p.fail(p.conn.server.host.FormatError(err))
		return
	}

	p.setMaxStaleness(limit)
	p.addReply(replyOK)
}

// setMaxStaleness changes the limit of the connection. A batch has only one, so it keeps the stricter limit if it
// already has operations.
func (p *planner) setMaxStaleness(limit time.Duration) {
	p.conn.maxStaleness = limit
	if len(p.batch.edits) == 0 || limit < p.batch.maxStaleness {
		p.batch.maxStaleness = limit
	}
}

// joinToken merges a token into the session, and ensures that later commands use the schema that it requires.
func (p *planner) joinToken(text string) error {
	c := p.conn
	t, err := c.server.host.Issuer().Parse(text)
	if t == nil {
		return err
	}

	c.session.Join(t)
	if t.SchemaVersion <= p.schema.Version {
		return nil
	}

	backend := c.server.host.Backend()
	if err := graph.RequireTokenSchema(c.timeout.get(c.server.ctx, time.Now()), backend, t); err != nil {
		return err
	}
	if len(p.batch.edits) > 0 {
		return graph.ErrSchemaChanged // A batch has one schema, and earlier commands have used the old one.
	}

	p.schema = backend.Schema()
	p.batch.schema = p.schema
	return nil
}

// maxClientName limits the bytes in a connection name, and so the size of CLIENT LIST.
const maxClientName = 512

func checkClientName(name string) (errText string) {
	switch {
	case len(name) > maxClientName:
		return fmt.Sprintf("ERR Client names cannot be longer than %d bytes", maxClientName)
	case strings.ContainsFunc(name, func(r rune) bool { return r < '!' || r > '~' }):
		return "ERR Client names cannot contain spaces, newlines or special characters."
	}
	return ""
}

func planClient(p *planner, args [][]byte) {
	sub := lower(truncate(args[1], maxEcho))
	arity, known := map[string]int{
		"id":       2,
		"getname":  2,
		"setname":  3,
		"setinfo":  4,
		"info":     2,
		"list":     -2,
		"no-evict": 3,
		"no-touch": 3,
	}[sub]
	if !known {
		p.fail("ERR unknown subcommand '" + string(truncate(args[1], maxEcho)) + "'. Try CLIENT HELP.")
		return
	}
	if !matchesArity(arity, len(args)) {
		p.fail(arityError("client|" + sub))
		return
	}

	switch sub {
	case "id":
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.int(int64(c.id)) })
	case "getname":
		p.addReply(replyName)
	case "setname":
		name := string(args[2])
		if errText := checkClientName(name); errText != "" {
			p.fail(errText)
			return
		}
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) {
			c.name.Store(&name)
			c.w.ok()
		})
	case "info":
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.verbatim(c.clientInfo()) })
	case "list":
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.verbatim(c.server.clientList()) })
	default: // SETINFO, NO-EVICT and NO-TOUCH are accepted and ignored
		p.addReply(replyOK)
	}
}

func replyName(c *conn, _ *pendingReply, _ []graph.EditResult) {
	if name := *c.name.Load(); name != "" {
		c.w.bulkString(name)
		return
	}
	c.w.null()
}

// clientInfo returns the connection's line in CLIENT INFO and CLIENT LIST.
func (c *conn) clientInfo() string {
	now := time.Now()
	return fmt.Sprintf("id=%d addr=%s laddr=%s name=%s age=%d idle=%d flags=N db=0 cmds=%d\n",
		c.id, c.net.RemoteAddr(), c.net.LocalAddr(), *c.name.Load(), int(now.Sub(c.connectedAt).Seconds()),
		int(now.Sub(time.UnixMicro(c.lastSeen.Load())).Seconds()), c.commands.Load())
}

// settings returns the CONFIG GET values that client libraries and redis-benchmark request.
func (s *Server) settings() [][2]string {
	return [][2]string{
		{"appendfsync", "always"}, {"appendonly", "yes"}, {"databases", "1"}, {"maxmemory", "0"},
		{"maxclients", strconv.Itoa(s.cfg.MaxConnections)},
		{"proto-max-bulk-len", strconv.Itoa(s.cfg.MaxCommandBytes)}, {"save", ""},
		{"timeout", strconv.Itoa(int(s.cfg.IdleTimeout.Seconds()))},
	}
}

func planConfig(p *planner, args [][]byte) {
	sub := lower(truncate(args[1], maxEcho))
	switch {
	case sub == "get" && len(args) > 2:
		p.addReply(replyConfig).args = slices.Clone(args[2:])
	case sub == "get":
		p.fail(arityError("config|get"))
	case sub == "set" || sub == "rewrite" || sub == "resetstat":
		p.fail("ERR CONFIG " + strings.ToUpper(sub) + " is not supported: change the lianad configuration instead")
	default:
		p.fail("ERR unknown subcommand '" + string(truncate(args[1], maxEcho)) + "'. Try CONFIG HELP.")
	}
}

func replyConfig(c *conn, s *pendingReply, _ []graph.EditResult) {
	var found [][2]string
	for _, kv := range c.server.settings() {
		for _, pattern := range s.args {
			if ok, err := path.Match(lower(pattern), kv[0]); err == nil && ok {
				found = append(found, kv)
				break
			}
		}
	}
	c.w.mapHeader(len(found))
	for _, kv := range found {
		c.w.bulkString(kv[0])
		c.w.bulkString(kv[1])
	}
}
