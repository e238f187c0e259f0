package auth

import (
	"maps"
	"testing"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestUsageCountsRequestsWithoutAllocating(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		key, secret := GenerateKey(Key{Name: "feed", Role: Read, Rate: 100})
		encoded, err := Encode([]Key{key})
		if err != nil {
			t.Fatal(err)
		}
		a := NewAuthenticator(false)
		if err := a.UpdateKeys(1, encoded); err != nil {
			t.Fatal(err)
		}
		caller, err := a.Authenticate(secret, nil)
		if err != nil {
			t.Fatal(err)
		}
		// AllocsPerRun makes one additional call.
		if n := testing.AllocsPerRun(99, func() { _ = caller.AdmitRequest() }); n != 0 {
			t.Errorf("AdmitRequest allocates %v times", n)
		}
		_ = caller.AdmitRequest()
		want := map[string]Usage{"feed (" + key.ID + ")": {Requests: 101, RateLimited: 1}}
		if got := a.Usage(); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
