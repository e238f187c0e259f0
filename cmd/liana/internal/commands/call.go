package commands

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// notText names a field of m that holds bytes which are no text. gRPC would send none
// of the message, and not say where.
func notText(m protoreflect.Message) (field string) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		name := string(f.Name())
		switch {
		case f.IsMap():
			v.Map().Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
				if !utf8.ValidString(k.String()) || !utf8.ValidString(v.String()) {
					field = name
				}
				return field == ""
			})
		case f.IsList() && f.Kind() == protoreflect.StringKind:
			for i := range v.List().Len() {
				if !utf8.ValidString(v.List().Get(i).String()) {
					field = fmt.Sprintf("%s[%d]", name, i)
				}
			}
		case f.IsList():
		case f.Kind() == protoreflect.MessageKind:
			if below := notText(v.Message()); below != "" {
				field = name + "." + below
			}
		case f.Kind() == protoreflect.StringKind && !utf8.ValidString(v.String()):
			field = name
		}
		return field == ""
	})
	return field
}

var errStalled = errors.New("the server is silent")

// watchdog cancels a stream's context when nobody feeds it for the given time.
type watchdog struct {
	timer *time.Timer
	limit time.Duration
}

func newWatchdog(ctx context.Context, limit time.Duration) (context.Context, *watchdog, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watchdog{limit: limit, timer: time.AfterFunc(limit, func() { cancel(fmt.Errorf("%w for %s", errStalled, limit)) })}
	return ctx, w, func() { w.timer.Stop(); cancel(context.Canceled) }
}

func (w *watchdog) feed()  { w.timer.Reset(w.limit) }
func (w *watchdog) pause() { w.timer.Stop() }

// readFlags are the flags of commands that read.
type readFlags struct {
	token        string
	linearizable bool
}

func (f *readFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.token, "token", "", "read at least as fresh as this token of an earlier answer")
	cmd.Flags().BoolVar(&f.linearizable, "linearizable", false, "see everything acknowledged before the read began")
}

func (f *readFlags) consistency() (*lianav1.Consistency, error) {
	switch {
	case f.token != "" && f.linearizable:
		return nil, usagef("--token and --linearizable exclude each other")
	case f.token != "":
		return &lianav1.Consistency{Level: lianav1.ReadLevel_AT_LEAST_AS_FRESH, Token: f.token}, nil
	case f.linearizable:
		return &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}, nil
	default:
		return nil, nil
	}
}

// waitFlag is the --wait flag of commands that write edges.
type waitFlag struct{ text string }

func (f *waitFlag) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.text, "wait", "both", "wait until durable: both (the edge and its inverse) or forward (the edge)")
}

func (f *waitFlag) wait() (lianav1.Wait, error) {
	switch f.text {
	case "both":
		return lianav1.Wait_BOTH, nil
	case "forward":
		return lianav1.Wait_FORWARD, nil
	default:
		return 0, usagef("--wait: want both or forward, got %q", f.text)
	}
}
