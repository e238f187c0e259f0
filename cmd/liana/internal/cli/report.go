package cli

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/auth"
)

// ErrorReport describes why a command has failed. Scripts depend on its JSON form.
type ErrorReport struct {
	Message  string `json:"message"`
	ExitCode int    `json:"exit_code"`
	// Code is the name of the gRPC status, if a request has failed.
	Code string `json:"code,omitempty"`
	// Reason and Metadata are the details of an error of a Liana server.
	Reason   string            `json:"reason,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`
	Hint     string            `json:"hint,omitempty"`
	// Help is the command that explains the usage, if the command line is invalid.
	Help string `json:"help,omitempty"`
}

// statusPrefix matches the boilerplate that gRPC adds to the text of a wrapped status.
var statusPrefix = regexp.MustCompile(`rpc error: code = \w+ desc = `)

// Report describes err with the server's error details and, if possible, a hint.
func (env *Env) Report(err error) ErrorReport {
	st, ok := status.FromError(err)
	if errors.Is(err, context.Canceled) || st.Code() == codes.Canceled {
		return ErrorReport{Message: "interrupted"}
	}
	if !ok || st.Code() == codes.OK {
		return ErrorReport{Message: err.Error()}
	}

	message := st.Message()
	if cause, ok := errors.AsType[*client.Error](err); ok {
		message = strings.Replace(message, cause.Error(), cause.Message, 1) // The reason has its own field.
	}

	info := ErrorInfo(err)
	return ErrorReport{
		Message:  statusPrefix.ReplaceAllString(message, ""),
		Code:     st.Code().String(),
		Reason:   info.GetReason(),
		Metadata: info.GetMetadata(),
		Hint:     env.Conn.hint(st, info),
	}
}

// Print writes r to standard error, as text or as one line of JSON.
func (r ErrorReport) Print(c Console, asJSON bool) {
	if asJSON {
		encoder := json.NewEncoder(&escapingWriter{w: c.Stderr})
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(map[string]ErrorReport{"error": r.redacted()}) // A failure cannot be reported anywhere.
		return
	}

	c.Logf("error: %s", r.Message)
	if r.Reason != "" {
		c.Logf("  reason: %s", r.Reason)
	} else if r.Code != "" {
		c.Logf("  code: %s", r.Code)
	}
	for _, key := range []string{"field", "limit"} {
		if value := r.Metadata[key]; value != "" {
			c.Logf("  %s: %s", key, value)
		}
	}

	if r.Hint != "" {
		c.Logf("hint: %s", r.Hint)
	}
	if r.Help != "" {
		c.Logf("run '%s' for usage", r.Help)
	}
}

// redacted returns r without passwords and API keys. Redacting the encoded line instead could break its syntax.
func (r ErrorReport) redacted() ErrorReport {
	metadata := make(map[string]string, len(r.Metadata))
	for key, value := range r.Metadata { // any order: fills a map
		metadata[key] = auth.Redact(value)
	}

	r.Message, r.Hint, r.Metadata = auth.Redact(r.Message), auth.Redact(r.Hint), metadata
	return r
}
