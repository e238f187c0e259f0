package node

import (
	"testing"

	"github.com/lianadb/liana/server/node/memory"
)

func TestDefaultCallBytesFitTheMemory(t *testing.T) {
	for _, test := range []struct {
		memory                    memory.Size
		messageBytes, given, want int
	}{
		{memory: 256 << 20, messageBytes: 4 << 20, given: 64 << 20, want: 16 << 20},
		{memory: 256 << 20, messageBytes: 32 << 20, given: 64 << 20, want: 32 << 20},
		{memory: 256 << 20, messageBytes: 4 << 20, given: 48 << 20, want: 48 << 20},
		{memory: 8 << 30, messageBytes: 4 << 20, given: 64 << 20, want: 64 << 20},
	} {
		cfg := DefaultConfig()
		cfg.Memory = test.memory
		cfg.Limits.MaxMessageBytes = test.messageBytes
		cfg.Limits.MaxCallBytes = test.given

		if got := cfg.withFittingCallBytes().Limits.MaxCallBytes; got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}
