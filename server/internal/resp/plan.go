package resp

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/server/auth"
)

// planner translates Redis commands into a batch of counter operations (edits), and the replies to
// render from their results.
type planner struct {
	conn   *conn
	batch  *batch
	schema *graph.Schema
	now    int64 // Unix microseconds
	quit   bool  // set by QUIT; later commands are ignored
	cmd    *command
	from   int // index of the current command's first edit
}

// addReply queues the reply to the current command. After the batch runs, render receives the
// results of the command's counter operations.
func (p *planner) addReply(render replyFunc) *pendingReply {
	p.batch.replies = append(p.batch.replies,
		pendingReply{cmd: p.cmd, from: p.from, to: len(p.batch.edits), render: render})
	return &p.batch.replies[len(p.batch.replies)-1]
}

// fail removes the current command's operations from the batch and queues an error reply.
func (p *planner) fail(errText string) {
	p.batch.truncate(len(p.batch.replies), p.from)
	p.addReply(replyError).text = errText
	if p.conn.tx.open {
		p.conn.tx.aborted = true
	}
}

func replyError(c *conn, s *pendingReply, _ []graph.EditResult) { c.w.error(s.text) }
func replyOK(c *conn, _ *pendingReply, _ []graph.EditResult)    { c.w.ok() }
func replyEmpty(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.arrayHeader(0) }
func replyZero(c *conn, _ *pendingReply, _ []graph.EditResult)  { c.w.int(0) }

// plan validates and authorizes one command and adds it to the batch. The argument bytes stay valid
// until the batch is finished.
func (p *planner) plan(args [][]byte) {
	p.from = len(p.batch.edits)
	p.cmd = p.conn.server.commands.find(args[0])
	if p.cmd == nil {
		p.cmd = p.conn.server.commands.unknown
		p.fail(unknownCommandError(args))
		return
	}
	if !matchesArity(p.cmd.arity, len(args)) {
		p.fail(arityError(p.cmd.name))
		return
	}

	if errText := p.conn.authorize(p.cmd); errText != "" {
		p.fail(errText)
		if name := p.cmd.name; name == "exec" || name == "discard" {
			p.conn.tx = transaction{} // End the transaction as Redis does, or later commands stay queued.
		}
		p.audit(args)
		return
	}

	if p.conn.tx.open && !p.cmd.immediate {
		p.enqueue(args)
		return
	}

	p.cmd.plan(p, args)
	p.audit(args)
}

// audit writes the current command to the audit log if it requires the admin role. It includes only
// the first two arguments, because later ones may be secrets.
func (p *planner) audit(args [][]byte) {
	if p.cmd.role != auth.Admin || p.conn.caller == nil {
		return
	}
	request := string(truncate(bytes.Join(args[1:min(3, len(args))], []byte(" ")), maxEcho))
	p.conn.server.host.Audit(p.conn.caller, p.conn.net.RemoteAddr(), p.cmd.name, request,
		p.batch.replies[len(p.batch.replies)-1].text)
}

// planQueued adds a command queued by MULTI to the batch. The command is already validated and authorized.
func (p *planner) planQueued(args [][]byte) {
	p.from = len(p.batch.edits)
	p.cmd = p.conn.server.commands.find(args[0])
	p.cmd.plan(p, args)
	p.audit(args)
}

func arityError(name string) string {
	return "ERR wrong number of arguments for '" + name + "' command"
}

// maxEcho limits the bytes of client input that are quoted in an error message, as in Redis.
const maxEcho = 128

func unknownCommandError(args [][]byte) string {
	// Redisson takes "ERR unknown command" for the reply of an old server, and sends its script again forever.
	switch name := lower(truncate(args[0], maxEcho)); name {
	case "eval", "eval_ro", "evalsha", "evalsha_ro", "script":
		return "ERR " + strings.ToUpper(name) + " is not supported: Liana does not run scripts"
	}

	var b strings.Builder
	fmt.Fprintf(&b, "ERR unknown command '%s', with args beginning with: ", truncate(args[0], maxEcho))
	for left, i := maxEcho, 1; i < len(args) && left > 0; i++ {
		word := truncate(args[i], left)
		fmt.Fprintf(&b, "'%s' ", word)
		left -= len(word) + 3
	}
	return b.String()
}

func truncate(b []byte, n int) []byte { return b[:min(len(b), n)] }

// renderReply writes one reply and updates the command's stats.
func (c *conn) renderReply(s *pendingReply) {
	res := c.batch.results[s.from:s.to]
	before := c.w.errorCount
	if errText := c.resultError(c.batch.edits[s.from:s.to], res); errText != "" {
		c.w.error(errText)
	} else {
		s.render(c, s, res)
	}
	s.cmd.calls.Add(1)
	if c.w.errorCount != before {
		s.cmd.errors.Add(1)
	}
}

// resultError returns the error reply if any operation failed, or "". An UnknownOutcome error takes
// precedence over others.
func (c *conn) resultError(edits []graph.CounterEdit, res []graph.EditResult) string {
	errText := ""
	for i := range res {
		switch err := res[i].Err; {
		case errors.Is(err, graph.ErrOverflow) && edits[i].Kind == counter.Add:
			errText = errOverflow
		case err != nil:
			if errText = c.server.host.FormatError(err); strings.HasPrefix(errText, UnknownOutcome) {
				return errText
			}
		case res[i].Outcome == counter.Capped:
			errText = errBounds
		}
	}
	return errText
}

func equalFold(b []byte, word string) bool { return strings.EqualFold(string(b), word) }

func lower(b []byte) string { return string(bytes.ToLower(b)) }
