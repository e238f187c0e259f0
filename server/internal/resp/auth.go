package resp

import (
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/connlimit"
)

// What a connection gets before anybody knows who it is: the arguments of AUTH and HELLO,
// and the time to send them.
const (
	strangerArgs  = 16
	strangerBytes = 4 << 10
	strangerTime  = 10 * time.Second
	// strangerOutput is how much of the replies is kept that it does not read.
	strangerOutput = 16 << 10
)

// forget makes a connection a stranger's. One that is a stranger's already gets no more time.
func (c *conn) forget() {
	if c.caller != nil || c.strange.IsZero() {
		c.caller, c.strange = nil, time.Now()
	}
	c.in.maxArgs, c.in.maxBytes = min(strangerArgs, c.server.cfg.MaxArgs), min(strangerBytes, c.server.cfg.MaxCommandBytes)
	c.out.max = strangerOutput
}

// welcome makes it a caller's.
func (c *conn) welcome(caller *auth.Caller) {
	if c.caller == nil {
		if limited := connlimit.From(c.net); limited != nil {
			limited.MarkAuthenticated()
		}
		c.in.maxArgs, c.in.maxBytes = c.server.cfg.MaxArgs, c.server.cfg.MaxCommandBytes
		c.out.max = c.server.cfg.MaxOutputBytes
		_ = c.net.SetReadDeadline(time.Time{}) // the next read sets its own
		c.renewed, c.heard = time.Time{}, true
	}
	c.caller = caller
}

// Who a connection is, and what it may do. There is one user, default, whose passwords are
// the API keys of the cluster.
const (
	errNoAuth     = "NOAUTH Authentication required."
	errNoHello    = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
	errNoPassword = "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?"
	errWrongPass  = "WRONGPASS invalid username-password pair or user is disabled."
)

// login takes the secret of AUTH and HELLO; text is the error where it fits nobody. Now:
// commands that follow in the same batch are the new caller's.
func (c *conn) login(user, secret []byte) (text string) {
	caller, err := c.server.host.Authenticator.Authenticate(string(secret), c.isLocal)
	switch {
	case string(user) != "default", errors.Is(err, auth.ErrInvalidKey), errors.Is(err, auth.ErrMissingKey):
		c.server.host.OnAuthFailure(c.net.RemoteAddr())
		return errWrongPass
	case err != nil:
		return c.server.host.FormatError(err)
	}
	c.welcome(caller)
	return ""
}

func (c *conn) isLocal() bool { return auth.IsLocal(c.net.RemoteAddr(), c.net.LocalAddr()) }

// known returns why nobody knows who the connection is, "" where somebody does.
func (c *conn) known() (text string) {
	if c.caller != nil && c.caller.CheckActive() == nil {
		return ""
	}
	if c.caller != nil {
		c.forget()
	}
	caller, err := c.server.host.Authenticator.Authenticate("", c.isLocal)
	switch {
	case err == nil:
		c.welcome(caller)
	case errors.Is(err, auth.ErrMissingKey):
		return errNoAuth
	case err != nil:
		return c.server.host.FormatError(err)
	}
	return ""
}

// refuses returns why the connection may not do a command, "" where it may.
func (c *conn) refuses(cmd *command) (text string) {
	if cmd.open {
		return ""
	}
	if text := c.known(); text != "" {
		return text
	}
	// A key that is limited to edge types is good for none of these: they are about counters.
	if c.caller.CheckRole(cmd.role) != nil || c.caller.HasTypeRestriction() {
		return "NOPERM this user has no permissions to run the '" + cmd.name + "' command"
	}
	if err := c.caller.AdmitRequest(); err != nil {
		return c.server.host.FormatError(err)
	}
	return ""
}

func planAuth(p *planner, args [][]byte) {
	user, secret := []byte("default"), args[len(args)-1]
	switch {
	case len(args) > 3:
		p.fail(errSyntax)
		return
	case len(args) == 2 && p.c.server.host.Authenticator.AllowsAnonymous():
		p.fail(errNoPassword)
		return
	case len(args) == 3:
		user = args[1]
	}
	if text := p.c.login(user, secret); text != "" {
		p.fail(text)
		return
	}
	p.add(replyOK)
}

// planHello is HELLO [2|3 [AUTH user password] [SETNAME name]].
func planHello(p *planner, args [][]byte) {
	h, text := readHello(args)
	if text == "" && h.user != nil {
		text = p.c.login(h.user, h.secret)
	}
	if text == "" && p.c.known() != "" {
		text = errNoHello
	}
	if text != "" {
		p.fail(text)
		return
	}
	p.add(func(c *conn, _ *step, _ []graph.EditResult) {
		if h.version != 0 {
			c.w.three = h.version == 3
		}
		if h.name != nil {
			c.name.Store(h.name)
		}
		c.hello()
	})
}

// hello is what a HELLO says.
type hello struct {
	version      int64 // 0: as it is
	user, secret []byte
	name         *string
}

func readHello(args [][]byte) (h hello, wrong string) {
	if len(args) > 1 {
		v, ok := parseInt64(args[1])
		if !ok {
			return h, "ERR Protocol version is not an integer or out of range"
		}
		if h.version = v; v != 2 && v != 3 {
			return h, "NOPROTO unsupported protocol version"
		}
	}
	for i := 2; i < len(args); {
		switch {
		case is(args[i], "AUTH") && i+2 < len(args):
			h.user, h.secret = args[i+1], args[i+2]
			i += 3
		case is(args[i], "SETNAME") && i+1 < len(args):
			name := string(args[i+1])
			if text := wrongName(name); text != "" {
				return h, text
			}
			h.name = &name
			i += 2
		default:
			return h, "ERR Syntax error in HELLO option '" + string(echo(args[i], maxEcho)) + "'"
		}
	}
	return h, ""
}
