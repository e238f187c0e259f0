package resp

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/server/auth"
)

// planner turns commands into steps of a batch.
type planner struct {
	c      *conn
	b      *batch
	schema *graph.Schema
	now    int64 // µs
	last   bool  // nothing is executed after the command
	cmd    *command
	from   int // where the edits of the command begin
}

func newPlanner(c *conn, b *batch) planner {
	return planner{c: c, b: b, schema: b.schema, now: time.Now().UnixMicro()}
}

// add ends a command: its edits are there, reply makes its answer of their results.
func (p *planner) add(reply func(*conn, *step, []graph.EditResult)) *step {
	p.b.steps = append(p.b.steps, step{cmd: p.cmd, from: p.from, to: len(p.b.edits), reply: reply})
	return &p.b.steps[len(p.b.steps)-1]
}

// fail ends a command that is wrong. Nothing of it is executed.
func (p *planner) fail(text string) {
	p.b.cutBack(len(p.b.steps), p.from)
	p.add(replyError).text = text
	if p.c.tx.open {
		p.c.tx.spoiled = true
	}
}

func replyError(c *conn, s *step, _ []graph.EditResult) { c.w.error(s.text) }
func replyOK(c *conn, _ *step, _ []graph.EditResult)    { c.w.ok() }
func replyEmpty(c *conn, _ *step, _ []graph.EditResult) { c.w.array(0) }
func replyZero(c *conn, _ *step, _ []graph.EditResult)  { c.w.int(0) }

// command plans one command. The arguments are valid until the batch is done.
func (p *planner) command(args [][]byte) {
	p.from = len(p.b.edits)
	p.cmd = p.c.server.catalog.find(args[0])
	if p.cmd == nil {
		p.cmd = p.c.server.catalog.unknown
		p.fail(unknownText(args))
		return
	}
	if !p.cmd.takes(len(args)) {
		p.fail(arityText(p.cmd.name))
		return
	}
	if text := p.c.refuses(p.cmd); text != "" {
		p.fail(text)
		if name := p.cmd.name; name == "exec" || name == "discard" {
			p.c.tx = transaction{} // as Redis does: else what comes next would be queued, and never done
		}
		p.witness(args)
		return
	}
	if p.c.tx.open && !p.cmd.now {
		p.queue(args)
		return
	}
	p.cmd.plan(p, args)
	p.witness(args)
}

// witness has a command of an admin written down, once it is planned: with its first two
// arguments, as what comes behind them may be a secret.
func (p *planner) witness(args [][]byte) {
	if p.cmd.role != auth.Admin || p.c.caller == nil {
		return
	}
	request := string(echo(bytes.Join(args[1:min(3, len(args))], []byte(" ")), maxEcho))
	p.c.server.host.Audit(p.c.caller, p.c.net.RemoteAddr(), p.cmd.name, request, p.b.steps[len(p.b.steps)-1].text)
}

// again plans a command that was queued, and looked at then.
func (p *planner) again(args [][]byte) {
	p.from = len(p.b.edits)
	p.cmd = p.c.server.catalog.find(args[0])
	p.cmd.plan(p, args)
	p.witness(args)
}

func arityText(name string) string {
	return "ERR wrong number of arguments for '" + name + "' command"
}

// maxEcho bounds what of a wrong command an error repeats, as Redis does.
const maxEcho = 128

func unknownText(args [][]byte) string {
	var b strings.Builder
	fmt.Fprintf(&b, "ERR unknown command '%s', with args beginning with: ", echo(args[0], maxEcho))
	for left, i := maxEcho, 1; i < len(args) && left > 0; i++ {
		word := echo(args[i], left)
		fmt.Fprintf(&b, "'%s' ", word)
		left -= len(word) + 3
	}
	return b.String()
}

func echo(b []byte, n int) []byte { return b[:min(len(b), n)] }

// render writes the reply of a step.
func (c *conn) render(s *step) {
	res := c.b.results[s.from:s.to]
	before := c.w.errs
	if text := c.wrong(s, res); text != "" {
		c.w.error(text)
	} else {
		s.reply(c, s, res)
	}
	s.cmd.calls.Add(1)
	if c.w.errs != before {
		s.cmd.errors.Add(1)
	}
}

// wrong is the error of a step whose edits were not all made; an unknown outcome is told
// before all others.
func (c *conn) wrong(s *step, res []graph.EditResult) string {
	text := ""
	for i := range res {
		switch err := res[i].Err; {
		case errors.Is(err, graph.ErrOverflow):
			text = errOverflow
		case err != nil:
			if text = c.server.host.FormatError(err); strings.HasPrefix(text, UnknownOutcome) {
				return text
			}
		case res[i].Outcome == counter.Capped:
			text = errBounds
		}
	}
	return text
}

func is(b []byte, word string) bool { return strings.EqualFold(string(b), word) }

func lower(b []byte) string { return string(bytes.ToLower(b)) }
