package calltrace

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestStringListsSteps(t *testing.T) {
	ctx, trace := New(context.Background(), time.Now(), nil)
	inner, outer := Start(ctx, "redis")
	_, nested := Start(inner, "storage")
	nested.End()
	outer.End()
	Start(ctx, "log")
	if got := trace.String(); !regexp.MustCompile(`^redis \d+\.\d-\d+\.\d, storage \d+\.\d-\d+\.\d, log \d+\.\d-$`).
		MatchString(got) {
		t.Errorf("%q", got)
	}
	for range 100 {
		_, s := Start(ctx, "x")
		s.End()
	}
	if got := trace.String(); !strings.HasSuffix(got, ", and 87 more") || len(got) > 400 {
		t.Errorf("%q", got)
	}
}

func TestUntracedContextIsUnchanged(t *testing.T) {
	ctx := context.Background()
	same, s := Start(ctx, "redis")
	s.End()
	if same != ctx || Inject(ctx) != "" || Resume(ctx, nil, "span") != ctx {
		t.Error("an untraced context was modified")
	}
}

func BenchmarkStep(b *testing.B) {
	type other struct{}
	plain := context.WithValue(context.Background(), other{}, 1)
	b.Run("off", func(b *testing.B) {
		for b.Loop() {
			_, s := Start(plain, "redis")
			s.End()
		}
	})
	b.Run("call with 3 steps", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			ctx, _ := New(plain, time.Now(), nil)
			for range 3 {
				_, s := Start(ctx, "redis")
				s.End()
			}
		}
	})
}
