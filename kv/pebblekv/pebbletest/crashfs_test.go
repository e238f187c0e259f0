package pebbletest

import (
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestPowerLossDuringFileReuseDoesNotDeadlock(t *testing.T) {
	c := NewCrashFS()
	fs := c.FS()
	f, err := fs.Create("a", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	names := [2]string{"a", "b"}
	var reuses sync.WaitGroup
	reuses.Go(func() {
		for i := range 20_000 {
			_ = f.Close()
			if f, err = fs.ReuseForWrite(names[i%2], names[1-i%2], vfs.WriteCategoryUnspecified); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for i := range uint64(5000) {
		c.PowerLoss(i, 50)
	}
	reuses.Wait()
}
