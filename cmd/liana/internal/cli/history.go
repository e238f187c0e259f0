package cli

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ErrHistoryChanged means that writes which the cluster has acknowledged to a command may no longer exist.
var ErrHistoryChanged = errors.New("the cluster may have lost writes while this command ran, as after a promotion, " +
	"a restore or a disk snapshot; run the same command again")

// A History proves that a cluster still has the writes that it has acknowledged. Retries hide a promotion from a
// command, so a command calls Advance before its first write, and again before it reports success. A command that
// saves its progress calls Advance first, saves Token with the progress, and passes it to Verify when it resumes.
//
// The proof is the resume token of a watch, which names the cluster, and a position and a timeline for each shard. A
// token reveals every later promotion or restore. It reveals the return to any disk snapshot that is older than the
// token, so a long command should call Advance often.
type History struct {
	Changes lianav1.ChangesClient
	// Timeout limits how long each request is retried while the cluster is unavailable.
	Timeout time.Duration
	// EdgeTypes is needed only for an API key that is restricted to some edge types, and must name one of them.
	EdgeTypes []string

	token string
}

// Token returns the proof for all writes that were acknowledged before the last successful call to Advance.
func (h *History) Token() string { return h.token }

// Advance moves Token to the present. If the cluster may have lost writes since the previous call, it returns
// ErrHistoryChanged, and so do all later calls.
func (h *History) Advance(ctx context.Context) error {
	// The new token is taken first. A loss between the two calls would otherwise escape both tokens.
	next, err := h.watch(ctx, "")
	if err != nil {
		return err
	}
	if h.token != "" {
		if err := h.Verify(ctx, h.token); err != nil {
			return err
		}
	}

	h.token = next
	return nil
}

// Verify returns ErrHistoryChanged if the cluster may lack writes that it had when it issued a token. It does not
// matter whether the change log still reaches back to the token.
func (h *History) Verify(ctx context.Context, token string) error {
	_, err := h.watch(ctx, token)
	if IsOtherHistory(err) {
		return ErrHistoryChanged
	}
	return err
}

// IsOtherHistory reports whether a watch has failed because the cluster may lack changes from before its resume token.
func IsOtherHistory(err error) bool {
	info := ErrorInfo(err)
	return info.GetReason() == "WRONG_CLUSTER" || info.GetMetadata()["recovered"] == "true"
}

// watch returns the first resume token of a watch. With UntilCaughtUp, the server checks the history of the given
// token before it responds.
func (h *History) watch(ctx context.Context, token string) (first string, _ error) {
	errReceived := errors.New("the first response has been received")
	req := &lianav1.WatchRequest{ResumeToken: token, UntilCaughtUp: token != "", EdgeTypes: h.EdgeTypes}

	policy := RetryPolicy{
		Retryable: func(err error) bool {
			return IsTemporaryOutage(err) || status.Code(err) == codes.ResourceExhausted
		},
		Timeout: h.Timeout,
	}
	err := policy.Do(ctx, func() error {
		// The longer limit lets the client report why it has given up.
		return Receive(ctx, 2*h.Timeout, h.Changes.Watch, req, func(resp *lianav1.WatchResponse) error {
			first = resp.GetResumeToken()
			return errReceived
		})
	})
	if err != nil && !errors.Is(err, errReceived) {
		return "", err
	}
	if first == "" {
		return "", errors.New("the server did not return the position of its change logs")
	}
	return first, nil
}
