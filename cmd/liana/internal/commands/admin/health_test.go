package admin

import (
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestDescribeCheck(t *testing.T) {
	for want, status := range map[string]*lianav1.CheckStatus{
		"unknown":                   nil,
		"none has succeeded yet":    {},
		"last succeeded 2h0m0s ago": {SuccessTime: 1, SuccessAgeSeconds: 7200},
	} {
		if got := describeCheck(status); got != want {
			t.Errorf("describeCheck(%v) = %q, want %q", status, got, want)
		}
	}
}
