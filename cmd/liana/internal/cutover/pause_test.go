package cutover

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	ownAttempt   = 1
	otherAttempt = 2

	// requestTimeout is the default of --timeout.
	requestTimeout = 10 * time.Second
)

// slowAdmin is a cluster whose cutover of like edges does not change.
type slowAdmin struct {
	lianav1.AdminClient
	cutover *lianav1.Cutover
	// latency is the time that each call needs.
	latency time.Duration
	// suspension is how long the caller is suspended during its first call.
	suspension time.Duration
	// overtaking, if not nil, replaces cutover while the application returns to the old database.
	overtaking *lianav1.Cutover
}

func (c *slowAdmin) call(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	time.Sleep(c.suspension)
	c.suspension = 0
	return wait.Sleep(ctx, c.latency)
}

func (c *slowAdmin) SetCutover(
	ctx context.Context, _ *lianav1.SetCutoverRequest, _ ...grpc.CallOption,
) (*lianav1.SetCutoverResponse, error) {
	return new(lianav1.SetCutoverResponse), c.call(ctx)
}

func (c *slowAdmin) GetSchema(
	ctx context.Context, _ *lianav1.GetSchemaRequest, _ ...grpc.CallOption,
) (*lianav1.GetSchemaResponse, error) {
	resp := new(lianav1.GetSchemaResponse)
	if c.cutover != nil {
		c.cutover.Type = "like"
		c.cutover.DstType = "note"
		resp.Cutovers = append(resp.Cutovers, c.cutover)
	}
	return resp, c.call(ctx)
}

func TestCancelChoosesTheWriteMode(t *testing.T) {
	const slow, down = 5 * time.Second, time.Hour
	completed := &lianav1.Cutover{Attempt: otherAttempt, Complete: true}

	for _, test := range []struct {
		name  string
		admin slowAdmin
		// paused is the time since the request to pause.
		paused time.Duration
		modes  []WriteMode
		// output is part of the log or the error. If it is empty, the cutover must continue.
		output string
	}{
		{"no cutover", slowAdmin{}, 0, []WriteMode{WriteToSource}, "was canceled"},
		{"cluster down", slowAdmin{latency: down}, 0, []WriteMode{WriteToSource}, "may still be refused"},
		{"cluster down at the end", slowAdmin{latency: down}, 0, []WriteMode{WriteToSource}, "no other cutover"},
		{"own switch", slowAdmin{cutover: &lianav1.Cutover{Attempt: ownAttempt, AuditPosition: "x"}}, 0, nil, ""},
		{
			"own fence that arrives after the abort", slowAdmin{cutover: &lianav1.Cutover{Attempt: ownAttempt}},
			0, []WriteMode{WriteToSource}, "may still be refused",
		},
		{"other fence", slowAdmin{cutover: &lianav1.Cutover{Attempt: otherAttempt}}, 0, nil, "has begun"},
		{
			"other switch", slowAdmin{cutover: &lianav1.Cutover{Attempt: otherAttempt, AuditPosition: "x"}},
			0, []WriteMode{WriteToLiana}, "has switched",
		},
		{
			"overtaken while setting the mode", slowAdmin{overtaking: completed},
			0, []WriteMode{WriteToSource, WriteToLiana}, "that Liana lacks",
		},
		{"suspended, no cutover", slowAdmin{latency: slow}, time.Hour, []WriteMode{WriteToSource}, "was canceled"},
		{
			"suspended and overtaken", slowAdmin{cutover: completed, latency: slow},
			time.Hour, []WriteMode{WriteToLiana}, "has switched",
		},
		{
			"suspended while canceling", slowAdmin{cutover: completed, latency: time.Second, suspension: time.Hour},
			0, []WriteMode{WriteToLiana}, "has switched",
		},
		{"suspended, cluster down", slowAdmin{cutover: completed, latency: down}, time.Hour, nil, "still paused"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				var modes []WriteMode
				var resumed time.Time
				a := &attempt{
					id:      ownAttempt,
					sources: []*source{{targets: []*lianav1.CutoverTarget{{Type: "like", DstTypes: []string{"note"}}}}},
					target:  migrate.Target{Admin: &test.admin},
					console: cli.Console{Stderr: &log},
				}
				a.MaxPause = 10 * time.Second
				a.SetWriteMode = func(ctx context.Context, mode WriteMode) error {
					modes = append(modes, mode)
					resumed = time.Now()
					test.admin.cutover = cmp.Or(test.admin.overtaking, test.admin.cutover)
					return ctx.Err()
				}

				ctx, interrupt := context.WithCancel(t.Context())
				interrupt()
				start := time.Now()
				cause := errors.New("the drain failed")
				err := a.cancel(ctx, cause, start.Add(-test.paused))

				if !slices.Equal(modes, test.modes) {
					t.Errorf("got the write modes %q, want %q", modes, test.modes)
				}
				if test.output == "" {
					if err != nil {
						t.Errorf("got %v, want no error", err)
					}
				} else if !errors.Is(err, cause) || !strings.Contains(log.String()+err.Error(), test.output) {
					t.Errorf("got %v and the log %q, want the cause and %q", err, &log, test.output)
				}

				wasSuspended := strings.HasPrefix(test.name, "suspended")
				if elapsed := cmp.Or(resumed, time.Now()).Sub(start); !wasSuspended && elapsed > cancelTimeout {
					t.Errorf("the application stayed paused for another %s", elapsed)
				}
			})
		})
	}
}
