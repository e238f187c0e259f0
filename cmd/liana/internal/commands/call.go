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

// invalidUTF8Field names a field of m that holds bytes which are no text. gRPC would send none
// of the message, and not say where.
func invalidUTF8Field(m protoreflect.Message) (field string) {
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
			if nested := invalidUTF8Field(v.Message()); nested != "" {
				field = name + "." + nested
			}
		case f.Kind() == protoreflect.StringKind && !utf8.ValidString(v.String()):
			field = name
		}
		return field == ""
	})
	return field
}

var ErrStalled = errors.New("the server is silent")

// Watchdog cancels a stream's context when nobody feeds it for the given time.
type Watchdog struct {
	timer   *time.Timer
	timeout time.Duration
}

func NewWatchdog(ctx context.Context, limit time.Duration) (context.Context, *Watchdog, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &Watchdog{timeout: limit, timer: time.AfterFunc(limit, func() { cancel(fmt.Errorf("%w for %s", ErrStalled, limit)) })}
	return ctx, w, func() { w.timer.Stop(); cancel(context.Canceled) }
}

func (w *Watchdog) Reset() { w.timer.Reset(w.timeout) }
func (w *Watchdog) Pause() { w.timer.Stop() }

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
		return nil, Usagef("--token and --linearizable exclude each other")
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
		return 0, Usagef("--wait: want both or forward, got %q", f.text)
	}
}
