package activity

import (
	"fmt"
	"testing"
	"time"
)

func TestCallerRates(t *testing.T) {
	start := time.Unix(1000, 0)
	r := New(Sample{At: start, Callers: map[string]Usage{
		"busy": {Requests: 100, RateLimited: 10}, "idle": {Requests: 5}, "restarted": {Requests: 900},
	}})
	r.Record(Sample{At: start.Add(10 * time.Second), Callers: map[string]Usage{
		"busy": {Requests: 600, RateLimited: 30}, "idle": {Requests: 5}, "restarted": {Requests: 10},
		"new": {Requests: 70},
	}})
	got := ""
	for _, c := range r.Callers() {
		got += fmt.Sprintf("%s %v %v; ", c.GetCaller(), c.GetRate(), c.GetRateLimited())
	}
	if want := "busy 50 2; new 7 0; restarted 1 0; "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
