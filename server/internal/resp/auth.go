package resp

import (
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/connlimit"
)

// These limits apply before authentication. They leave just enough room for AUTH and HELLO.
const (
	preAuthMaxArgs   = 16
	preAuthMaxBytes  = 4 << 10
	preAuthTimeout   = 10 * time.Second
	preAuthMaxOutput = 16 << 10
)

// clearCaller marks the connection as unauthenticated and applies the pre-authentication limits.
// Repeated calls do not extend the time allowed to authenticate.
func (c *conn) clearCaller() {
	if c.caller != nil || c.preAuthSince.IsZero() {
		c.caller, c.preAuthSince = nil, time.Now()
	}
	c.in.maxArgs = min(preAuthMaxArgs, c.server.cfg.MaxArgs)
	c.in.maxBytes = min(preAuthMaxBytes, c.server.cfg.MaxCommandBytes)
	c.out.max = preAuthMaxOutput
}

// setCaller marks the connection as authenticated and restores the normal limits. It returns a Redis error
// if the caller has used up its share of connections.
func (c *conn) setCaller(caller *auth.Caller) (errText string) {
	// No operator's task needs this port, so every client counts as an application.
	if limited := connlimit.From(c.net); limited != nil {
		if err := limited.Authenticate(c.server.connections.Share(caller, capacity.Read)); err != nil {
			return "ERR max number of clients reached; " + err.Error()
		}
	}
	c.budget.moveTo(c.server.buffers.Share(caller, capacity.Read))

	if c.caller == nil {
		c.in.maxArgs = c.server.cfg.MaxArgs
		c.in.maxBytes = c.server.cfg.MaxCommandBytes
		c.out.max = c.server.cfg.MaxOutputBytes
		_ = c.net.SetReadDeadline(time.Time{}) // the next read sets the idle deadline
		c.deadlineSetAt = time.Time{}
		c.gotCommand = true
	}
	c.caller = caller
	return ""
}

// These errors match those of Redis.
const (
	errNoAuth      = "NOAUTH Authentication required."
	errHelloNoAuth = "NOAUTH HELLO must be called with the client already authenticated, " +
		"otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select " +
		"the RESP protocol version at the same time"
	errNoPassword = "ERR AUTH <password> called without any password configured for the default user. " +
		"Are you sure your configuration is correct?"
	errWrongPass = "WRONGPASS invalid username-password pair or user is disabled."
)

// login checks the credentials of AUTH or HELLO. The only user is "default", and its passwords are
// the API keys. login runs while a batch of pipelined commands is being parsed, so that the later
// commands in that batch are already authenticated.
func (c *conn) login(user, secret []byte) (errText string) {
	caller, err := c.server.host.Authenticator.Authenticate(string(secret), c.isLocal)
	switch {
	case string(user) != "default", errors.Is(err, auth.ErrInvalidKey), errors.Is(err, auth.ErrMissingKey):
		c.server.host.OnAuthFailure(c.net.RemoteAddr())
		return errWrongPass
	case err != nil:
		return c.server.host.FormatError(err)
	}
	return c.setCaller(caller)
}

func (c *conn) isLocal() bool { return auth.IsLocal(c.net.RemoteAddr(), c.net.LocalAddr()) }

// checkAuthenticated returns a Redis error unless the connection has a valid API key or needs none.
func (c *conn) checkAuthenticated() (errText string) {
	if c.caller != nil && c.caller.CheckActive() == nil {
		return ""
	}
	if c.caller != nil {
		c.clearCaller()
	}
	caller, err := c.server.host.Authenticator.Authenticate("", c.isLocal)
	switch {
	case err == nil:
		return c.setCaller(caller)
	case errors.Is(err, auth.ErrMissingKey):
		return errNoAuth
	}
	return c.server.host.FormatError(err)
}

// authorize returns an error unless the connection may run cmd.
func (c *conn) authorize(cmd *command) (errText string) {
	if cmd.noAuth {
		return ""
	}
	if errText := c.checkAuthenticated(); errText != "" {
		return errText
	}
	// An API key that is restricted to certain edge types has no access to counters.
	if c.caller.CheckRole(cmd.role) != nil || c.caller.HasTypeRestriction() {
		return "NOPERM this user has no permissions to run the '" + cmd.name + "' command"
	}
	if err := c.caller.AdmitRequest(); err != nil {
		return c.server.host.FormatError(err)
	}
	return ""
}

func planAuth(p *planner, args [][]byte) {
	user := []byte("default")
	secret := args[len(args)-1]
	switch {
	case len(args) > 3:
		p.fail(errSyntax)
		return
	case len(args) == 2 && p.conn.server.host.Authenticator.AllowsAnonymous():
		p.fail(errNoPassword)
		return
	case len(args) == 3:
		user = args[1]
	}
	if errText := p.conn.login(user, secret); errText != "" {
		p.fail(errText)
		return
	}
	p.addReply(replyOK)
}

// planHello handles HELLO [2|3 [AUTH user password] [SETNAME name]].
func planHello(p *planner, args [][]byte) {
	h, errText := parseHello(args)
	if errText == "" && h.user != nil {
		errText = p.conn.login(h.user, h.secret)
	}
	if errText == "" && p.conn.checkAuthenticated() != "" {
		errText = errHelloNoAuth
	}
	if errText != "" {
		p.fail(errText)
		return
	}

	p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) {
		if h.version != 0 {
			c.w.resp3 = h.version == 3
		}
		if h.name != nil {
			c.name.Store(h.name)
		}
		c.writeHello()
	})
}

type helloArgs struct {
	version      int64 // 0 keeps the current protocol version
	user, secret []byte
	name         *string
}

func parseHello(args [][]byte) (h helloArgs, errText string) {
	if len(args) > 1 {
		v, ok := parseInt64(args[1])
		if !ok {
			return h, "ERR Protocol version is not an integer or out of range"
		}
		h.version = v
		if v != 2 && v != 3 {
			return h, "NOPROTO unsupported protocol version"
		}
	}

	for i := 2; i < len(args); {
		switch {
		case equalFold(args[i], "AUTH") && i+2 < len(args):
			h.user = args[i+1]
			h.secret = args[i+2]
			i += 3

		case equalFold(args[i], "SETNAME") && i+1 < len(args):
			name := string(args[i+1])
			if errText := checkClientName(name); errText != "" {
				return h, errText
			}
			h.name = &name
			i += 2

		default:
			return h, "ERR Syntax error in HELLO option '" + string(truncate(args[i], maxEcho)) + "'"
		}
	}

	return h, ""
}
