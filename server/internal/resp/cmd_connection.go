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

// Commands on the connection and the server.

// version is what of Redis the port answers like.
const version = "7.0.0"

func planPing(p *planner, args [][]byte) {
	switch len(args) {
	case 1:
		p.add(func(c *conn, _ *step, _ []graph.EditResult) { c.w.simple("PONG") })
	case 2:
		p.add(replyArg).args = slices.Clone(args[1:])
	default:
		p.fail(arityText("ping"))
	}
}

func planEcho(p *planner, args [][]byte) { p.add(replyArg).args = slices.Clone(args[1:]) }

func replyArg(c *conn, s *step, _ []graph.EditResult) { c.w.bulk(s.args[0]) }

func (c *conn) hello() {
	c.w.dict(7)
	c.w.text("server")
	c.w.text("redis")
	c.w.text("version")
	c.w.text(version)
	c.w.text("proto")
	c.w.int(c.proto())
	c.w.text("id")
	c.w.int(int64(c.id))
	c.w.text("mode")
	c.w.text("standalone")
	c.w.text("role")
	c.w.text("master")
	c.w.text("modules")
	c.w.array(0)
}

func (c *conn) proto() int64 {
	if c.w.three {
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
		p.add(replyOK)
	}
}

func planDBSize(p *planner, _ [][]byte) {
	p.fail("ERR DBSIZE is not supported: Liana does not count its keys")
}

func planQuit(p *planner, _ [][]byte) {
	p.last = true
	p.add(func(c *conn, _ *step, _ []graph.EditResult) {
		c.w.ok()
		c.quit = true
	})
}

func planReset(p *planner, _ [][]byte) {
	p.c.tx = transaction{}
	p.c.forget()
	_ = p.c.known() // who needs no key is no stranger
	p.add(func(c *conn, _ *step, _ []graph.EditResult) {
		c.w.three = false
		empty := ""
		c.name.Store(&empty)
		c.w.simple("RESET")
	})
}

// planToken is LIANA.TOKEN [token]: what the connection has seen, or what it has to see from
// now on.
func planToken(p *planner, args [][]byte) {
	switch len(args) {
	case 1:
		p.add(func(c *conn, _ *step, _ []graph.EditResult) { c.w.text(c.session.Token()) })
	case 2:
		// Now: reads that follow in the same batch have to respect it.
		if err := p.c.session.Join(string(args[1])); err != nil {
			p.fail(p.c.server.host.FormatError(err))
			return
		}
		p.add(replyOK)
	default:
		p.fail(arityText("liana.token"))
	}
}

// maxClientName bounds what a connection is called, in bytes: it is kept, and told with those of all others.
const maxClientName = 512

// wrongName returns why a connection cannot be called so, "" where it can.
func wrongName(name string) (text string) {
	switch {
	case len(name) > maxClientName:
		return fmt.Sprintf("ERR Client names cannot be longer than %d bytes", maxClientName)
	case strings.ContainsFunc(name, func(r rune) bool { return r < '!' || r > '~' }):
		return "ERR Client names cannot contain spaces, newlines or special characters."
	}
	return ""
}

func planClient(p *planner, args [][]byte) {
	sub := lower(echo(args[1], maxEcho))
	arity, known := map[string]int{
		"id": 2, "getname": 2, "setname": 3, "setinfo": 4, "info": 2, "list": -2, "no-evict": 3, "no-touch": 3,
	}[sub]
	if !known {
		p.fail("ERR unknown subcommand '" + string(echo(args[1], maxEcho)) + "'. Try CLIENT HELP.")
		return
	}
	if !(&command{arity: arity}).takes(len(args)) {
		p.fail(arityText("client|" + sub))
		return
	}
	switch sub {
	case "id":
		p.add(func(c *conn, _ *step, _ []graph.EditResult) { c.w.int(int64(c.id)) })
	case "getname":
		p.add(replyName)
	case "setname":
		name := string(args[2])
		if text := wrongName(name); text != "" {
			p.fail(text)
			return
		}
		p.add(func(c *conn, _ *step, _ []graph.EditResult) {
			c.name.Store(&name)
			c.w.ok()
		})
	case "info":
		p.add(func(c *conn, _ *step, _ []graph.EditResult) { c.w.verbatim(c.describe()) })
	case "list":
		p.add(func(c *conn, _ *step, _ []graph.EditResult) { c.w.verbatim(c.server.list()) })
	default: // what a library is called, and what is about evicting
		p.add(replyOK)
	}
}

func replyName(c *conn, _ *step, _ []graph.EditResult) {
	if name := *c.name.Load(); name != "" {
		c.w.text(name)
		return
	}
	c.w.null()
}

// describe is a connection as CLIENT INFO and LIST show it.
func (c *conn) describe() string {
	now := time.Now()
	return fmt.Sprintf("id=%d addr=%s laddr=%s name=%s age=%d idle=%d flags=N db=0 cmds=%d\n",
		c.id, c.net.RemoteAddr(), c.net.LocalAddr(), *c.name.Load(), int(now.Sub(c.since).Seconds()),
		int(now.Sub(time.UnixMicro(c.lastSeen.Load())).Seconds()), c.commands.Load())
}

// settings are what CONFIG GET tells: those that clients and redis-benchmark look at.
func (s *Server) settings() [][2]string {
	return [][2]string{
		{"appendfsync", "always"}, {"appendonly", "yes"}, {"databases", "1"}, {"maxmemory", "0"},
		{"maxclients", strconv.Itoa(s.cfg.MaxConnections)},
		{"proto-max-bulk-len", strconv.Itoa(s.cfg.MaxCommandBytes)}, {"save", ""},
		{"timeout", strconv.Itoa(int(s.cfg.IdleTimeout.Seconds()))},
	}
}

func planConfig(p *planner, args [][]byte) {
	sub := lower(echo(args[1], maxEcho))
	switch {
	case sub == "get" && len(args) > 2:
		p.add(replyConfig).args = slices.Clone(args[2:])
	case sub == "get":
		p.fail(arityText("config|get"))
	case sub == "set" || sub == "rewrite" || sub == "resetstat":
		p.fail("ERR CONFIG " + strings.ToUpper(sub) + " is not supported: settings are those of lianad")
	default:
		p.fail("ERR unknown subcommand '" + string(echo(args[1], maxEcho)) + "'. Try CONFIG HELP.")
	}
}

func replyConfig(c *conn, s *step, _ []graph.EditResult) {
	var found [][2]string
	for _, kv := range c.server.settings() {
		for _, pattern := range s.args {
			if ok, err := path.Match(lower(pattern), kv[0]); err == nil && ok {
				found = append(found, kv)
				break
			}
		}
	}
	c.w.dict(len(found))
	for _, kv := range found {
		c.w.text(kv[0])
		c.w.text(kv[1])
	}
}
