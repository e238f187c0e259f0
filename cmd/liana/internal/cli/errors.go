package cli

import (
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
)

// UsageError reports an invalid command line. Its text names the argument and the expected format.
type UsageError struct{ text string }

func (e *UsageError) Error() string { return e.text }

// Usagef returns a *UsageError with a formatted message.
func Usagef(format string, args ...any) error {
	return &UsageError{fmt.Sprintf(format, args...)}
}

// Exit codes of most commands.
const (
	ExitFailed  = 1 // a request or file operation failed
	ExitUsage   = 2 // the command line is invalid
	ExitPartial = 3 // the cluster rejected a part of the input, or the answer is incomplete
)

// Exit codes of the check and verify commands.
const (
	ExitFaults     = 1
	ExitNotChecked = 2
)

// ExitError makes a command exit with a specific code. If Err is nil, nothing is printed.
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

// ErrorDomain is the Domain field of the ErrorInfo detail that a Liana server attaches to gRPC errors.
const ErrorDomain = "liana.dev"

// ErrorInfo returns the details that the server attached to err, or nil.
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

// IsShardStopped reports whether err means that a shard serves nothing until an operator acts.
func IsShardStopped(err error) bool { return ErrorInfo(err).GetReason() == "SHARD_STOPPED" }

// IsTemporaryOutage reports whether err means that the cluster is unavailable, but may return by itself.
func IsTemporaryOutage(err error) bool {
	return status.Code(err) == codes.Unavailable && !IsShardStopped(err)
}

// Annotate prefixes the message of a gRPC error with text. It preserves the code and details.
func Annotate(err error, text string) error {
	proto := status.Convert(err).Proto()
	proto.Message = text + ": " + proto.Message
	return status.FromProto(proto).Err()
}

// hint returns advice for errors whose message does not suggest a remedy for this program, or "".
func (c *Conn) hint(st *status.Status, info *errdetails.ErrorInfo) string {
	switch {
	case st.Code() == codes.DeadlineExceeded: // A write that may have been applied fails with OUTCOME_UNKNOWN instead.
		return fmt.Sprintf("no response within %s; use --timeout to wait longer, or find the cause with: liana status",
			c.Timeout)
	case info == nil:
		return c.transportHint(st.Code(), st.Message())
	default:
		return reasonHint(info)
	}
}

// transportHint returns advice for an error of gRPC itself, or "". It must match messages, because gRPC reduces the
// cause of a failed connection to text.
func (c *Conn) transportHint(code codes.Code, message string) string {
	switch {
	case code == codes.Unimplemented && strings.HasPrefix(message, "unknown service"):
		return fmt.Sprintf("the server does not offer this service: either %s is a peer port, not a client port, "+
			"or the server is older than this client", c.Addr)
	case code != codes.Unavailable:
		return ""
	case strings.Contains(message, "error reading server preface"):
		return "the server may require TLS (use --ca FILE or --tls), or --addr may not be its gRPC port"
	case strings.Contains(message, "certificate has expired"):
		return "renew the certificate, or correct this machine's clock; for a deployment, run: " +
			"liana deploy renew DIR && liana deploy install DIR"
	case strings.Contains(message, "tls: "):
		return "the server is running, but the TLS handshake failed; check --ca, --cert and the host name in --addr"
	default:
		return fmt.Sprintf("cannot reach a server at %s; check --addr, and start the nodes with their usual settings\n"+
			"for a new single node, run: lianad start --data-dir DIR", c.Addr)
	}
}

// reasonHint returns advice for an error of a Liana server, or "". It does not get the message, because only the
// reason and the metadata are stable.
func reasonHint(info *errdetails.ErrorInfo) string {
	switch reason := info.Reason; {
	case reason == "API_KEY_MISSING" || reason == "API_KEY_INVALID":
		return "provide an API key with --key-file FILE, LIANA_KEY_FILE or LIANA_KEY; " +
			"an admin can create one with: liana key create NAME --role ROLE\n" +
			"if all admin keys are lost, restart one node with auth.admin_key_file (see docs/security.md)"
	case reason == "INVALID_FIELD" && info.Metadata["resume_token"] != "" && info.Metadata["field"] != "resume_token":
		return "to continue the watch, use the same --progress-file, or --resume-token " + info.Metadata["resume_token"]
	case reason == "INVALID_FIELD" && info.Metadata["cause"] == graph.WrongDirection:
		return "add or remove --in; if the command has no such flag, add or remove the suffix in TYPE:in\n" +
			"an inverse name selects the incoming edges in either case"
	case reason == "REQUEST_ID_REUSED":
		return "use a new --request-id for each write; to retry one, use absolute times, " +
			"because a time such as -1h changes with each run"
	case reason == "DISK_FULL":
		return "free up space on the server's data disk; it rejects writes when less than disk.reserve_bytes is free"
	case reason == "NO_LEADER" && info.Metadata["cause"] == "primary_unreachable":
		return "if the primary region is lost, see: liana cluster promote --help; until then, only reads can work, " +
			"with --max-staleness of more than the lag that liana status shows, unless that lag is unknown"
	case reason == "NO_LEADER" || reason == "UNREACHABLE" || reason == "SHARD_DOWN":
		return "a shard or node is unavailable and nothing was changed; retry, or find the cause with: " +
			"liana cluster status"
	case reason == "OUTCOME_UNKNOWN":
		return "the write may or may not have been applied; if it had a --request-id, retry with the same one; " +
			"otherwise check its effect before you repeat it"
	case reason == "WRITE_TOO_OLD":
		return "to load history, use --allow-old; the write may then undo a delete that is no longer remembered"
	case reason == "INVERSE_PENDING":
		return "the edge is durable, and its inverse (the copy stored with the destination vertex) will be written " +
			"automatically; nothing needs to be done"
	default:
		return ""
	}
}
