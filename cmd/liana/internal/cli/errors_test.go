package cli

import (
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestHints(t *testing.T) {
	for reason, text := range map[string]string{
		"DISK_FULL":       "disk.reserve_bytes",
		"OUTCOME_UNKNOWN": "--request-id",
		"INVERSE_PENDING": "nothing needs to be done",
	} {
		if hint := reasonHint(&errdetails.ErrorInfo{Reason: reason}); !strings.Contains(hint, text) {
			t.Errorf("%s: hint %q", reason, hint)
		}
	}
}

func TestHintForAnUnreachablePrimaryNamesTheFlag(t *testing.T) {
	info := &errdetails.ErrorInfo{
		Reason:   "NO_LEADER",
		Metadata: map[string]string{"cause": "primary_unreachable"},
	}
	hint := reasonHint(info)
	if !strings.Contains(hint, "--max-staleness") {
		t.Errorf("hint %q", hint)
	}
}

func TestHintForFailedHandshakeStartsNoServer(t *testing.T) {
	const prefix = "authentication handshake failed: tls: failed to verify certificate: x509: "
	for cause, want := range map[string]string{
		"certificate has expired or is not yet valid": "liana deploy renew",
		"certificate signed by unknown authority":     "check --ca",
	} {
		if got := new(Conn).transportHint(codes.Unavailable, prefix+cause); !strings.Contains(got, want) {
			t.Errorf("%s: got the hint %q, want %q", cause, got, want)
		}
	}
}

// Only a read or an unsent write ends with this code. The client reports other writes as OUTCOME_UNKNOWN.
func TestHintForATimeoutDoesNotMentionWrites(t *testing.T) {
	hint := new(Conn).hint(status.New(codes.DeadlineExceeded, "too late"), nil)
	if strings.Contains(hint, "write") || !strings.Contains(hint, "--timeout") {
		t.Errorf("hint %q", hint)
	}
}
