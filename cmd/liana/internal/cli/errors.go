package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// UsageError is a command line that cannot be carried out. Its text names the
// argument and the form that is expected.
type UsageError struct{ text string }

func (e *UsageError) Error() string { return e.text }

func Usagef(format string, args ...any) error {
	return &UsageError{fmt.Sprintf(format, args...)}
}

// ExitError ends the command with a certain code. A nil err prints nothing.
type ExitError struct {
	Code int
	Err  error
}

func (e *ExitError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

func (e *ExitError) Unwrap() error { return e.Err }

// ErrorDomain is the domain of the ErrorInfo that a Liana server attaches.
const ErrorDomain = "liana.dev"

// ErrorInfo returns what the server attached to err, or nil.
func ErrorInfo(err error) *errdetails.ErrorInfo {
	st, ok := status.FromError(err)
	if !ok {
		return nil
	}
	for _, detail := range st.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == ErrorDomain {
			return info
		}
	}
	return nil
}

// Annotate puts text before the message of a server's error and keeps the rest of it.
func Annotate(err error, text string) error {
	proto := status.Convert(err).Proto()
	proto.Message = text + ": " + proto.Message
	return status.FromProto(proto).Err()
}

// statusPrefix is how a status begins within the text of another error.
var statusPrefix = regexp.MustCompile(`rpc error: code = \w+ desc = `)

func (env *Env) PrintError(err error) {
	st, ok := status.FromError(err)
	if errors.Is(err, context.Canceled) || st.Code() == codes.Canceled {
		env.Logf("error: interrupted")
		return
	}
	if !ok || st.Code() == codes.OK {
		env.Logf("error: %v", err)
		return
	}
	env.Logf("error: %s", statusPrefix.ReplaceAllString(st.Message(), ""))
	info := ErrorInfo(err)
	if info == nil {
		env.Logf("  code: %s", st.Code())
	} else {
		env.Logf("  reason: %s", info.Reason)
		for _, key := range []string{"field", "limit"} {
			if value := info.Metadata[key]; value != "" {
				env.Logf("  %s: %s", key, value)
			}
		}
	}
	if hint := env.Conn.hint(st.Code(), st.Message(), info); hint != "" {
		env.Logf("hint: %s", hint)
	}
}

// hint tells what to do about errors whose remedy does not follow from their text.
func (c *Conn) hint(code codes.Code, message string, info *errdetails.ErrorInfo) string {
	switch {
	case code == codes.Unavailable && info == nil && strings.Contains(message, "error reading server preface"):
		return "the server may speak TLS: give --ca FILE or --tls; or --addr names another of its ports than that of gRPC"
	case code == codes.Unimplemented && info == nil && strings.HasPrefix(message, "unknown service"):
		return fmt.Sprintf("%s is a node's port for other nodes, or its lianad is older than this program", c.Addr)
	case code == codes.Unavailable && info == nil:
		return fmt.Sprintf("no server answers at %s; start one with: lianad start --data-dir DIR (or give --addr)", c.Addr)
	case code == codes.DeadlineExceeded:
		return fmt.Sprintf("no answer within %s; a write may have taken effect or not (--timeout waits longer)", c.Timeout)
	case info != nil && (info.Reason == "API_KEY_MISSING" || info.Reason == "API_KEY_INVALID"):
		return "give a key with --key-file FILE, LIANA_KEY_FILE or LIANA_KEY; an admin makes one with: liana auth create-key NAME --role read\n" +
			"if all admin keys are lost, restart one node with auth.admin_key_file (see docs/security.md)"
	case info != nil && info.Reason == "DISK_FULL":
		return "make room on the disk of the server's data directory; disk.reserve_bytes in its configuration says how much stays free"
	case info != nil && (info.Reason == "NO_LEADER" || info.Reason == "UNREACHABLE"):
		return "a shard or node is unavailable and nothing was changed; retry, or find the cause with: liana cluster status"
	case info != nil && info.Reason == "OUTCOME_UNKNOWN":
		return "the write may have taken effect or not; edge writes may be repeated freely, increments with the same --request-id"
	case info != nil && info.Reason == "INVERSE_PENDING":
		return "the edge is durable, its inverse follows by itself; nothing needs to be done"
	default:
		return ""
	}
}
